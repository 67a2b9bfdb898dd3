//! Access, credentials, the cluster and the form for any endpoint. Last, nodes die in the middle of an edit.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { existsSync } from "node:fs";
import { join } from "node:path";
import type { Locator, Page } from "playwright-core";
import {
  button,
  CANARY,
  clipboard,
  field,
  fill,
  follow,
  inspect,
  type Journey,
  press,
  save,
  see,
  submit,
  turnTo,
  visit,
} from "./browser.ts";
import {
  api,
  cluster,
  eventually,
  folder,
  freePort,
  launch,
  leader,
  originOf,
  put,
  serveFrom,
  startDev,
  statusOf,
  stored,
} from "./cluster.ts";
import { options } from "./options.ts";
import { preparePromotion } from "./projects.ts";
import { prepareApproval } from "./requests.ts";
import { logIn, PASSWORD } from "./seed.ts";

const TOKEN_SEARCH = "Search by holder, policy or accessor";

/** Brings a policy onto the first page of the list. Only a long list has a filter, and earlier journeys decide the length. */
async function findPolicy(page: Page, name: string): Promise<void> {
  await page.getByRole("link", { name: "default", exact: true }).waitFor();
  if (await field(page, "Filter").isVisible()) await fill(page, { Filter: name });
}

async function people(): Promise<void> {
  const page = await visit("/ui/access", cluster.administrator);
  await press(page, "New user");
  await submit(page, "Create", { Username: "eve", Password: PASSWORD, Policies: "support" });
  await see(page.getByRole("row", { name: "eve" }), "support");
  await inspect(page, "people");
  const token = await logIn("eve");
  await api("GET", "secret/data/shop/staging/mail", undefined, token);
  for (const [tab, text] of Object.entries({ Roles: "orders", Groups: "developers", Tokens: "user eve at", Policies: "support" })) {
    await follow(page.getByRole("main"), tab);
    if (tab === "Policies") await findPolicy(page, text);
    if (tab === "Tokens") await fill(page, { [TOKEN_SEARCH]: "eve" });
    await see(page, text);
    await inspect(page, tab.toLowerCase());
  }
  await turnTo(page, "/ui/access/of/eve");
  await see(page, "May read 5 secrets");
  await inspect(page, "reach");
  await press(page, "Offboard eve");
  await see(page.getByRole("dialog").getByRole("row", { name: "staging/mail" }), "has read");
  await inspect(page, "offboard");
  await submit(page, "Offboard");
  await see(page, "eve is offboarded");
  await submit(page, "Done");
  assert.equal(await statusOf("auth/token/lookup-self", token), 403);
  await turnTo(page, "/ui/access/tokens");
  await press(page, "New token");
  await submit(page, "Create", { Name: "ci", Policies: "support" });
  await press(page, "Show token");
  const made = await page.getByRole("dialog").locator("pre").innerText();
  await submit(page, "Done");
  const { accessor = "" } = (await api("GET", "auth/token/lookup-self", undefined, made)).data;
  await fill(page, { [TOKEN_SEARCH]: accessor });
  await press(page, `Actions for the token ${accessor}`);
  await press(page, "Revoke…");
  await submit(page, "Revoke");
  await see(page, "Revoked the token");
  assert.equal(await statusOf("auth/token/lookup-self", made), 403);
}

const hasFocus = (element: Locator) => element.and(element.page().locator(":focus")).waitFor();

