//! A team's second week in the grid, where everything goes by key.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { button, CANARY, choose, field, fill, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, put, statusOf, stored } from "./cluster.ts";
import { chooseFiles } from "./projects.ts";
import { member } from "./seed.ts";

const ENVIRONMENTS = ["dev", "staging", "prod"];
const FORCE = "Force: do it although it does this harm";

export const cell = (page: Page, key: string, environment: string) =>
  page.locator("tr", { has: button(page, `More for ${key}`) }).locator(`[data-label="${environment}"]`);
export const closed = (page: Page) => page.getByRole("dialog").waitFor({ state: "hidden" });
const set = (environment: string, keys: object, force = false) =>
  api("POST", "sys/projects/basket/changes", { environment, changes: [{ set: keys, references: true }], force });

async function importing(page: Page): Promise<void> {
  await chooseFiles(page, { "dev.yml": "database:\n  host: db" });
  await see(page, "YAML must be flat");
  await submit(page, "Close");
  const env = (name: string) => `PW=${name}-${CANARY}\nURL=pg://u:\${PW}@db\nPORT=8080\nPROXY=\nJWT_SECRET=reused-${CANARY}\nDIR=\${HOME}`;
  await chooseFiles(page, { "dev.yml": "PW: easy\nPORT: 0080", ".env.staging": env("staging"), ".env.prod": env("prod") });
  await see(page, "Not expanded in DIR");
  await inspect(page, "import-references");
  await submit(page, "Save");
  await closed(page);
  assert.deepEqual(await stored("basket/dev/app"), { PW: "easy", PORT: "0080" });
  assert.equal((await stored("basket/prod/app")).URL, `pg://u:prod-${CANARY}@db`);
  await see(cell(page, "PROXY", "prod"), "empty");
  await see(cell(page, "URL", "prod"), "#PW");
  await see(cell(page, "JWT_SECRET", "prod"), "same as staging");
  assert.equal(await page.getByText("same as").count(), 1);
}

async function promoting(page: Page): Promise<void> {
  const { data } = await api("POST", "sys/projects/basket/services/prod/web", {});
  const service = (await api("POST", "auth/approle/login", { role_id: data.role_id, secret_id: data.secret_id })).auth.client_token;
  await set("staging", { SMTP: "${secret/relay/staging/app#SMTP}", FLAG: "on" }, true);
  await press(page, "Promote to prod");
  await see(page, "Refers to secret/relay/prod/app#SMTP instead of secret/relay/staging/app#SMTP");
  await see(page, FORCE);
  await inspect(page, "promote-lockout");
  await submit(page, "Save");
  await see(page, "Nothing was changed");
  await field(page, "SMTP").uncheck();
  await submit(page, "Save");
  await see(page, "1 key saved in prod");
  assert.equal(await statusOf("secret/data/basket/prod/app", service), 200);
  await press(page, "Promote to prod");
  await field(page, FORCE).check();
  await submit(page, "Save");
  await closed(page);
  assert.equal(await statusOf("secret/data/basket/prod/app", service), 403);

  await turnTo(page, "/ui/projects/relay");
  await button(page, "More for ADMIN_KEY").waitFor();
  for (const environment of ["staging", "prod"]) {
    await choose(page, "SMTP", "Share with a project…");
    await field(page, "From").selectOption(environment);
    if (environment === "prod") await inspect(page, "share-key");
    await submit(page, "Share");
    await submit(page, "Done");
    await see(cell(page, "SMTP", environment), `shared with basket/${environment}`);
  }
  assert.equal(await statusOf("secret/data/relay/prod/app", service), 403);

  await choose(page, "SMTP", "Note…");
  await submit(page, "Save", { Note: "Expires in March" });
  await closed(page);
  await choose(page, "SMTP", "Rename…");
  await submit(page, "Review", { "New name": "SMTP_PASSWORD" });
  await see(page.getByRole("dialog"), "secret/basket/prod/app");
  await inspect(page, "rename-key");
  await submit(page, "Save");
  await closed(page);
  for (const name of ENVIRONMENTS)
    assert.deepEqual(await stored(`relay/${name}/app`), { SMTP_PASSWORD: `${name}-${CANARY}`, ADMIN_KEY: name });
  assert.equal(await statusOf("secret/data/basket/prod/app", service), 200);
  await see(page.getByRole("rowheader", { name: "SMTP_PASSWORD" }), "Expires in March");
}

