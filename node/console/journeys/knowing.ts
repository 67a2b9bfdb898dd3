//! A page states only what it knows: no empty result for an error, no answer under another question, no value after its access.

import assert from "node:assert/strict";
import { button, CANARY, field, fill, inspect, type Journey, press, see, visit } from "./browser.ts";
import { api, cluster, put } from "./cluster.ts";
import { member } from "./seed.ts";

async function explorer(): Promise<void> {
  await put("knowing/a", { a: "in a" });
  const page = await visit(`/ui/api?path=${encodeURIComponent("{mount}/data/{path}")}`, cluster.administrator);
  await fill(page, { mount: "secret", path: "knowing/a" });
  await press(page, "Send");
  await see(page, "in a");
  await fill(page, { path: "knowing/none" });
  await page.getByText("The response has the status").waitFor({ state: "hidden" });
  assert(!(await page.content()).includes('in a"'));
  await press(page, "Send");
  await see(page, "There is nothing at secret/data/knowing/none");
  await fill(page, { path: "knowing/other" });
  await page.getByText("There is nothing at").waitFor({ state: "hidden" });
}

async function timedAccess(): Promise<void> {
  await api("POST", "sys/projects/timed", { environments: ["dev", "prod"] });
  await put("timed/prod/app", { a: CANARY });
  const token = await member("timed", "tim", "developer");
  const { id } = (await api("POST", "sys/projects/timed/requests", { environment: "prod", reason: "A look", ttl: "10s" }, token)).data;
  await api("POST", `sys/projects/timed/requests/${id}/approve`, {}, await member("timed", "tia", "maintainer"));
  const page = await visit("/ui/secrets/secret/timed/prod/app", token);
  await press(page, "Show a");
  await see(page, CANARY);
  await see(page, "Your access ends within a minute");
  // Only the page's own clock can tell that the access has ended.
  await page.route("**/v1/**", (route) => route.abort());
  await page.getByText(CANARY).waitFor({ state: "detached", timeout: 12_000 });
  await page.getByText("Your access ends").waitFor({ state: "hidden" });
  await page.unrouteAll();
  await button(page, "Ask for access").waitFor();
}

async function openEditor(): Promise<void> {
  await api("POST", "sys/projects/withheld", { environments: ["dev", "prod"] });
  await put("withheld/prod/app", { a: CANARY, b: "old" });
  const token = await member("withheld", "wim", "developer");
  const approver = await member("withheld", "wia", "maintainer");
  const grant = async (ttl: string) => {
    const { id } = (await api("POST", "sys/projects/withheld/requests", { environment: "prod", reason: "An edit", ttl }, token)).data;
    await api("POST", `sys/projects/withheld/requests/${id}/approve`, {}, approver);
  };
  await grant("15s");
  const page = await visit("/ui/secrets/secret/withheld/prod/app?tab=edit", token);
  await fill(page, { "Value of b": "typed" });
  await page.getByText("Your access to these values has ended").waitFor({ timeout: 30_000 });
  assert.equal(await page.locator("textarea").count(), 0);
  await button(page, "Copy b").waitFor();
  assert.equal(await button(page, "Copy a").count(), 0);
  assert.equal(await page.getByText("The access ends in").count(), 0);
  await inspect(page, "editor-withheld");
  await grant("1h");
  assert.equal(await field(page, "Value of b").inputValue(), "typed");
}

async function warnings(): Promise<void> {
  await put("knowing/warned", { a: "0" });
  const page = await visit("/ui/secrets/secret/knowing/warned?tab=edit", cluster.administrator);
  await fill(page, { "Value of a": "${secret/knowing/a#a}" });
  await press(page, "Review and save");
  await press(page, "Save");
  await see(page.locator(".notices"), /looks like a reference.*tick “Expand references”/);
  assert(!(await page.content()).includes("-references"));
  await inspect(page, "warning");
  await press(page, "Dismiss");
  await page.locator(".notices").waitFor({ state: "detached" });
}

export const KNOWING: Journey[] = [
  ["the explorer shows an answer or an error only under its own request", explorer],
  ["a value leaves an idle tab when its timed access ends", timedAccess],
  ["an open editor withholds stored values when access ends, and keeps the draft", openEditor],
  ["the server's warning stays, with advice for a browser", warnings],
];
