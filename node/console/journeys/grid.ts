//! Whole columns and rows of the grid, and the previews that stay out of it.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { parseEnv } from "node:util";
import type { Page } from "playwright-core";
import { button, CANARY, choose, field, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, put, stored } from "./cluster.ts";
import { cell, closed } from "./keys.ts";
import { member } from "./seed.ts";

const change = (environment: string, set: object) =>
  api("POST", "sys/projects/atlas/changes", { environment, changes: [{ set, references: true }] });

/** Returns a list that grows by the path and query of each request that the page sends from now on. */
function requestsOf(page: Page): string[] {
  const paths: string[] = [];
  page.on("request", (request) => paths.push(request.url().slice(new URL(request.url()).origin.length)));
  return paths;
}

async function downloaded(page: Page): Promise<[name: string, text: string]> {
  const [file] = await Promise.all([page.waitForEvent("download"), submit(page, "Download")]);
  return [file.suggestedFilename(), readFileSync(await file.path(), "utf8")];
}

async function previews(page: Page): Promise<void> {
  const requests = requestsOf(page);
  await page.reload();
  await see(page.getByRole("columnheader", { name: "prod" }), "3 keys, 1 missing");
  assert.equal(await page.getByRole("columnheader").count(), 4);
  assert(!requests.some((path) => /[/=]pr-/.test(path)), "the main grid loads no preview");
  assert.equal(await page.getByText(/TRIAL|in no environment/).count(), 0);

  await follow(page, "Previews");
  await follow(page, "pr-1");
  await see(cell(page, "TRIAL", "staging"), "not used");
  await press(page, "Edit all keys in pr-1");
  await submit(page, "Review", { "Value of TRIAL": "changed" });
  await submit(page, "Save");
  await closed(page);
  await press(page, "Add keys");
  await submit(page, "Review", { "Name of field 1": "EXTRA", "Value of EXTRA": "1" });
  await submit(page, "Save");
  // The first edit's message may still be shown, so only the end of the dialog proves this one.
  await closed(page);
  await see(page, "1 key saved in pr-1");
  assert.deepEqual(await stored("atlas/pr-1/app"), { ...(await stored("atlas/staging/app")), TRIAL: "changed", EXTRA: "1" });
  await inspect(page, "grid-preview");
  await follow(page.getByRole("main"), "Secrets");
}

async function marking(page: Page): Promise<void> {
  await choose(page, "DEBUG", "Only in some environments…");
  await inspect(page, "only-some");
  await submit(page, "Save");
  await see(cell(page, "DEBUG", "prod"), "not used");
  assert.equal(await page.locator("table").getByText("missing").count(), 0);

  // The mark outlasts new names, and keeps the key out of promotions.
  await api("POST", "sys/projects/atlas/rename", { environment: "dev", to: "local" });
  await api("POST", "sys/projects/atlas/changes", { environment: "local", changes: [{ action: "rename", key: "DEBUG", to: "TRACE" }] });
  await page.reload();
  await see(page.getByRole("rowheader", { name: "TRACE" }), "only in local");
  await api("POST", "sys/projects/atlas/rename", { environment: "local", to: "dev" });
  await page.reload();
  await press(page, "Promote to staging");
  await field(page, "PW").waitFor();
  assert.equal(await field(page, "TRACE").count(), 0);
  await submit(page, "Cancel");
}