async function policy(): Promise<void> {
  const page = await visit("/ui/access/policies", cluster.administrator);
  await press(page, "New policy");
  await submit(page, "Write it", { Name: "Shop, RW" });
  await see(page, "Choose a name such as");
  await submit(page, "Write it", { Name: "Shop-RW" });
  await fill(page, { "Text of the policy": "# none yet" });
  await press(page, "Save");
  await see(page, "Saved the policy shop-rw");
  assert.equal((await api("GET", "sys/policies/acl/shop-rw")).data.expiration, undefined);
  await follow(page, "Policies");
  await findPolicy(page, "support");
  await follow(page, "support");
  await fill(page, { "Text of the policy": 'path "secret/data/shop/*" {\n  capabilities = ["raed"]\n}' });
  await see(page, "line 2: invalid capability");
  await fill(page, { "Text of the policy": 'path "secret/shop/*" {\n  capabilities = ["read"]\n}' });
  await press(page, "Grant secrets");
  await submit(page, "Add the rules", { "Secret or folder": "secret/work/" });
  await see(page, "is a KV v2 mount");
  await see(page.getByRole("row", { name: /^ben/ }), "secret/data/work/*");
  await see(page, "loses read");
  await inspect(page, "policy");
  const { version } = (await api("GET", "sys/policies/acl/support")).data;
  const terms = { expiration: "2099-01-02T03:04:05Z", cas_required: true };
  await api("POST", "sys/policies/acl/support", { policy: 'path "theirs" { capabilities = ["read"] }', cas: version, ...terms });
  await press(page, "Save");
  await see(page, 'path "theirs"');
  await press(page, "Save");
  await see(page, "Saved the policy support");
  await see(page, "This policy expires in");
  const { data } = await api("GET", "sys/policies/acl/support");
  assert.match(data.policy ?? "", /secret\/data\/work/);
  assert.deepEqual({ expiration: data.expiration, cas_required: data.cas_required }, terms);
  await hasFocus(page.locator(".card").first());
  await button(page, "More actions").press("ArrowDown");
  await hasFocus(button(page, "Delete…"));
  await page.keyboard.press("Enter");
  await submit(page, "Cancel");
  await hasFocus(button(page, "More actions"));
  await turnTo(page, "/ui/secrets/secret/shop/staging/mail");
  await follow(page, "Edit");
  await field(page, "Value of smtp_user").waitFor();
  await hasFocus(page.getByRole("heading", { level: 1 }));
}

async function keys(): Promise<void> {
  await api("POST", "transit/keys/tenants", { derived: true });
  const page = await visit("/ui/credentials/transit", cluster.administrator);
  await press(page, "Encrypt with tenants");
  await submit(page, "Encrypt", { Text: "a", Context: "b" });
  const derived = { ciphertext: await page.getByRole("dialog").locator("pre").innerText(), context: btoa("b") };
  assert.equal((await api("POST", "transit/decrypt/tenants", derived)).data.plaintext, btoa("a"));
  await submit(page, "Done");
  await press(page, "New key");
  await submit(page, "Create", { Name: "orders" });
  await button(page, "Encrypt with orders").waitFor();
  await see(page.getByRole("row", { name: /^orders/ }), "aes256-gcm96, version 1");
  await inspect(page, "transit");
  await press(page, "Encrypt with orders");
  await submit(page, "Encrypt", { Text: `é ${CANARY}` });
  const ciphertext = await page.getByRole("dialog").locator("pre").innerText();
  await submit(page, "Done");
  await press(page, "Decrypt with orders");
  await submit(page, "Decrypt", { Ciphertext: ciphertext });
  await press(page, "Show plaintext");
  await see(page, `é ${CANARY}`);
  await turnTo(page, "/ui/credentials/totp");
  await press(page, "New account");
  await api("POST", "totp/keys/bank", { key: "GEZDGNBVGY3TQOJQ", issuer: "Bank" });
  await submit(page, "Add", { Name: "bank", "Setup key, or otpauth:// address": "GEZDGNBVGY3TQOJQ" });
  await see(page, "bank exists already");
  assert.equal((await api("GET", "totp/keys/bank")).data.issuer, "Bank");
  await submit(page, "Add", { Name: "registrar" });
  await press(page, "Show the code of registrar");
  await see(page, /^\d{6}$/);
  await inspect(page, "totp");
  await follow(page, "Failing");
  await see(page, "Nothing is failing");
  await inspect(page, "failing");
}

