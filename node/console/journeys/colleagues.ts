//! Several people change the keys of one project at the same time, each in their own browser.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import {
  button,
  CANARY,
  choose,
  field,
  follow,
  inspect,
  type Journey,
  press,
  see,
  submit,
  turnTo,
  visit,
  visitAsOther,
} from "./browser.ts";
import { api, put, stored } from "./cluster.ts";
import { loseAnswers } from "./faults.ts";
import { cell, closed } from "./keys.ts";
import { chooseFiles } from "./projects.ts";
import { member } from "./seed.ts";

const ENVIRONMENTS = ["dev", "staging", "prod"];
const GO_AHEAD = "Go ahead with the change that is shown here";

const change = (project: string, environment: string, edit: object, token?: string) =>
  api("POST", `sys/projects/${project}/changes`, { environment, changes: [edit] }, token);

/** Creates a project with the same keys everywhere, and returns the pages of its maintainer and its developer. */
async function team(project: string, keys: object): Promise<[Page, Page]> {
  await api("POST", `sys/projects/${project}`, {});
  for (const name of ENVIRONMENTS) await change(project, name, { set: keys, references: true });
  const path = `/ui/projects/${project}`;
  const developer = await visitAsOther(path, await member(project, `${project}-dev`, "developer"));
  return [await visit(path, await member(project, `${project}-lead`, "maintainer")), developer];
}

async function sameKey(): Promise<void> {
  const [lead, developer] = await team("florist", { PORT: 1 });
  await change("florist", "dev", { set: { NEW: "dev", OTHER: "dev" } });
  for (const page of [lead, developer]) await press(page, "missing: set NEW in staging");
  await submit(lead, "Review", { "Value of NEW": `lead-${CANARY}` });
  await submit(developer, "Review", { "Value of NEW": `developer-${CANARY}` });
  await see(developer, "1 key differs");

  await change("florist", "staging", { set: { PORT: 2 } });
  await submit(lead, "Save");
  await closed(lead);
  await submit(developer, "Save");
  await see(developer.getByRole("listitem"), "florist-lead has changed NEW in staging/app");
  await inspect(developer, "key-conflict");
  await submit(developer, "Save");
  await see(developer, "Nothing was saved");
  assert.equal((await stored("florist/staging/app")).NEW, `lead-${CANARY}`);
  await field(developer, GO_AHEAD).check();
  await submit(developer, "Save");
  await closed(developer);
  assert.deepEqual(await stored("florist/staging/app"), { PORT: 2, NEW: `developer-${CANARY}` });

  await press(lead, "Add keys");
  await press(developer, "missing: set OTHER in staging");
  await change("florist", "staging", { set: { OTHER: "first" } });
  await change("florist", "dev", { set: { LATE: "first" } });
  await submit(developer, "Take from dev");
  await submit(lead, "Review", { "Name of field 1": "LATE", "Value of LATE": "second" });
  for (const page of [lead, developer]) await see(page, "Somebody else has changed this key meanwhile");
}

async function serversRules(): Promise<void> {
  const [lead] = await team("stall", { PW: CANARY, URL: "pg://${#PW}", OLD: "1" });
  await press(lead, "Add keys");
  await submit(lead, "Review", { "Name of field 1": "COPY", "Value of COPY": "${#PW}" });
  await see(lead, "is stored as it is, and not expanded");
  await field(lead, "Expand references for readers").check();
  await see(lead, "is expanded for readers");
  await submit(lead, "Save");
  await closed(lead);
  assert.equal((await stored("stall/dev/app")).COPY, CANARY);

  await chooseFiles(lead, { ".env.dev": 'DOTENV_PUBLIC_KEY="02ab"\nPW="encrypted:BDx"', "prod.json": '{"A": 1, "A": 2}' });
  await see(lead, "it is encrypted by dotenvx");
  await see(lead, "A has two different values");
  await inspect(lead, "import-refused");
  await submit(lead, "Close");

  await put("stall/dev/mail", { SMTP: "old" });
  await button(lead, "More for SMTP of mail").waitFor();
  await chooseFiles(lead, { ".env": "HOST=h\nSMTP=smtp://${HOST}" });
  await submit(lead, "Save");
  await closed(lead);
  assert.deepEqual(await stored("stall/dev/mail"), { SMTP: "smtp://h" });

  await change("stall", "prod", { set: { USES: "${#OLD}" }, references: true });
  await choose(lead, "OLD", "Remove…");
  await submit(lead, "Review");
  await see(lead, "This cannot be saved in any environment");
  assert(await button(lead, "Save").isDisabled());
  await inspect(lead, "remove-refused");
  await submit(lead, "Close");

  await api("POST", "secret/metadata/stall/staging/app", { custom_metadata: { "note.PW": "From the bank" } });
  await press(lead, "Edit PW in staging");
  await submit(lead, "Review", { "Name of field 1": "OLD" });
  await see(lead.getByRole("alert"), "already");
  await submit(lead, "Keep editing");
  await submit(lead, "Review", { "Name of field 1": "PASSWORD" });
  await submit(lead, "Save");
  await see(lead.getByRole("rowheader", { name: "PASSWORD" }), "From the bank");
  await see(cell(lead, "URL", "staging"), "#PASSWORD");
}

