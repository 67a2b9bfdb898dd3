//! What changes in a team's second week: names, environments, teams and credentials. A service under `conclave run` keeps working.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import type { ProjectDetails } from "../app/lib/api-types.ts";
import { button, CANARY, choose, field, fill, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, eventually, folder, launch, put, request, statusOf, stored } from "./cluster.ts";
import { startProvider } from "./entry.ts";
import { options } from "./options.ts";
import { addUser, logIn, member } from "./seed.ts";

type Credential = { role_id: string; secret_id: string };

const SECRET_FILE = join(folder, "secret-id");
const RELEASE_FILE = join(folder, "release");

let releaseCount = 0;

async function readCredential(page: Page): Promise<Credential> {
  await field(page, "Show the secret").check();
  const lines = await page.getByRole("dialog").innerText();
  const [, secret_id = "", role_id = ""] = /printf %s (\S+)[^]*?CONCLAVE_ROLE_ID=(\S+)/.exec(lines) ?? [];
  await submit(page, "Done");
  return { role_id, secret_id };
}

/** Returns the check that a new value in the secret at a path reaches both the running service and a new instance. */
function startService({ role_id, secret_id }: Credential): (path: string) => Promise<void> {
  writeFileSync(SECRET_FILE, secret_id);
  const env = {
    PATH: process.env.PATH,
    HOME: folder,
    CONCLAVE_ADDR: cluster.node.api_addr,
    CONCLAVE_ROLE_ID: role_id,
    CONCLAVE_SECRET_ID_FILE: SECRET_FILE,
  };
  // The command exits with its parent, which is killed after the journeys.
  const command = `printf %s "$RELEASE" > ${RELEASE_FILE}; exec tail --pid=$PPID -f /dev/null`;
  launch(options.program, ["run", "-watch", "--", "sh", "-c", command], env);
  return async (path) => {
    const release = String(++releaseCount);
    await put(path, { RELEASE: release });
    await eventually(async () => assert.equal(readFileSync(RELEASE_FILE, "utf8"), release));
    const printed = execFileSync(options.program, ["run", "--", "printenv", "RELEASE"], {
      env,
      cwd: folder,
      encoding: "utf8",
      stdio: "pipe",
    });
    assert.equal(printed.trim(), release);
  };
}

async function reordering(page: Page): Promise<void> {
  const order = async () => (await api<ProjectDetails>("GET", "sys/projects/post")).data.environments.map(({ name }) => name).join(" ");
  await press(page, "Add an environment");
  await submit(page, "Add", { Name: "qa" });
  await button(page, "More for qa").waitFor();
  assert.equal(await order(), "dev staging qa prod");
  await press(page, "Reorder");
  await submit(page, "Move qa up");
  await inspect(page, "reorder");
  await submit(page, "Save");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  assert.equal(await order(), "dev qa staging prod");
}

async function renamesAndRotation(): Promise<void> {
  await api("POST", "sys/projects/post", {});
  await put("post/prod/app", { RELEASE: "0" });
  const first = (await api<Credential & { credential_id: string }>("POST", "sys/projects/post/services/prod/sender", {})).data;
  const checkService = startService(first);
  await checkService("post/prod/app");

  const page = await visit("/ui/projects/post/settings", await member("post", "pia", "maintainer"));
  await reordering(page);
  await choose(page, "prod", "Rename…");
  await submit(page, "Review", { "New name": "live" });
  await submit(page, "Rename");
  await see(page, "formerly prod");
  await checkService("post/live/app");

  const administrator = await visit("/ui/projects/post/settings", cluster.administrator);
  await press(administrator, "More actions");
  await press(administrator, "Rename the project…");
  await submit(administrator, "Review", { "New name": "courier" });
  await submit(administrator, "Rename");
  await administrator.waitForURL("**/projects/courier/settings");
  await see(administrator, "Former names");
  await inspect(administrator, "renamed");
  await checkService("courier/live/app");

  await page.bringToFront();
  await follow(page, "Services");
  await page.waitForURL("**/projects/courier/services");
  await press(page, "Credentials of sender in live");
  await see(page, "1 credential");
  await submit(page, "Add a credential");
  const second = await readCredential(page);
  await press(page, "Credentials of sender in live");
  await see(page, "unused");
  await see(page.getByRole("row", { name: first.credential_id }), "in use");
  await inspect(page, "credentials");
  await submit(page, `Retire ${first.credential_id}`);
  await see(page, "Force: ");
  await inspect(page, "retire-refused");
  await checkService("courier/live/app");

  // The old credential is idle only when its tokens have expired, which takes an hour.
  writeFileSync(SECRET_FILE, second.secret_id);
  await page.getByRole("checkbox").check();
  await submit(page, "Retire");
  await see(page, `Retired ${first.credential_id}`);
  assert(!(await request("POST", "auth/approle/login", { role_id: first.role_id, secret_id: first.secret_id }, "")).ok);
  await checkService("courier/live/app");

  await follow(page, "Settings");
  await choose(page, "live", "Release a former name…");
  await submit(page, "Review");
  await submit(page, "Release");
  await see(page, "Released prod");
  assert.equal(await statusOf("secret/data/courier/prod/app"), 404);
}

