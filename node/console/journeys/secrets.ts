//! The daily work with secrets.

import assert from "node:assert/strict";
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
import { api, cluster, eventually, freePort, put, statusOf, stored } from "./cluster.ts";
import { keeper, logIn } from "./seed.ts";

async function reading(): Promise<void> {
  const page = await visit("/ui/secrets/secret/shop/production/", cluster.administrator);
  let reads = 0;
  page.on("request", (request) => (reads += Number(request.url().includes("/v1/secret/data/"))));
  await see(page, "owner: payments");
  await inspect(page, "folder");
  await page.keyboard.press("Control+k");
  await page.keyboard.type("datab");
  await see(page, "secret/shop/staging/database");
  await inspect(page, "search");
  await page.keyboard.press("ArrowDown");
  await page.keyboard.press("Enter");
  await see(page, "4 fields");
  assert.equal(reads, 0);
  await button(page, "Copy password").focus();
  await page.keyboard.press("Enter");
  await eventually(async () => assert.equal(await clipboard(page), `second-${CANARY}`));
  await press(page, "Show host");
  await see(page, "db.production.example");
  assert(!(await page.content()).includes(CANARY));
  await inspect(page, "secret");
  for (const [tab, text] of Object.entries({ Versions: /^ann$/, Access: "developers", Activity: "userpass-ann" })) {
    await follow(page.getByRole("main"), tab);
    await see(page, text);
    await inspect(page, `secret-${tab.toLowerCase()}`);
  }
  await turnTo(page, "/ui/secrets/secret/shop/production/database?version=1");
  await press(page, "Show all");
  await see(page, `production-${CANARY}`);
}

async function writing(): Promise<void> {
  const page = await visit("/ui/secrets/secret/work/", await keeper());
  await see(page, "Add the first one");
  const file = await page.evaluateHandle((text) => {
    const transfer = new DataTransfer();
    transfer.items.add(new File([text], "api.env"));
    return transfer;
  }, `TOKEN=first-${CANARY}\nURL="https://api.example"\n`);
  await page.dispatchEvent("main", "drop", { dataTransfer: file });
  await press(page, "Add a field");
  await page.keyboard.type("KEY");
  await press(page, "Generate a password for KEY");
  await inspect(page, "editor");
  await save(page);
  await see(page, "Saved as version 1");
  const first = await stored("work/api");
  assert.match(String(first.KEY), /^\w{32}$/);
  await follow(page, "Edit");
  await press(page, ".env");
  await fill(page, { "Fields as .env": `TOKEN=second-${CANARY}\nURL=https://api.example\nREGION=eu` });
  page.once("dialog", (asked) => asked.dismiss());
  await follow(page, "Compare");
  await press(page, "Review and save");
  await field(page.getByRole("dialog"), "Show values").check();
  await see(page, "3 fields differ");
  await inspect(page, "review");
  await submit(page, "Save");
  await follow(page, "Versions");
  await press(page, "Roll back to version 1");
  await submit(page, "Roll back");
  await see(page, "Version 3 has the fields");
  assert.deepEqual(await stored("work/api"), first);
  await put("work/api", { TOKEN: "by another" });
  await see(page, "Version 4");
}

async function tidying(): Promise<void> {
  await put("tidy/old/a", { a: CANARY });
  const page = await visit("/ui/secrets/secret/tidy/old/", cluster.administrator);
  const choose = async (item: string) => {
    await page.locator(".menu button", { hasText: item }).waitFor({ state: "attached" });
    await press(page, "More actions");
    await press(page, item);
  };
  await choose("Move or rename…");
  await submit(page, "Move", { "New path": "secret/tidy/new/" });
  await see(page, "Moved 1 secret");
  await page.getByRole("link", { name: /^a\b/ }).click();
  await choose("Labels…");
  await submit(page, "Save", { "One name=value on each line": "owner=me" });
  await see(page, "owner: me");
  await choose("Copy to…");
  await submit(page, "Copy", { "New path": "secret/tidy/new/b" });
  await see(page, "Copied 1 secret");
  await choose("Delete…");
  await submit(page, "Delete");
  await see(page, "Deleted 1 secret");
  assert.deepEqual([await statusOf("secret/data/tidy/old/a"), await statusOf("secret/data/tidy/new/b")], [404, 404]);
  await api("POST", "sys/mounts/plain", { type: "kv" });
  await api("POST", "plain/a", { a: "1" });
  await api("DELETE", "sys/mounts/plain");
  await follow(page, "Trash");
  await button(page, "Restore plain/").waitFor();
  await inspect(page, "trash");
  for (const path of ["secret/tidy/new/b", "plain/"]) {
    await press(page, `Restore ${path}`);
    await submit(page, "Restore");
    await see(page, `Restored ${path}`);
  }
  assert.deepEqual(await stored("tidy/new/b"), { a: CANARY });
  await turnTo(page, "/ui/secrets/plain/a?tab=edit");
  await fill(page, { "Value of a": CANARY });
  await save(page);
  await see(page, /^Saved$/);
  assert.deepEqual((await api("GET", "plain/a")).data, { a: CANARY });
}

