//! Only its author discards a draft, and nobody else sees it.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import {
  answerQuestions,
  CANARY,
  field,
  fill,
  follow,
  inspect,
  type Journey,
  press,
  save,
  see,
  submit,
  visit,
  visitAsOther,
} from "./browser.ts";
import { api, cluster, eventually, put, statusOf, stored } from "./cluster.ts";
import { loseAnswers, stallWrites } from "./faults.ts";
import { keeper, logIn, member, PASSWORD } from "./seed.ts";

async function logInAs(page: Page, name: string): Promise<void> {
  await page.bringToFront();
  await press(page, "Password");
  await fill(page, { Username: name, Password: PASSWORD });
  await press(page, "Log in");
}

async function loggedOutElsewhere(): Promise<void> {
  await put("shop/draft", { a: "0" });
  const page = await visit("/ui/secrets/secret/shop/draft?tab=edit");
  const logOutInAnotherTab = async () => {
    await press(await visit("/ui/account"), "Log out");
    await page.bringToFront();
    await see(page, "Your session has ended");
  };
  await logInAs(page, "ann");
  await fill(page, { "Value of a": `mine-${CANARY}` });
  await logOutInAnotherTab();
  await logInAs(page, "ann");
  await save(page);
  await see(page, "Saved as version 2");
  assert.deepEqual(await stored("shop/draft"), { a: `mine-${CANARY}` });

  await press(page, "More actions");
  await press(page, "Copy to…");
  await fill(page, { "New path": "secret/shop/only-for-ann" });
  await logOutInAnotherTab();
  await logInAs(page, "kim");
  await see(page, "1 field");
  assert.equal(await page.locator("dialog").count(), 0);
}

async function escaping(): Promise<void> {
  await put("drafts/escape", { a: CANARY });
  const page = await visit("/ui/secrets/secret/drafts/escape", await keeper());
  const openLabels = async () => {
    await press(page, "More actions");
    await press(page, "Labels…");
  };
  await openLabels();
  await fill(page, { "One name=value on each line": "owner=kim" });
  let asked = answerQuestions(page, false, false, false, true);
  for (let presses = 0; presses < 3; presses++) await page.keyboard.press("Escape");
  assert.equal(asked.length, 3);
  assert(await field(page, "One name=value on each line").isVisible());
  await page.keyboard.press("Escape");
  await openLabels();
  await submit(page, "Cancel");

  await press(page, "Share");
  await submit(page, "Create link");
  await see(page, "Anybody who has the link");
  asked = answerQuestions(page, false);
  await page.keyboard.press("Escape");
  assert.match(asked.join(), /not shown again/);
  await submit(page, "Done");
}

async function removedFromProject(): Promise<void> {
  await api("POST", "sys/projects/solo", { environments: ["dev"] });
  await put("solo/dev/app", { a: "0" });
  const page = await visit("/ui/secrets/secret/solo/dev/app?tab=edit", await member("solo", "sol", "developer"));
  await fill(page, { "Value of a": `mine-${CANARY}` });
  let streams = 0;
  page.on("response", (response) => (streams += Number(response.url().includes("/events/subscribe/") && response.status() === 403)));
  const refreshed = page.waitForResponse("**/v1/sys/projects", { timeout: 45_000 });
  await api("DELETE", "sys/projects/solo/members/sol");
  await refreshed;
  // A stream that was refused would be tried again with each check of the node's health.
  for (let checks = 0; checks < 3; checks++) await page.waitForResponse("**/v1/sys/seal-status");
  assert(streams <= 1, `${streams} streams were refused`);
  assert.equal(await field(page, "Value of a").inputValue(), `mine-${CANARY}`);

  answerQuestions(page, true);
  await follow(page, "Cancel");
  await see(page, "There is no such page for you");
}

async function twoKeys(): Promise<void> {
  await put("shop/pair", { first: "0", second: "0" });
  const one = await visit("/ui/secrets/secret/shop/pair?tab=edit", await logIn("ann"));
  const other = await visitAsOther("/ui/secrets/secret/shop/pair?tab=edit", await keeper());
  await fill(one, { "Value of first": "ann" });
  await fill(other, { "Value of second": '{"k":1,"k":2}' });
  await press(other, "Text: change the type of second");
  await press(other, "Review and save");
  await see(other, /The value of second is not valid JSON.*“k” twice/);
  await fill(other, { "Value of second": '{"k":2}' });
  await press(other, "Review and save");
  await save(one);
  await see(one, "Saved as version 2");
  await submit(other, "Save");
  await see(other, "Saved as version 3");
  assert.deepEqual(await stored("shop/pair"), { first: "ann", second: { k: 2 } });
}

async function pressedAgain(): Promise<void> {
  await api("POST", "sys/projects/again", { environments: ["dev", "prod"] });
  await put("again/prod/app", { a: "0" });
  const page = await visit("/ui/secrets/secret/again/prod/app?tab=edit", await member("again", "aga", "developer"));
  const { keys, mend } = await loseAnswers(page, "sys/projects/again/changes");
  await fill(page, { "Value of a": CANARY });
  await press(page, "Review and propose");
  await submit(page, "Propose", { Reason: "A new key" });
  await see(page, "may or may not have been made");
  await inspect(page, "lost-answer");
  mend();
  await submit(page, "Propose");
  await page.waitForURL("**/ui/requests/*");
  assert.equal(new Set(keys).size, 1);
  assert.equal((await api<{ requests: object[] }>("GET", "sys/projects/again/requests")).data.requests.length, 1);
}

async function cancelledDeletion(): Promise<void> {
  await Promise.all(["a", "b"].map((name) => put(`drafts/stalled/${name}`, { a: "0" })));
  const page = await visit("/ui/secrets/secret/drafts/stalled/", cluster.administrator);
  const { sent, release } = await stallWrites(page, "secret/metadata/drafts/stalled/*");
  await page.locator(".menu button", { hasText: "Delete folder…" }).waitFor({ state: "attached" });
  await press(page, "More actions");
  await press(page, "Delete folder…");
  await submit(page, "Delete");
  await sent;
  const asked = answerQuestions(page, false, true);
  for (let presses = 0; presses < 2; presses++) await submit(page, "Cancel");
  assert.match(asked.join(), /cannot be called back.*cannot be called back/);
  release();
  await see(page, "was carried out. If the action has further steps, they were not sent");
  await eventually(async () => assert.equal(await statusOf("secret/data/drafts/stalled/a"), 404));
  assert.equal(await statusOf("secret/data/drafts/stalled/b"), 200);
}

export const DRAFTS: Journey[] = [
  ["a draft outlasts a logout in another tab, and the next person does not see it", loggedOutElsewhere],
  ["Escape discards neither typed text nor a link that is shown once", escaping],
  ["a draft outlasts its author's only role, and no refused stream is tried again", removedFromProject],
  ["a colleague's change of another field is no conflict, and a name twice in JSON is refused", twoKeys],
  ["a proposal that is sent again after a lost answer is filed once", pressedAgain],
  ["Cancel during a stalled deletion says what was sent, and sends no more", cancelledDeletion],
];