async function previews(): Promise<void> {
  await api("POST", "sys/projects/gallery", {});
  await put("gallery/staging/app", { API_KEY: CANARY });
  const page = await visit("/ui/projects/gallery/previews", await member("gallery", "pat", "developer"));
  await press(page, "New preview");
  assert.deepEqual(await field(page, "Inherits from").locator("option").allInnerTexts(), ["dev", "staging"]);
  await field(page, "Inherits from").selectOption("staging");
  await submit(page, "Create", { Name: "pr-12" });
  await see(page, "in 7 days");
  assert.deepEqual(await stored("gallery/pr-12/app"), { API_KEY: CANARY });
  await choose(page, "pr-12", "Extend…");
  await field(page, "Expires in").selectOption("30 days");
  await submit(page, "Extend");
  await see(page.getByRole("table"), "in 30 days");
  await inspect(page, "previews");
  await choose(page, "pr-12", "Remove…");
  await submit(page, "Remove");
  await see(page, "No previews");
  assert.equal(await statusOf("secret/data/gallery/pr-12/app"), 404);
}

async function teams(): Promise<void> {
  const projects = ["invoices", "payroll", "tax"];
  for (const name of projects) {
    await api("POST", `sys/projects/${name}`, {});
    await put(`${name}/dev/app`, { KEY: CANARY });
  }
  for (const name of ["tom", "tia"]) await addUser(name, "");
  const token = await logIn("tom");
  const statuses = () => Promise.all(projects.map((name) => statusOf(`secret/data/${name}/dev/app`, token)));
  const page = await visit("/ui/teams", cluster.administrator);
  await press(page, "New team");
  await submit(page, "Create", { Name: "finance", "User names": "tom" });
  await press(page, "Add to projects");
  await field(page, "invoices").check();
  await submit(page, "Add");
  await button(page, "More for invoices").waitFor();
  await inspect(page, "team");

  const maintainer = await visit("/ui/projects/payroll/members", await member("payroll", "meg", "maintainer"));
  await press(maintainer, "Add a team");
  await submit(maintainer, "Add");
  await see(maintainer, "through the team finance");
  assert.deepEqual(await statuses(), [200, 200, 403]);

  await page.bringToFront();
  await follow(page, "tom");
  await press(page, "Add to projects");
  await field(page, "tax").check();
  await submit(page, "Add");
  await see(page.getByRole("row", { name: "tax" }), "directly");
  assert.equal(await page.getByRole("columnheader", { name: "By rule" }).count(), 0);
  await inspect(page, "person");
  await press(page, "Remove from finance");
  await submit(page, "Remove");
  await see(page, "tom is not in a team");
  assert.deepEqual(await statuses(), [403, 403, 200]);

  // She has never logged in.
  await turnTo(page, "/ui/access/of/tia");
  await press(page, "Add to a team");
  await submit(page, "Add");
  await follow(page, "through the team finance");
  await press(page, "More actions");
  await press(page, "Delete the team…");
  await submit(page, "Delete");
  await see(page, "Deleted finance");
  assert(!JSON.stringify((await api("GET", "sys/teams")).data).includes("finance"));
}

async function servicesAndShares(): Promise<void> {
  await api("POST", "sys/projects/kiosk", { environments: ["dev", "prod"] });
  await put("vendor/stripe", { STRIPE_KEY: CANARY, ADMIN_KEY: `admin-${CANARY}` });
  const page = await visit("/ui/projects/kiosk/services", cluster.administrator);
  await press(page, "Add a service");
  await submit(page, "GitLab CI");
  await fill(page, { Name: "deploy", "GitLab project ID": "42", "GitLab address": await startProvider() });
  await inspect(page, "add-gitlab");
  await submit(page, "Add");
  await see(page, "id_tokens");
  await submit(page, "Done");

  await press(page, "Add a service");
  await page.getByRole("checkbox", { name: "prod" }).uncheck();
  await page.getByRole("checkbox", { name: "May also create" }).check();
  await submit(page, "Add", { Name: "terraform" });
  const token = (await api("POST", "auth/approle/login", await readCredential(page), "")).auth.client_token;
  await see(page, "read/write");
  await inspect(page, "writing-service");
  await api("POST", "secret/data/kiosk/dev/app", { data: { DB_HOST: "db" } }, token);

  await follow(page, "Settings");
  await choose(page, "dev", "Share a key with it…");
  await submit(page, "Share", { "Key, secret or folder": "secret/vendor/stripe#STRIPE_KEY" });
  await see(page.getByRole("table"), "stripe#STRIPE_KEY");
  const data = { DB_HOST: "db", KEY: "${secret/vendor/stripe#STRIPE_KEY}" };
  await api("POST", "secret/data/kiosk/dev/app", { data, options: { references: true } });
  assert.deepEqual((await api("GET", "secret/data/kiosk/dev/app", undefined, token)).data.data, { DB_HOST: "db", KEY: CANARY });
  assert.equal(await statusOf("secret/data/vendor/stripe", token), 403);
  await choose(page, "dev", "Stop sharing…");
  await see(page, "would do harm");
  await inspect(page, "unshare-refused");
  await page.getByRole("checkbox").check();
  await submit(page, "Stop sharing");
  await eventually(async () => assert.equal(await statusOf("secret/data/kiosk/dev/app", token), 403));
}

export const SECOND_WEEK: Journey[] = [
  ["second week: a running service outlasts a new order, two renames and the rotation of its credential", renamesAndRotation],
  ["second week: a developer creates, extends and removes a preview", previews],
  ["second week: a team gets roles, and a person's page changes their projects", teams],
  ["second week: services for GitLab and for writing, and a share of one key", servicesAndShares],
];
