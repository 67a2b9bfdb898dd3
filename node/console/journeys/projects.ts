//! Daily work in a project, as a developer and as a maintainer.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { button, CANARY, choose, field, fill, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, put, statusOf, stored } from "./cluster.ts";
import { addUser, logIn, member } from "./seed.ts";

export async function chooseFiles(page: Page, files: Record<string, string | Buffer>): Promise<void> {
  const [chooser] = await Promise.all([page.waitForEvent("filechooser"), press(page, "Import files")]);
  await chooser.setFiles(Object.entries(files).map(([name, text]) => ({ name, mimeType: "text/plain", buffer: Buffer.from(text) })));
}

async function developer(): Promise<void> {
  await api("POST", "sys/projects/checkout", {});
  const usual = (name: string) => ({ DATABASE_URL: `pg://${name}-${CANARY}`, STRIPE_KEY: `sk-${name}-${CANARY}` });
  for (const name of ["dev", "staging", "prod"]) await put(`checkout/${name}/app`, usual(name));
  const page = await visit("/ui/", await member("checkout", "dora", "developer"));
  const [refused, reads]: [string[], string[]] = [[], []];
  page.on("response", (response) => response.status() === 403 && refused.push(response.url()));
  page.on("request", (request) => /\/secret\/data\/|resolve=values/.test(request.url()) && reads.push(request.url()));
  await follow(page, "checkout");
  await see(page, "Ask for access");
  assert.equal(await button(page, /^(Show|Copy) .* in prod$|Invite|service/).count(), 0);

  const saved = Buffer.from(`\ufeffSENTRY_DSN=dsn-${CANARY}\r\nURL='\${#DATABASE_URL}/a'\r\n`, "utf16le");
  await chooseFiles(page, { ".env.development": saved, ".env.example": "STRIPE_KEY=changeme" });
  await field(page, "Expand references for readers").check();
  await see(page, "Has a reference");
  await inspect(page, "import-files");
  await submit(page, "Save");
  await see(page, "2 keys, 2 missing");
  assert.deepEqual(reads, []);
  await press(page, "Show URL in dev");
  await see(page, `pg://dev-${CANARY}/a`);
  await inspect(page, "grid-developer");

  await press(page, "missing: set URL in staging");
  await submit(page, "Take from dev");
  await submit(page, "Save");
  await press(page, "Edit URL in staging");
  assert.equal(await field(page, "Value of URL").inputValue(), "${#DATABASE_URL}/a");
  await inspect(page, "edit-key");
  await submit(page, "Review", { "Value of URL": "${#DATABASE_URL}/b" });
  const asked = page.waitForEvent("dialog").then((question) => question.dismiss());
  await Promise.all([asked, page.keyboard.press("Escape")]);
  await submit(page, "Save");
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  assert.deepEqual(await stored("checkout/staging/app"), { ...usual("staging"), URL: `pg://staging-${CANARY}/b` });

  await press(page, "Add keys");
  await page.getByRole("checkbox", { name: "prod" }).check();
  await submit(page, "Review", { "Name of field 1": "REGION", "Value of REGION": "eu" });
  await submit(page, "Save and ask for approval", { Reason: "The next release needs it" });
  await see(page, "1 key saved in dev, 1 key proposed for prod");
  await see(page, "What will be written");
  assert.deepEqual(await stored("checkout/prod/app"), usual("prod"));
  assert.equal((await stored("checkout/dev/app")).REGION, "eu");
  await turnTo(page, "/ui/projects/another");
  await see(page, "There is no such page for you");
  assert.deepEqual(refused, []);
}

async function promoting(page: Page): Promise<void> {
  await see(page, "same as staging");
  await inspect(page, "grid");
  await press(page, "Promote to prod");
  await field(page, "TIMEOUT").check();
  await field(page, "Show values").check();
  await see(page, "db.prod");
  await inspect(page, "promote");
  // What was not in the diff is not written.
  await put("depot/staging/app", { ...(await stored("depot/staging/app")), TIMEOUT: "unseen" });
  await put("depot/prod/app", { ...(await stored("depot/prod/app")), HOTFIX: "on" });
  await submit(page, "Save");
  await see(page, "unseen");
  await see(page.getByRole("alert"), "depot/");
  assert.equal((await stored("depot/prod/app")).TIMEOUT, "10s");
  await field(page, "Go ahead with the change that is shown here").check();
  await submit(page, "Save");
  await see(page, "3 keys saved in prod");
  assert.deepEqual(await stored("depot/prod/app"), {
    DATABASE_HOST: "db.prod",
    SESSION_KEY: CANARY,
    TIMEOUT: "unseen",
    QUEUE_URL: "q",
    HOTFIX: "on",
  });
  assert.deepEqual(await stored("depot/prod"), { "<b>own</b>": 1 });
}