async function certificates(): Promise<void> {
  await api("POST", "sys/mounts/pki", { type: "pki" });
  await api("POST", "pki/root/generate/internal", { common_name: "Example Root", key_type: "ec", ttl: "600h" });
  await api("POST", "pki/roles/web", { allowed_domains: "example.com", allow_subdomains: true, key_type: "ec", ttl: "72h" });
  for (const [name, ttl] of Object.entries({ mail: "5h", api: "400h" }))
    await api("POST", "pki/issue/web", { common_name: `${name}.example.com`, ttl });
  const page = await visit("/ui/credentials/certificates", cluster.administrator);
  await see(page, /does not renew itself/);
  await press(page, "Get a certificate from pki/");
  await submit(page, "Issue", { Name: "shop.example.com", "Alternative names": "www.example.com" });
  await press(page, "Copy as PEM");
  const { serialNumber, subjectAltName } = await eventually(async () => new X509Certificate(await clipboard(page)));
  assert.equal(subjectAltName, "DNS:shop.example.com, DNS:www.example.com");
  await inspect(page, "new-certificate");
  await submit(page, "Done");
  await press(page, "Expiring soon");
  await see(page, "shop.example.com");
  assert.deepEqual(
    (await page.locator("td[data-label=Name]").allInnerTexts()).map((name) => name.split(/[.\n]/)[0]),
    ["mail", "shop", "api", "Example Root"],
  );
  await inspect(page, "certificates-expiring");
  await press(page, "Valid");
  await press(page, /^Revoke shop.example.com/);
  await submit(page, "Revoke");
  await see(page, "Revoked shop.example.com");
  const serial = serialNumber.toLowerCase().replaceAll(/..\B/g, "$&-");
  assert.ok((await api("GET", `pki/cert/${serial}`)).data.revocation_time);
}

async function database(): Promise<void> {
  if (!existsSync(options.valkey)) return console.log("SKIPPED: no user of a database was fetched: there is no valkey-server");
  const port = await freePort();
  const server = launch(options.valkey, [
    "--bind",
    "127.0.0.1",
    "--port",
    String(port),
    "--save",
    "",
    "--requirepass",
    PASSWORD,
    "--user",
    "web",
    "on",
    ">first",
    "+@all",
  ]);
  const connection = {
    plugin_name: "valkey-database-plugin",
    host: "127.0.0.1",
    port,
    username: "default",
    password: PASSWORD,
    allowed_roles: "*",
  };
  await eventually(() => api("POST", "database/config/cache", connection));
  await api("POST", "database/roles/reader", { db_name: "cache", default_ttl: "72h", creation_statements: '["~*", "+@read"]' });
  await api("POST", "database/static-roles/web", { db_name: "cache", username: "web", rotation_period: "24h" });
  const page = await visit("/ui/credentials/databases", cluster.administrator);
  await button(page, "Get the password of web").waitFor();
  await see(page.getByRole("row", { name: /^reader/ }), "for 3 days");
  await see(page.getByRole("row", { name: /^web/ }), "next in");
  await inspect(page, "databases");
  await press(page, "More for web");
  await press(page, "Rotation and consumers");
  await see(page, "every day");
  await submit(page, "Done");
  await press(page, "Get a user of reader");
  await see(page, "It is dropped in 3 days");
  await inspect(page, "database-user");
  await submit(page, "Done");
  for (const name of ["Leases", "database/", "creds/", "reader/"]) await follow(page, name);
  await see(page, "expires in 3 days");
  await see(page, "userpass-alma");
  await inspect(page, "leases");
  const leasesBelow = async (prefix: string) => (await api("GET", `sys/leases/search?prefix=${prefix}`)).data.total;
  assert.deepEqual(await Promise.all(["database", "database/creds/reader/", "database/creds/read"].map(leasesBelow)), [1, 1, 0]);
  await press(page, /^Actions for v[-_]/i);
  await press(page, "Revoke…");
  await submit(page, "Revoke");
  await see(page, "No leases");

  const { username = "" } = (await api("GET", "database/creds/reader")).data;
  server.kill("SIGKILL");
  await fill(page, { "Search by user, holder or ID": username });
  await press(page, `Actions for ${username}`);
  await press(page, "Revoke…");
  await submit(page, "Revoke");
  await see(page.getByRole("dialog"), "Failed to revoke the secret");
  await submit(page, "Cancel");
  await see(page, "revocation fails");
  await follow(page, "Failing");
  await see(page.getByRole("row", { name: "database/creds/reader" }), "revocation");
  await inspect(page, "failing-revocation");
  await api("POST", "sys/leases/revoke-force/database/creds");
}