async function rollingBack(page: Page): Promise<void> {
  await set("dev", { PW: "wrong" });
  for (let port = 1; port <= 11; port++) await set("dev", { PORT: port });
  await turnTo(page, "/ui/projects/basket");
  await choose(page, "PW", "History…");
  await press(page, "Show version 1");
  await see(page, "easy");
  await inspect(page, "key-history");
  await submit(page, "Roll back to version 1");
  await submit(page, "Save");
  await closed(page);
  assert.deepEqual(await stored("basket/dev/app"), { PW: "easy", PORT: 11 });

  await set("dev", { GONE: "back" });
  await put("basket/dev/app", { PW: "easy" });
  await fill(page, { "Filter the keys": "GONE" });
  await press(page, "Look in the history");
  await press(page, /^Roll back to/);
  await submit(page, "Save");
  await closed(page);
  assert.deepEqual(await stored("basket/dev/app"), { PW: "easy", GONE: "back" });
}

async function previewing(page: Page): Promise<void> {
  await api("POST", "sys/previews", { project: "basket", name: "pr-12", from: "staging" });
  await turnTo(page, "/ui/projects/basket/previews?name=pr-12");
  await press(page, "Edit PW in pr-12");
  await submit(page, "Review", { "Value of PW": "own" });
  await submit(page, "Save");
  await see(cell(page, "PW", "pr-12"), "overrides staging");
  await set("staging", { LATER: "1" });
  await see(cell(page, "LATER", "pr-12"), "inherited");
  await inspect(page, "grid-marks");
  await press(page.getByRole("columnheader", { name: "pr-12" }), "Promote to staging");
  await see(page, "1 key differs");
  await submit(page, "Cancel");
  await press(page, "Edit PW in pr-12");
  await submit(page, "Remove the override");
  await submit(page, "Save");
  await see(cell(page, "PW", "pr-12"), "inherited");
}

async function proposing(approver: Page): Promise<void> {
  const page = await visit("/ui/", await member("basket", "desi", "developer"));
  const propose = async (key: string, value: string) => {
    await turnTo(page, "/ui/projects/basket");
    await press(page, `Edit ${key} in prod`);
    await submit(page, "Review", { [`Value of ${key}`]: value });
    await submit(page, "Ask for approval", { Reason: "For the next release" });
    await see(page, "What will be written");
    return page.url();
  };
  const unrelated = [await propose("PORT", "25"), await propose("FLAG", "off")];
  await propose("PORT", "2525");
  await approver.bringToFront();
  for (const request of unrelated) {
    await turnTo(approver, request);
    await press(approver, "Approve and write");
    await see(approver, "What was written");
  }
  const { PORT, FLAG } = await stored("basket/prod/app");
  assert.deepEqual([PORT, FLAG], ["25", "off"]);
  await page.bringToFront();
  await page.reload();
  await see(page, "PORT changed after this request");
  await press(page, "Show values");
  await see(page.locator("ins"), "2525");
  await inspect(page, "request-conflict");
  await press(page, "Cancel the request");

  await set("pr-12", { PW: "own" });
  await turnTo(page, "/ui/projects/basket");
  await choose(page, "PW", "Rename…");
  await submit(page, "Review", { "New name": "DB_PASSWORD" });
  await submit(page, "Save and ask for approval", { Reason: "A clearer name" });
  await see(page, "What will be written");
  assert.equal((await stored("basket/pr-12/app")).URL, "pg://u:own@db");
  await approver.bringToFront();
  await turnTo(approver, page.url());
  await see(approver, "PW → DB_PASSWORD");
  await press(approver, "Approve and write");
  await see(approver, "What was written");
  assert.equal((await stored("basket/prod/app")).DB_PASSWORD, `prod-${CANARY}`);
}