async function history(): Promise<void> {
  const [lead] = await team("booth", { PW: "1", URL: "pg://${#PW}" });
  await change("booth", "dev", { set: { PW: "2" } });
  await choose(lead, "PW", "Rename…");
  await submit(lead, "Review", { "New name": "PASSWORD" });
  await submit(lead, "Save");
  await closed(lead);
  await change("booth", "dev", { set: { PASSWORD: "3" } });
  await choose(lead, "PASSWORD", "History…");
  await see(lead, "PW → PASSWORD");
  await press(lead, "Show version 2");
  await see(lead.getByRole("dialog").locator("pre"), "2");
  await inspect(lead, "key-history-renamed");
  await submit(lead, "Close");

  await chooseFiles(lead, { ".env.staging": Array.from({ length: 40 }, (_, at) => `KEY_${at}=${at}`).join("\n") });
  await submit(lead, "Save");
  await closed(lead);
  await api("POST", "sys/projects/tent", {});
  await api("POST", "sys/projects/tent/shared/dev", { path: "secret/booth/dev/app#URL" });

  const viewer = await visitAsOther("/ui/projects/booth/activity", await member("booth", "booth-viewer", "viewer"));
  await see(viewer, "share secret/booth/dev/app#URL with tent/dev");
  await see(viewer, "40 keys added");
  assert.equal(await viewer.getByText("KEY_7").count(), 0);
  assert.equal(await viewer.getByText("PW → PASSWORD").count(), 1);
  await inspect(viewer, "activity-folded");

  await follow(lead, "Activity");
  await press(lead, "Roll back PW in dev to version 1");
  await see(lead, "This discards 2 changes");
  await field(lead, "Show values").check();
  await see(lead.locator("ins"), "1");
  await inspect(lead, "rollback-discards");
  await submit(lead, "Save");
  await closed(lead);
  assert.deepEqual(await stored("booth/dev/app"), { PASSWORD: "1", URL: "pg://1" });
  await press(lead, "Roll back the rename of PW to PASSWORD");
  await submit(lead, "Save");
  await closed(lead);
  for (const name of ["dev", "prod"]) assert.deepEqual(await stored(`booth/${name}/app`), { PW: "1", URL: "pg://1" });
}

async function proposals(): Promise<void> {
  const lines = Array.from({ length: 80 }, (_, at) => `line ${at}`);
  const [lead, developer] = await team("wagon", { PORT: 5432, TEXT: lines.join("\n"), UNUSED: "1" });
  const approve = async (shown: () => Promise<void>) => {
    await see(developer, "What will be written");
    await turnTo(lead, developer.url());
    await press(lead, "Show values");
    await shown();
    await press(lead, "Approve and write");
    await see(lead, "What was written");
    await turnTo(developer, "/ui/projects/wagon");
  };

  const { keys } = await loseAnswers(developer, "sys/projects/wagon/changes", 1);
  await press(developer, "Edit PORT in prod");
  await submit(developer, "Review", { "Value of PORT": "5433" });
  await submit(developer, "Ask for approval", { Reason: "The database moves" });
  await approve(() => see(lead.locator("ins"), "5433"));
  assert.equal((await stored("wagon/prod/app")).PORT, 5433);
  assert.equal(keys.length, 2);
  assert.equal((await api<{ requests: [] }>("GET", "sys/projects/wagon/requests")).data.requests.length, 1);

  await press(developer, "Edit TEXT in prod");
  await submit(developer, "Review", { "Value of TEXT": lines.with(40, "changed").join("\n") });
  await submit(developer, "Ask for approval", { Reason: "One line" });
  await approve(async () => {
    await see(lead.locator("ins"), "changed");
    assert.deepEqual([await lead.locator("ins").count(), await lead.locator("del").count()], [1, 1]);
    await inspect(lead, "request-lines");
  });

  await choose(developer, "UNUSED", "Remove…");
  await submit(developer, "Review");
  await submit(developer, "Save and ask for approval", { Reason: "Nobody reads it" });
  await see(developer, "What will be written");
  const deletion = { environment: "prod", changes: [{ action: "delete" }], propose: true, reason: "Not needed" };
  await api("POST", "sys/projects/wagon/changes", deletion, await member("wagon", "wagon-other", "developer"));
  await turnTo(lead, "/ui/projects/wagon/requests");
  await see(lead, "Deletion of app");
  await see(lead, "Removal of keys from app");
  await inspect(lead, "requests-kinds");
}

export const SAME_KEY: Journey[] = [
  ["colleagues: a change of the same key names the person, and one of another key is no conflict", sameKey],
];
export const COLLEAGUES: Journey[] = [
  ["colleagues: references, files, removals and renames follow the server's rules", serversRules],
  ["colleagues: a rename is one event, and a rollback says what it discards", history],
  ["colleagues: a proposal is filed once, keeps its type, and is listed as what it does", proposals],
];