async function column(page: Page): Promise<void> {
  await put("atlas/dev/worker", { QUEUE: "it's #1\nnext", PW: "other" });
  await button(page, "More for QUEUE of worker").waitFor();
  const requests = requestsOf(page);
  await choose(page, "the environment dev", "Show all values");
  await see(cell(page, "URL", "dev"), `pg://dev-${CANARY}`);
  await see(page, "it's #1");
  assert.equal(requests.filter((path) => /\/data\/|resolve=values/.test(path)).length, 1, "one request reads the column");
  await inspect(page, "grid-column");
  await change("dev", { PW: "new" });
  await page.getByText(`pg://dev-${CANARY}`).waitFor({ state: "hidden" });
  await choose(page, "the environment dev", "Hide all values");
  await page.getByText("it's #1").waitFor({ state: "hidden" });

  await choose(page, "the environment dev", "Download…");
  await submit(page, "Download");
  await see(page.getByRole("alert"), "the key PW in two secrets");
  await inspect(page, "download");
  await field(page, "dev/app").uncheck();
  const [name, text] = await downloaded(page);
  assert.deepEqual([name, { ...parseEnv(text) }], ["atlas.dev.env", await stored("atlas/dev/worker")]);

  await choose(page, "the environment prod", "Download…");
  await field(page, "Format").selectOption("JSON");
  assert.deepEqual(JSON.parse((await downloaded(page))[1]), await stored("atlas/prod/app"));
}

async function editingAndRemoving(page: Page): Promise<void> {
  await press(page, "Edit all keys in staging");
  await inspect(page, "edit-all");
  await press(page, ".env");
  await field(page, "Fields as .env").fill("OLD=1\nPW=typed\nURL='pg://${#PW}'\nNEW=2");
  await change("staging", { MEANWHILE: "3" });
  await submit(page, "Review");
  await see(page, "2 keys differ");
  await submit(page, "Save");
  await closed(page);
  assert.deepEqual(await stored("atlas/staging/app"), { OLD: "1", PW: "typed", URL: "pg://typed", NEW: "2", MEANWHILE: "3" });

  await choose(page, "NEW", "History…");
  await see(page.getByRole("dialog"), /^by ada$/);
  await submit(page, "Close");

  await choose(page, "OLD", "Remove…");
  await submit(page, "Review");
  await inspect(page, "remove-key");
  await submit(page, "Save");
  await closed(page);
  for (const name of ["dev", "staging", "prod", "pr-1"]) assert(!("OLD" in (await stored(`atlas/${name}/app`))), name);
}

async function wholeColumns(): Promise<void> {
  await api("POST", "sys/projects/atlas", {});
  for (const name of ["dev", "staging", "prod"]) await change(name, { PW: `${name}-${CANARY}`, URL: "pg://${#PW}", OLD: "1" });
  await change("dev", { DEBUG: "on" });
  for (const name of ["pr-1", "pr-2"]) await api("POST", "sys/previews", { project: "atlas", name, from: "staging" });
  await change("pr-1", { TRIAL: "on" });
  const page = await visit("/ui/projects/atlas", await member("atlas", "ada", "maintainer"));
  for (const step of [previews, marking, column, editingAndRemoving]) await step(page);

  const viewer = await visit("/ui/projects/atlas", await member("atlas", "vic", "viewer"));
  await button(viewer, "More for the environment dev").waitFor();
  assert.equal(await button(viewer, /^(More for the environment|Edit all keys in) prod$/).count(), 0);
}

async function invitationToTeam(): Promise<void> {
  await api("POST", "sys/teams/mapping", {});
  const page = await visit("/ui/teams/mapping", cluster.administrator);
  await press(page, "Invite people");
  await submit(page, "Invite", { "User names": "noor" });
  await submit(page, "Show the link for noor");
  const link = await page.getByRole("dialog").locator("pre").innerText();
  await submit(page, "Done");
  await press(page, "Add people");
  await submit(page, "Add", { "User names": "noor" });
  await see(page.getByRole("alert"), "is invited, and has no account yet");
  await submit(page, "Cancel");
  await turnTo(page, "/ui/projects");
  await see(page, "team mapping");
  await see(await visit(link), "invites you as a member of the team mapping");
}

export const GRID: Journey[] = [
  ["grid: previews stay apart, a key belongs to one environment, and a column is shown, downloaded and edited", wholeColumns],
  ["grid: an administrator invites somebody into a team", invitationToTeam],
];