async function overview(): Promise<void> {
  const outsider = await logIn("ben");
  for (let tries = 0; tries < 10; tries++) assert.equal(await statusOf("sys/audit", outsider), 403);
  const page = await visit("/ui/cluster", cluster.administrator);
  await see(page, "3 of 3 nodes serving");
  await see(page, /^[\d.]+ per second$/);
  await inspect(page, "nodes");
  await press(page, "Add a node");
  await submit(page, "Create a join token");
  await see(page, /conclave join --addr \S+ --token cj1/);
  await submit(page, "Done");
  for (const [tab, text] of Object.entries({ Doctor: "No backups are scheduled", Alerts: "Many requests of a client were refused" })) {
    await follow(page, tab);
    await see(page, text);
    await inspect(page, tab.toLowerCase());
  }
  await follow(page, "Backups");
  await press(page, "New schedule");
  await submit(page, "Create", { Folder: join(folder, "backups") });
  await press(page, "Back up now");
  await see(page.getByRole("row", { name: "the schedule daily" }), /[KM]iB$/);
  await inspect(page, "backups");
  const [download] = await Promise.all([page.waitForEvent("download"), press(page, "Download a backup")]);
  execFileSync(options.program, ["operator", "snapshot", "verify", await download.path()]);
  await follow(page, "Audit");
  await fill(page, { "Person or role": "ann", Path: "secret/shop/production/" });
  await field(page, "Requests").selectOption("Writes");
  await press(page.getByRole("main"), "Search");
  await see(page, "update, version 2");
  await inspect(page, "audit");
}

