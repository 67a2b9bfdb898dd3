//! Secrets at the edges: odd names and labels, changes behind the user's back, and policies that grant only a part.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { button, clipboard, field, fill, follow, type Journey, press, save, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, eventually, put, statusOf, stored, tokenWith } from "./cluster.ts";
import { keeper } from "./seed.ts";

async function choose(page: Page, item: string): Promise<void> {
  await press(page, "More actions");
  await press(page, item);
}

async function oddNames(): Promise<void> {
  const labels = { "cost center": "a b", "a=b": "c " };
  await Promise.all([put("edge/db", { is: "plain" }), put("edge/db ", { is: "spaced" })]);
  await api("POST", "secret/metadata/edge/db ", { custom_metadata: labels });
  const page = await visit("/ui/secrets/secret/edge/db%20", cluster.administrator);
  await choose(page, "Labels…");
  const lines = field(page, "One name=value on each line");
  await lines.fill(`${await lines.inputValue()}o=team #1`);
  await submit(page, "Save");
  await see(page, "Saved the labels");
  assert.deepEqual((await api("GET", "secret/metadata/edge/db ")).data.custom_metadata, { ...labels, o: "team #1" });
  await choose(page, "Move or rename…");
  await submit(page, "Move", { "New path": "secret/edge/into/" });
  await see(page, "Moved 1 secret");
  assert.deepEqual([await stored("edge/db"), await stored("edge/into/db ")], [{ is: "plain" }, { is: "spaced" }]);
  await api("DELETE", "secret/metadata/edge/db");
  await follow(page, "Trash");
  await press(page, "Restore secret/edge/db");
  await submit(page, "Restore", { To: "secret/edge/into/" });
  await see(page, "Restored secret/edge/into/db");
  assert.deepEqual(await stored("edge/into/db"), { is: "plain" });
  await api("POST", "secret/metadata/edge/bare", { max_versions: 3 });
  await turnTo(page, "/ui/secrets/secret/edge/bare");
  await see(page, "This secret has no version yet");
}

async function vanishing(): Promise<void> {
  const page = await visit("/ui/secrets/secret/", await keeper());
  const edit = async (name: string) => {
    await put(`edge/${name}`, { [name]: "0", kept: "0" });
    await turnTo(page, `/ui/secrets/secret/edge/${name}?tab=edit`);
    await fill(page, { [`Value of ${name}`]: "mine" });
  };
  for (const [endpoint, version] of Object.entries({ metadata: 1, data: 2 })) {
    await edit(endpoint);
    await api("DELETE", `secret/${endpoint}/edge/${endpoint}`);
    await save(page);
    await see(page, "was moved or deleted meanwhile");
    await submit(page, "Save all fields here");
    await see(page, `Saved as version ${version}`);
    assert.deepEqual(await stored(`edge/${endpoint}`), { [endpoint]: "mine", kept: "0" });
  }
  await edit("anew");
  await api("DELETE", "secret/metadata/edge/anew");
  await put("edge/anew", { anew: "0", kept: "theirs" });
  await save(page);
  await eventually(async () => assert.deepEqual(await stored("edge/anew"), { anew: "mine", kept: "theirs" }));
  await page.getByRole("dialog").waitFor({ state: "hidden" });
  await turnTo(page, "/ui/secrets/secret/edge/anew?version=1");
  await follow(page, "Edit");
  await see(page, "You are editing the newest version, 2");
}

async function writeOnly(): Promise<void> {
  await api("POST", "sys/mounts/flat", { type: "kv" });
  await Promise.all([api("POST", "flat/listed/db", { a: "old" }), put("blind/db", { a: "old" })]);
  await api("POST", "secret/metadata/blind/db", { cas_required: true });
  const rules = { "flat/listed/*": "create update list", "flat/app-*": "create update", "secret/data/blind/*": "create update" };
  const page = await visit("/ui/secrets/flat/listed/none", await tokenWith("write-only", rules));
  const draft = { "Name of field 1": "a", "Value of a": "new" };
  page.on("dialog", (asked) => asked.accept());
  await press(page, "Create it");
  assert.equal(await field(page, "Name").inputValue(), "none");
  await fill(page, { Name: "db", ...draft });
  await press(page, "Review and save");
  await see(page, "flat/listed/db exists already");
  await turnTo(page, "/ui/secrets/flat/");
  await follow(page, "New secret");
  await fill(page, { Name: "app-1", ...draft });
  await press(page, "Review and save");
  await see(page, "If a secret is there, this replaces all its fields");
  await turnTo(page, "/ui/secrets/secret/blind/");
  await follow(page, "New secret");
  await fill(page, { Name: "db", ...draft });
  await save(page);
  await see(page, "secret/blind/db exists already");
  await turnTo(page, "/ui/secrets/secret/blind/db?tab=edit");
  await see(page, "You may write this secret, but not read it");
  await fill(page, draft);
  await save(page);
  await see(page, "Ask for read on secret/metadata/blind/db");
  assert.deepEqual([(await api("GET", "flat/listed/db")).data, await stored("blind/db")], [{ a: "old" }, { a: "old" }]);
}

async function dataOnly(): Promise<void> {
  const rules = { "secret/data/bare/*": "read delete" };
  await put("bare/db", { a: "first" });
  const page = await visit("/ui/secrets/secret/bare/db", await tokenWith("data-only", rules, { no_default_policy: true }));
  await press(page, "Show all");
  await see(page, "first");
  await put("bare/db", { a: "second" });
  await press(page, "Copy a");
  await see(page, "second");
  await eventually(async () => assert.equal(await clipboard(page), "second"));
  await turnTo(page, "/ui/secrets/secret/bare/none");
  await press(page, "List the fields");
  await see(page, "There is no secret at this path");
  const other = await visit("/ui/secrets/secret/bare/db", await tokenWith("data-only", rules));
  await choose(other, "Delete…");
  await submit(other, "Delete");
  await see(other, "Deleted the newest version");
  assert.deepEqual([await statusOf("secret/data/bare/db"), await statusOf("secret/metadata/bare/db")], [404, 200]);
}

async function changingSides(): Promise<void> {
  await Promise.all(["one/db", "two/db", "one/gone", "two/gone"].map((name) => put(`sides/${name}`, { a: `in ${name}` })));
  await api("DELETE", "secret/data/sides/two/gone");
  const page = await visit("/ui/compare?path=secret/sides/one/&path=secret/sides/two/", await keeper());
  await page.getByRole("link", { name: "deleted: secret/sides/two/gone" }).waitFor();
  await press(page, "Show the values of db");
  await see(page, "in two/db");
  await put("sides/two/db", { a: "newer" });
  await press(page, "Show the values of db");
  await see(page, "newer");
  assert.equal(await button(page, "Copy to secret/sides/two/gone").count(), 0);
}

export const EDGES: Journey[] = [
  ["spaces in names and signs in labels are kept, and a secret moves into a folder", oddNames],
  ["an edit outlasts the deletion of its secret", vanishing],
  ["a user who may only write replaces nothing unawares", writeOnly],
  ["rights on data/ alone are enough to show, copy and delete", dataOnly],
  ["a comparison tells of deleted secrets, and hides values that have changed", changingSides],
];
