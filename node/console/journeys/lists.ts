//! Long lists are complete and searchable, and their rows can be told apart.

import assert from "node:assert/strict";
import { button, field, fill, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, put, tokenWith } from "./cluster.ts";
import { addUser, logIn } from "./seed.ts";

/** More than one page. */
const MANY = 55;

async function certificates(): Promise<void> {
  await api("POST", "sys/mounts/ca", { type: "pki" });
  await api("POST", "sys/mounts/ca/tune", { max_lease_ttl: "87600h" });
  await api("POST", "ca/root/generate/internal", { common_name: "Lists Root", key_type: "ec", ttl: "87600h" });
  await api("POST", "ca/roles/web", { allowed_domains: "example.com", allow_subdomains: true, key_type: "ec", max_ttl: "17520h" });
  const issue = async (ttl: string) =>
    (await api("POST", "ca/issue/web", { common_name: "api.example.com", ttl })).data.serial_number ?? "";
  const [leaked, renewed] = [await issue("100h"), await issue("17520h")];

  const page = await visit("/ui/credentials/certificates", await tokenWith("ca-keeper", { "ca/*": "read list update" }));
  await see(page, renewed);
  await press(page, `Revoke api.example.com, ${leaked}`);
  await see(page.getByRole("dialog"), leaked);
  await inspect(page, "revoke-certificate");
  await submit(page, "Revoke");
  await see(page.getByRole("row", { name: leaked }), /^revoked$/);
  await see(page.getByRole("row", { name: renewed }), /^valid$/);
  await inspect(page, "certificates");
  await fill(page, { "Search by name or serial number": leaked.replaceAll(":", "").toUpperCase() });
  await see(page, leaked);
  await page.getByText(renewed).waitFor({ state: "hidden" });

  await press(page, "Get a certificate from ca/");
  await submit(page, "Issue", { Name: "long.example.com", Lifetime: "90000h" });
  await see(page.getByRole("dialog"), /TTL .* is longer than/);
  await submit(page, "Done");
  await api("DELETE", "sys/mounts/ca");
}

async function audit(): Promise<void> {
  await put("shop/busy", { a: "1" });
  await api("GET", "secret/data/shop/busy", undefined, await logIn("ann"));
  const service = await tokenWith("busy", { "secret/data/shop/busy": "read" }, { display_name: "busy" });
  for (let count = 0; count < MANY; count++) await api("GET", "secret/data/shop/busy", undefined, service);

  const page = await visit("/ui/cluster/audit?path=secret/shop/busy+&kind=Reads+of+values", cluster.administrator);
  await see(page, "1 to 50");
  await inspect(page, "audit-requests");
  await press(page, "Next");
  await see(page, `51 to ${MANY + 1}`);
  await see(page, "userpass-ann");
  await press(page, "By reader or writer");
  await see(page.getByRole("row", { name: "token-busy" }), String(MANY));
  await inspect(page, "audit-callers");
  await follow(page, "userpass-ann");
  await see(page, "secret/data/shop/busy");
  assert.equal(await page.getByRole("row").count(), 2);

  for (const [typed, answer] of Object.entries({ anne: "Check its spelling", "ann ": "userpass-ann" })) {
    await fill(page, { "Person or role": typed });
    await press(page.getByRole("main"), "Search");
    await see(page, answer);
  }
}

async function tokensAndPeople(): Promise<void> {
  await api("POST", "auth/approle/role/swarm", { token_policies: "shop", bind_secret_id: false, secret_id_bound_cidrs: "127.0.0.1/32" });
  const { role_id } = (await api("GET", "auth/approle/role/swarm/role-id")).data;
  for (let count = 0; count < MANY; count++) await api("POST", "auth/approle/login", { role_id }, "");

  const page = await visit("/ui/access/tokens", cluster.administrator);
  await fill(page, { "Search by holder, policy or accessor": "swarm" });
  await see(page, `1 to 50 of ${MANY}`);
  await press(page, "Next");
  await see(page, `51 to ${MANY} of ${MANY}`);
  await inspect(page, "tokens");

  const paths: string[] = [];
  page.on("request", (request) => void paths.push(new URL(request.url()).pathname));
  await turnTo(page, "/ui/credentials/leases?prefix=auth/approle/");
  await fill(page, { "Search by user, holder or ID": "approle" });
  await see(page, /^1 to 50 of/);
  await turnTo(page, "/ui/access");
  await see(page.getByRole("row", { name: /^ben/ }), "support");
  assert.deepEqual(
    paths.filter((path) => /leases\/lookup$|\/users\/./.test(path)),
    [],
    "a request for a single row",
  );
  await see(page.getByRole("row", { name: /^alma/ }), "you");
  assert.equal(await button(page, "Offboard alma").count(), 0);
  await inspect(page, "people");
  await api("DELETE", "auth/approle/role/swarm");
}

async function explain(): Promise<void> {
  const policy = 'path "secret/data/shop/*" { capabilities = ["read"] }\npath "secret/data/shop/closed" { capabilities = ["deny"] }';
  await api("POST", "sys/policies/acl/but-closed", { policy });
  await addUser("newcomer", "but-closed");
  const page = await visit("/ui/access/of/newcomer", cluster.administrator);
  await follow(page.getByRole("main"), "Explain");
  for (const [path, verdict] of Object.entries({ "secret/shop/closed ": "Denied.", "secret/shop/open": "Allowed." })) {
    await fill(page, { Path: path });
    await see(page, "Press “Explain” for the answer");
    await press(page, "Explain");
    await see(page, verdict);
  }
  await page.goBack();
  await see(page, "Denied.");
  assert.equal(await field(page, "Path").inputValue(), "secret/shop/closed ");
  await inspect(page, "explain");
}

export const LISTS: Journey[] = [
  ["of two certificates with one name, the leaked one is revoked", certificates],
  ["the audit log is paged and summed up, and says when it does not know a name", audit],
  ["tokens, leases and people are listed in a few requests", tokensAndPeople],
  ["a user without a token is explained, and the answer stays with its question", explain],
];
