//! A member makes a token for a coding agent, and takes it back.

import assert from "node:assert/strict";
import { CANARY, clipboard, field, follow, inspect, type Journey, press, see, submit, visit } from "./browser.ts";
import { api, put, statusOf } from "./cluster.ts";
import { closed } from "./keys.ts";
import { member } from "./seed.ts";

async function narrowToken(): Promise<void> {
  await api("POST", "sys/projects/workbench", {});
  for (const environment of ["dev", "staging"]) await put(`workbench/${environment}/app`, { PW: CANARY });
  const page = await visit("/ui/projects/workbench", await member("workbench", "wendy", "developer"));
  await follow(page, "Tokens");
  await see(page, "You have no narrow token here");
  assert.equal(await page.getByRole("link", { name: "Syncs" }).count(), 0);

  await press(page, "New token");
  await field(page, "Environment").selectOption("prod");
  await see(page, "Your role does not read the values of production");
  assert.equal(await field(page, "Access").locator("option").count(), 1);
  await field(page, "Environment").selectOption("dev");
  await field(page, "Access").selectOption("read");
  await field(page, "Name").fill("claude");
  await inspect(page, "narrow-token-new");
  await submit(page, "Create");
  await press(page, "Copy the token");
  const token = await clipboard(page);
  await inspect(page, "narrow-token-made");
  await press(page, "Done");
  assert.equal(await statusOf("secret/data/workbench/dev/app", token), 200);
  assert.equal(await statusOf("secret/data/workbench/staging/app", token), 403);

  await see(page.getByRole("row", { name: "token-claude" }), "Values, and the use of guarded keys");
  await inspect(page, "narrow-tokens");
  await press(page, "Revoke token-claude");
  await submit(page, "Revoke");
  await closed(page);
  await see(page, "You have no narrow token here");
  assert.equal(await statusOf("secret/data/workbench/dev/app", token), 403);
}

export const NARROW_TOKENS: Journey[] = [["a developer makes, lists and revokes a narrow token", narrowToken]];