async function sharing(): Promise<void> {
  const page = await visit("/ui/secrets/secret/shop/staging/mail", await logIn("ann"));
  await see(page, "2 fields");
  await press(page, "Share");
  await field(page, "What").selectOption({ label: "smtp_password" });
  await submit(page, "Create link");
  const link = await page.getByRole("dialog").locator("pre").innerText();
  await inspect(page, "share");
  const late = await visit(link);
  await late.waitForURL("**/ui/shared");
  await late.reload();
  await see(late, "a reload does not use it up");
  await late.goto(link);
  await button(late, "Open it").waitFor();
  const receiver = await visit(link);
  await press(receiver, "Open it");
  await press(receiver, "Show smtp_password");
  await see(receiver, `mail-${CANARY}`);
  assert(!(await receiver.content()).includes("smtp_user"));
  await inspect(receiver, "shared");
  await press(late, "Open it");
  await see(late, "somebody else may have");
  await see(await visit(link), "This link was used already");
}

async function comparing(): Promise<void> {
  const page = await visit("/ui/compare?path=secret/shop/staging/", await logIn("ann"));
  await fill(page, { "Folder or secret to add": "secret/shop/production" });
  await press(page, "Add");
  await see(page, "4 secrets: 1 missing somewhere, 2 different");
  assert.match(await page.getByRole("row", { name: "webhook_key" }).innerText(), /present\s+missing/);
  await press(page, "Show the values of database");
  await see(page, "db.staging.example");
  await inspect(page, "compare");
  await press(page, "Copy to secret/shop/production/search");
  await submit(page, "Copy");
  await see(page, "0 missing somewhere");
}

async function rotating(): Promise<void> {
  await put("work/rotated", { password: CANARY });
  const page = await visit("/ui/secrets/secret/work/rotated?tab=rotation", cluster.administrator);
  await press(page, "Set up a rotation");
  // No rotation is due in this journey.
  await submit(page, "Set up", { Webhook: `http://127.0.0.1:${await freePort()}/` });
  await submit(page, "Done");
  await api("POST", "secret/rotation/work/rotated", { confirmed_by_consumers: true });
  await put("work/rotated", { password: `second-${CANARY}` });
  for (const [consumer, version] of Object.entries({ "web-1": 2, "web-2": 1 }))
    await api("POST", "secret/consumers/work/rotated", { consumer, version });
  await see(page.getByRole("row", { name: "web-2" }), "behind");
  await see(page, "every 30 days");
  await inspect(page, "secret-rotation");
}

/** The names come from a stand-in: writing so many secrets would take longer than all journeys. */
async function largeFolder(): Promise<void> {
  const names = Array.from({ length: 100_000 }, (_, at) => `key-${String(at).padStart(6, "0")}`);
  const page = await visit("/ui/trash", cluster.administrator);
  await page.route("**/v1/secret/metadata/large/?*", (route) => {
    const query = new URL(route.request().url()).searchParams;
    const first = names.indexOf(query.get("after") ?? "") + 1;
    return route.fulfill({ json: { data: { keys: names.slice(first, first + Number(query.get("limit"))) } } });
  });
  await turnTo(page, "/ui/secrets/secret/large/");
  await see(page, "100,000 entries");
  await page.keyboard.press("End");
  await see(page, "key-099999");
  assert((await page.getByRole("listitem").count()) < 100);
  await fill(page, { "Filter this folder": "y-05432" });
  await see(page, "10 of 100,000");
  await see(page, "key-054329");
}

export const SECRETS: Journey[] = [
  ["a secret is found by keyboard, and its values are fetched only on request", reading],
  ["a dropped file becomes a secret, which is edited, rolled back and followed live", writing],
  ["secrets are moved, copied, deleted and restored", tidying],
  ["a link shares one field, once", sharing],
  ["staging and production are compared", comparing],
  ["a rotation shows which consumers are behind", rotating],
  ["a folder of 100,000 secrets scrolls and filters", largeFolder],
];
