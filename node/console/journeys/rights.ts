//! Rights and buttons fit each other, also where each environment is a single secret.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { fill, follow, type Journey, press, save, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, put, statusOf, stored, tokenWith } from "./cluster.ts";

async function granting(): Promise<void> {
  await Promise.all(["cart/dev", "cart/prod", "feed/dev/app"].map((name) => put(`apps/${name}`, { a: name })));
  const page = await visit("/ui/access/policies/all-dev", cluster.administrator);
  await press(page, "Grant secrets");
  await page.getByLabel("They may").selectOption("write");
  await submit(page, "Add the rules", { "Secret or folder": "secret/apps/+/dev" });
  await see(page, "reach 2 secrets");
  await press(page, "Save");
  await see(page, "Saved the policy");
  await turnTo(page, "/ui/api?path=sys/seal");
  await page.route("**/v1/sys/seal", (route) => route.abort());
  await press(page, "Send");
  await submit(page, "Cancel");

  const token = (await api("POST", "auth/token/create", { policies: ["all-dev"] })).auth.client_token;
  const statuses = ["cart/dev", "feed/dev/app", "cart/prod"].map((name) => statusOf(`secret/data/apps/${name}`, token));
  assert.deepEqual(await Promise.all(statuses), [200, 200, 403]);
  await api("DELETE", "secret/data/apps/cart/dev", undefined, token);
  const holder = await visit("/ui/secrets/secret/", token);
  for (const name of ["apps/", "cart/", "dev"]) await follow(holder, name);
  await press(holder, "Undelete");
  const [file] = await Promise.all([holder.waitForEvent("download"), press(holder, "Download a")]);
  assert.deepEqual([file.suggestedFilename(), readFileSync(await file.path(), "utf8")], ["a", "cart/dev"]);
  await holder.keyboard.press("/");
  await holder.keyboard.type("dev feed");
  await see(holder, "secret/apps/feed/dev/app");
}

async function patching(): Promise<void> {
  await Promise.all([put("pair/dev", { shared: "1", lacking: "2" }), put("pair/prod", { shared: "1", old: "3", tree: { a: 1, b: 2 } })]);
  const token = await tokenWith("patch-only", { "secret/data/pair/*": "read patch" });
  const page = await visit("/ui/compare?path=secret/pair/dev&path=secret/pair/prod", token);
  assert.match(await page.getByRole("row", { name: /^shared/ }).innerText(), /present\s+same/);
  await follow(page, "Add lacking to secret/pair/prod");
  await fill(page, { "Value of lacking": "4", "Value of tree": '{"a": 1}' });
  await press(page, "Remove old");
  await save(page);
  await see(page, /^Edit$/);
  assert.deepEqual(await stored("pair/prod"), { shared: "1", lacking: "4", tree: { a: 1 } });
}

export const RIGHTS: Journey[] = [
  ["granted rules let their holder find, undelete and download a secret", granting],
  ["two secrets are compared, and the right to patch fills a gap", patching],
];