async function maintainer(): Promise<void> {
  await put("depot/staging/app", { DATABASE_HOST: "db.staging", SESSION_KEY: CANARY, TIMEOUT: "30s", QUEUE_URL: "q" });
  await put("depot/prod/app", { DATABASE_HOST: "db.prod", SESSION_KEY: CANARY, TIMEOUT: "10s" });
  await put("depot/staging", { "<b>own</b>": 1 });
  await api("POST", "sys/auth/directory", { type: "ldap" });
  const administrator = await visit("/ui/", cluster.administrator);
  await press(administrator, "New project");
  await submit(administrator, "Create", { Names: "fine, {{a*}}" });
  await see(administrator, "{{a*}}: ");
  assert.notEqual(await statusOf("sys/projects/fine"), 200);
  await submit(administrator, "Cancel");
  await press(administrator, "Adopt folders");
  await field(administrator, "depot").check();
  await see(administrator.getByRole("dialog"), "staging");
  await inspect(administrator, "adopt");
  await submit(administrator, "Adopt");
  await see(administrator, "Adopted 1 project");

  const page = await visit("/ui/projects/depot", await member("depot", "mila", "maintainer"));
  await promoting(page);

  await addUser("vic", "");
  const token = await logIn("vic");
  await follow(page, "Members");
  await press(page, "Add a member");
  await submit(page, "Add", { "User name": "vic" });
  await press(page, "Add a group");
  await submit(page, "Save", { Group: "warehouse", "Login method's path": "directory" });
  await button(page, "More for the group warehouse").waitFor();
  await inspect(page, "members");
  assert.equal(await statusOf("secret/data/depot/staging/app", token), 200);
  await choose(page, "vic", "Remove…");
  await submit(page, "Remove");
  await see(page, "Removed vic");
  assert.equal(await statusOf("secret/data/depot/staging/app", token), 403);

  await follow(page, "Services");
  await press(page, "Add a service");
  await submit(page, "GitHub Actions");
  await fill(page, { Name: "picker" });
  await inspect(page, "add-service");
  for (const name of ["AppRole", "Add", "Done"]) await submit(page, name);
  await choose(page, "picker in staging", "Remove…");
  await submit(page, "Remove");
  await button(page, "More for picker in staging").waitFor({ state: "hidden" });
  await inspect(page, "services");

  await follow(page, "Settings");
  await choose(page, "prod", "Require approval…");
  await submit(page, "Require approval");
  await see(page, "need approval");
  await inspect(page, "project-settings");
  await follow(page, "Members");
  await choose(page, "the group warehouse", "Remove…");
  await submit(page, "Remove");
  await see(page, "give its groups a role");
}

/** Opens the diff of a promotion. What it returns saves it, for the journey that kills the leader in between. */
export async function preparePromotion(): Promise<() => Promise<void>> {
  await api("POST", "sys/projects/ferry", {});
  for (const name of ["app", "db"]) await put(`ferry/staging/${name}`, { KEY: CANARY });
  const page = await visit("/ui/projects/ferry", await member("ferry", "finn", "maintainer"));
  await press(page, "Promote to prod");
  await see(page, "2 keys differ");
  return async () => {
    await submit(page, "Save");
    await page.getByRole("dialog").waitFor({ state: "hidden" });
    for (const name of ["app", "db"]) assert.equal((await api("GET", `secret/metadata/ferry/prod/${name}`)).data.current_version, 1);
  };
}

export const PROJECTS: Journey[] = [
  ["a developer fills a project's gaps, and proposes a key for production without seeing it", developer],
  ["a folder is adopted as a project, and its maintainer promotes and manages it", maintainer],
];
