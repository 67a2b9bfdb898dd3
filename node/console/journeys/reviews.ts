//! A confirmation shows the server's dry run, and long values and lists can be read.

import assert from "node:assert/strict";
import { button, CANARY, choose, field, fill, inspect, type Journey, press, save, see, submit, visit } from "./browser.ts";
import { api, cluster, eventually, put, statusOf, stored } from "./cluster.ts";
import { keeper, member } from "./seed.ts";

const FORCE = "Force: do it although it does this harm";
const refer = (name: string, target: string) =>
  api("POST", `secret/data/${name}`, { data: { a: `\${secret/${target}#a}` }, options: { references: true } });

async function shownHarms(): Promise<void> {
  await put("harms/target", { a: "0" });
  await refer("harms/first", "harms/target");
  const page = await visit("/ui/secrets/secret/harms/target", cluster.administrator);
  await press(page, "More actions");
  await press(page, "Delete…");
  await see(page.locator(".harms"), "secret/harms/first");
  await inspect(page, "harms");
  await submit(page, "Delete");
  await see(page, "Resolve the harm first");

  await field(page, FORCE).check();
  await refer("harms/second", "harms/target");
  await submit(page, "Delete");
  await see(page.locator(".harms"), "secret/harms/second");
  assert.equal(await statusOf("secret/data/harms/target"), 200);
  await field(page, FORCE).check();
  await submit(page, "Delete");
  await see(page, "Deleted 1 secret");
  assert.equal(await page.locator(".notices").count(), 0, "an accepted harm is no news");
}

async function triedFirst(): Promise<void> {
  await api("POST", "sys/projects/tried", { environments: ["dev", "prod"] });
  await put("tried/prod/app", { HOST: "db", PASSWORD: CANARY });
  await api("POST", "sys/projects/tried/services/prod/web", {});
  const page = await visit("/ui/secrets/secret/tried/prod/app?tab=edit", cluster.administrator);
  await fill(page, { "Value of PASSWORD": "" });
  await press(page, "Review and save");
  await see(page.locator(".harms"), "PASSWORD");
  await inspect(page, "tried-save");

  await member("tried", "trudy", "developer");
  const members = await visit("/ui/projects/tried/members", cluster.administrator);
  await choose(members, "trudy", "Remove…");
  await button(members.getByRole("dialog"), "Remove").and(members.locator(":enabled")).waitFor();
  await inspect(members, "tried-removal");
  assert.match(JSON.stringify(await api("GET", "sys/projects/tried")), /trudy/);
  assert.equal(await members.getByRole("dialog").locator(".notice").count(), 0);
  await submit(members, "Remove");
  await see(members, "Removed trudy");
  assert.deepEqual(await stored("tried/prod/app"), { HOST: "db", PASSWORD: CANARY });
}

async function referenceAsText(): Promise<void> {
  await put("harms/source", { a: "followed" });
  await refer("harms/as-env", "harms/source");
  const page = await visit("/ui/secrets/secret/harms/as-env?tab=edit", await keeper());
  await press(page, ".env");
  const text = field(page, "Fields as .env");
  await text.fill(`${await text.inputValue()}b=new\n`);
  await save(page);
  await see(page, "Saved as version 2");
  assert.deepEqual(await stored("harms/as-env"), { a: "followed", b: "new" });
}

async function anyTwoVersions(): Promise<void> {
  const lines = Array.from({ length: 80 }, (_, at) => `line ${at}`);
  for (const text of ["first", "second", "third"]) await put("long/value", { text: lines.with(40, text).join("\n") });
  const page = await visit("/ui/secrets/secret/long/value?tab=versions", await keeper());
  await press(page, "Changes in version 3");
  await field(page, "From version").selectOption("1");
  await field(page, "Show values").check();
  await see(page, "38 equal lines");
  assert.deepEqual(await page.locator("del, ins").allInnerTexts(), ["first", "third"]);
  await inspect(page, "versions-compared");
}

async function wholeFolder(): Promise<void> {
  const names = Array.from({ length: 30 }, (_, at) => `gone/key-${at}`);
  await Promise.all(names.map((name) => put(name, { a: name }).then(() => api("DELETE", `secret/metadata/${name}`))));
  await put("gone/key-7", { a: "newer" });
  const page = await visit("/ui/trash", cluster.administrator);
  await fill(page, { Filter: "gone/key-7" });
  await press(page, "Restore secret/gone/key-7");
  await see(page, "secret/gone/key-7 is in use. Choose another path.");
  await submit(page, "Cancel");
  await choose(page, "secret/gone/key-7", "Restore its folder…");
  await see(page, "29 secrets will be restored");
  await see(page, "1 secret stays in the trash");
  await inspect(page, "trash-folder");
  await submit(page, "Restore");
  await see(page, "Restored 29 secrets");
  assert.deepEqual([await stored("gone/key-29"), await stored("gone/key-7")], [{ a: "gone/key-29" }, { a: "newer" }]);
  await api("POST", "sys/trash/purge/secret/gone/key-7", {});
}

async function proposedDeletion(): Promise<void> {
  await api("POST", "sys/projects/ending", { environments: ["dev", "prod"] });
  await put("ending/prod/app", { a: "0" });
  const page = await visit("/ui/secrets/secret/ending/prod/app", await member("ending", "end", "developer"));
  await press(page, "More actions");
  await press(page, "Delete…");
  await submit(page, "Propose", { Reason: "Unused" });
  await page.waitForURL("**/ui/requests/*");
  assert.equal(await statusOf("secret/data/ending/prod/app"), 200);

  const approver = await visit(page.url(), await member("ending", "enm", "maintainer"));
  await button(approver, /^Approve/).click();
  await eventually(async () => assert.equal(await statusOf("secret/data/ending/prod/app"), 404));
}

export const REVIEWS: Journey[] = [
  ["a deletion is forced only for the harms that were shown", shownHarms],
  ["a confirmation tries its write first, and the trial changes nothing", triedFirst],
  ["a reference outlasts an edit as .env", referenceAsText],
  ["any two versions are compared, line by line", anyTwoVersions],
  ["a deleted folder is restored at once", wholeFolder],
  ["a developer proposes the deletion of a secret in production", proposedDeletion],
];