async function explorer(): Promise<void> {
  const page = await visit("/ui/api", cluster.administrator);
  await fill(page, { "Find an endpoint": "approle role" });
  await follow(page, "auth/{mount}/role/{name}");
  await see(page, /^approle, [^:]+: [^:]+$/);
  assert.equal(await field(page, "mount").inputValue(), "approle");
  await press(page, "POST");
  await see(page, "How many logins a secret ID is good for.");
  assert.equal(await page.getByText("bound_audiences").count(), 0, "a field of another method at the same path");
  await press(page, "Add secret_id_num_uses");
  await press(page, "Add token_policies");
  await fill(page, { name: "by-form", "Value of secret_id_num_uses": "3", "Value of token_policies": '["default"]' });
  await press(page, "Send");
  await see(page, /The response has the status 20[04]/);
  await inspect(page, "api-fields");
  await press(page, "GET");
  await press(page, "Send");
  await see(page, /"secret_id_num_uses": 3,.*"token_policies": \[\s*"default"/s);
  await fill(page, { "Find an endpoint": "kv-v2 data" });
  await follow(page, "{mount}/data/{path}");
  await see(page, /^kv-v2: /);
  await press(page, "POST");
  await see(page, "Put the secret's fields under data");
  // A shell would change both, unless the command quotes them.
  const [name, data] = ["work/it's $HOME", { text: `it's "$HOME"` }];
  await fill(page, { path: name, "Name of field 1": "data", "Value of data": JSON.stringify(data) });
  await press(page, "Text: change the type of data");
  await press(page, "Send");
  await see(page, "The response has the status 200");
  await inspect(page, "api");
  assert.deepEqual(await stored(name), data);
  const env = {
    PATH: process.env.PATH,
    HOME: folder,
    VAULT_ADDR: cluster.node.api_addr,
    VAULT_TOKEN: cluster.administrator,
    PROGRAM: options.program,
  };
  await api("DELETE", `secret/metadata/${name}`);
  assert.equal(await statusOf(`secret/data/${name}`), 404);
  execFileSync("sh", ["-c", `conclave() { "$PROGRAM" "$@"; }\n${await page.locator("pre").last().innerText()}`], { env, stdio: "pipe" });
  assert.deepEqual(await stored(name), data);
}

async function withoutMajority(): Promise<void> {
  await put("work/old", { a: `old-${CANARY}` });
  const others = cluster.nodes.filter((node) => node !== cluster.node);
  const page = await visit("/ui/secrets/secret/work/old", cluster.administrator);
  await see(page, /^Edit$/);
  for (const { pid } of others) process.kill(pid, "SIGSTOP");
  try {
    // Before the node has noticed.
    await press(page, "Show a");
    await see(page, `old-${CANARY}`);
    await page.reload();
    await press(page, "Show a");
    await see(page, `old-${CANARY}`);
    await see(page, /Read-only, and possibly out of date: the state of .*Start the missing nodes/);
    for (const { id } of others) await see(page, new RegExp(`waits for.* ${id}`));
    assert.equal(await page.getByText(/^Edit$/).count(), 0);
    await inspect(page, "old-secret");
    // A page for an invitation does not take the first tab's login.
    const second = await visit("/ui/invite");
    await follow(second, "Go to the login");
    await see(second, "only a token can log in");
    await fill(second, { Token: cluster.administrator });
    await press(second, "Log in");
    await follow(second, "Cluster");
    await see(second, "reaches no majority of the 3 nodes");
    await inspect(second, "old-nodes");
  } finally {
    for (const { pid } of others) process.kill(pid, "SIGCONT");
  }
  await page.bringToFront();
  await see(page, /^Edit$/);
  await page.getByText("out of date").waitFor({ state: "hidden" });
}

async function outages(): Promise<void> {
  // Two nodes have just been stopped. One of them is enough for the console to go on, but this needs both.
  for (const { api_addr } of cluster.nodes)
    await eventually(async () =>
      assert((await fetch(`${api_addr}/v1/sys/mounts`, { headers: { "X-Vault-Token": cluster.administrator } })).ok),
    );
  await put("work/outage", { a: "0" });
  const first = await eventually(leader);
  const [own, third] = cluster.nodes.filter((node) => node !== first);
  assert(own && third);
  await serveFrom(own);
  const approve = await prepareApproval();
  const promote = await preparePromotion();
  const page = await visit("/ui/secrets/secret/work/outage?tab=edit", cluster.administrator);
  await fill(page, { "Value of a": `one-${CANARY}` });
  process.kill(first.pid, "SIGKILL");
  await Promise.all([approve(), promote(), save(page).then(() => see(page, "Saved as version 2"))]);
  await follow(page, "Cluster");
  await see(page, "2 of 3 nodes serving");
  await inspect(page, "nodes-one-dead");
  await press(page, `Actions for ${third.id}`);
  await press(page, "Remove…");
  await see(page, `the removal will be refused. Repair or remove ${first.id} first`);
  await submit(page, "Remove");
  await see(page, `remove-peer ${first.id}`);
  await inspect(page, "removal-refused");
  await submit(page, "Cancel");
  await turnTo(page, "/ui/secrets/secret/work/outage?tab=edit");
  await fill(page, { "Value of a": `two-${CANARY}` });
  process.kill(third.pid, "SIGSTOP");
  try {
    await see(page, `${own.id} cannot serve`);
    await inspect(page, "no-majority");
  } finally {
    process.kill(third.pid, "SIGCONT");
  }
  await page.getByText("cannot serve").waitFor({ state: "hidden" });
  await save(page);
  await see(page, "Saved as version 3");
  assert.deepEqual(await stored("work/outage"), { a: `two-${CANARY}` });
  await follow(page, "Edit");
  await fill(page, { "Value of a": `three-${CANARY}` });
  process.kill(own.pid, "SIGKILL");
  await press(page, "Review and save");
  await see(page.getByRole("dialog"), "The node does not answer");
  await submit(page, "Keep editing");
  await see(page, `${own.id} does not answer`);
  assert.equal(await field(page, "Value of a").inputValue(), `three-${CANARY}`);
}

async function sites(): Promise<void> {
  const { nodes, administrator, stop } = await startDev("sites", "--base-port=0", "--zones=east,west,west", "--non-voters=west");
  const [first, , last] = nodes;
  assert(first && last);
  const page = await visit("/ui/cluster", administrator, await originOf(first.api_addr));
  const row = page.getByRole("row", { name: last.id });
  await see(page, "stops without east");
  await see(page.locator(".zones > div", { hasText: "west" }), last.id);
  await see(row, "non-voter");
  await see(row, "none");
  process.kill(last.pid, "SIGKILL");
  await fetch(`${first.api_addr}/v1/auth/token/create`, { method: "POST", headers: { "X-Vault-Token": administrator } });
  await see(row, /\d+ entr(y|ies), \d+ s/);
  await inspect(page, "sites");
  await page.goto(new URL("/v1/sys/seal-status", page.url()).href);
  stop();
}

export const OPERATING: Journey[] = [
  ["two sites, and the lag of a dead non-voter", sites],
  ["a person is added, reviewed and offboarded, and a token is made and revoked", people],
  ["the policy editor lints, tells who gains or loses, and overwrites nobody", policy],
  ["transit encrypts, and TOTP gives a code", keys],
  ["a certificate is issued, shown by its end, and revoked", certificates],
  ["a user of a database is fetched, and its lease revoked", database],
  ["the cluster shows its nodes, findings, alerts, backups and audit log", overview],
  ["any endpoint is called from a form, and by the command that it shows", explorer],
  ["without a majority the console opens read-only, and says what to do", withoutMajority],
  ["an edit outlasts the leader, the majority and its own node", outages],
];