async function forcingApproval(page: Page): Promise<void> {
  const removal = { environment: "prod", changes: [{ remove: ["SMTP_PASSWORD"] }], propose: true, reason: "Seems unused" };
  const { data } = await api<{ request: { id: string } }>(
    "POST",
    "sys/projects/relay/changes",
    removal,
    await member("relay", "remy", "developer"),
  );
  await page.bringToFront();
  await turnTo(page, `/ui/requests/${data.request.id}`);
  await see(page.getByRole("alert"), "basket/prod");
  await inspect(page, "approval-harms");
  await press(page, "Approve despite the harm");
  await see(page, "What was written");
}

async function secondWeek(): Promise<void> {
  for (const name of ["basket", "relay"]) await api("POST", `sys/projects/${name}`, {});
  for (const name of ENVIRONMENTS) await put(`relay/${name}/app`, { SMTP: `${name}-${CANARY}`, ADMIN_KEY: name });
  const token = await member("basket", "mara", "maintainer");
  await api("POST", "sys/projects/relay/members/mara", { role: "maintainer" });
  const page = await visit("/ui/projects/basket", token);
  for (const step of [importing, promoting, rollingBack, previewing, proposing, forcingApproval]) await step(page);
}

async function clientEncrypted(): Promise<void> {
  await api("POST", "sys/projects/cards", {});
  await put("cards/dev/app", { PIN: "1" });
  await put("cards/prod/app", { conclave_encrypted: "1", transit_key: "transit/cards", data_key: "vault:v1:YQ==", ciphertext: "YQ==" });
  const page = await visit("/ui/projects/cards", await member("cards", "cleo", "maintainer"));
  await see(cell(page, "PIN", "prod"), "client-encrypted");
  assert.equal(await button(page, / in prod$/).count(), 0);
  await chooseFiles(page, { ".env.prod": "PIN=2" });
  await see(page.getByRole("alert"), "encrypted");
  await submit(page, "Cancel");
  await turnTo(page, "/ui/secrets/secret/cards/prod/app?tab=edit");
  await see(page, "conclave kv edit secret/cards/prod/app");
  assert.equal(await button(page, "Review and save").count(), 0);
}

/** Opens a project with 1,000 keys in each of 8 environments. */
export async function largeGrid(): Promise<Page> {
  const environments = ["dev", "test", "qa", "demo", "uat", "staging", "prod", "prod-eu"];
  await api("POST", "sys/projects/monolith", { environments, production: ["prod", "prod-eu"] });
  const names = Array.from({ length: 1000 }, (_, at) => `SETTING_${String(at).padStart(3, "0")}`);
  for (const one of environments)
    await put(`monolith/${one}/app`, Object.fromEntries(names.map((name) => [name, `${one}-${name}-${CANARY}`])));
  return visit("/ui/projects/monolith", await member("monolith", "milo", "maintainer"));
}

async function large(): Promise<void> {
  const page = await largeGrid();
  await page.getByText("SETTING_999").scrollIntoViewIfNeeded();
  await press(page, "Show SETTING_999 in prod-eu");
  await see(page, `prod-eu-SETTING_999-${CANARY}`);
  assert((await page.locator(".cell").count()) < 500, "only the rows near the screen are drawn");
  await inspect(page, "grid-large");
  await fill(page, { "Filter the keys": "_543" });
  await button(page, "Edit SETTING_543 in dev").waitFor();
}

export const KEYS: Journey[] = [
  ["keys: a team imports, promotes, shares, renames, rolls back, overrides and proposes single keys", secondWeek],
  ["keys: the grid and the editor refuse to edit a client-encrypted secret", clientEncrypted],
  ["keys: the last of 1,000 keys in 8 environments is within reach", large],
];
