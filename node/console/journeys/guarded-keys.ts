//! Guarded and rotated keys in the grid. No request is relayed, so no host is ever called.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import type { Page } from "playwright-core";
import { CANARY, choose, field, fill, follow, inspect, type Journey, press, see, submit, visit } from "./browser.ts";
import { api, eventually, stored } from "./cluster.ts";
import { cell, closed } from "./keys.ts";
import { member } from "./seed.ts";

const change = (project: string, edit: object) => api("POST", `sys/projects/${project}/changes`, { environment: "dev", changes: [edit] });

async function saved(page: Page): Promise<void> {
  await submit(page, "Save");
  await closed(page);
}

async function withPreset(page: Page): Promise<void> {
  await press(page, "Add a guarded key");
  await fill(page.getByRole("dialog"), { Name: "OPENAI_API_KEY", Value: `sk-first-${CANARY}` });
  await inspect(page, "guard-new");

  // The server must know each preset that the console offers.
  const providers = await field(page, "Provider").locator("option").allTextContents();
  for (const provider of [...providers.slice(0, -1), "openai"]) {
    await field(page, "Provider").selectOption(provider);
    await submit(page, "Review");
    await see(page, "Guarded: sent only to");
    await press(page, "Keep editing");
  }
  await submit(page, "Review");
  await see(page.getByRole("dialog"), "api.openai.com");
  await inspect(page, "guard-review");
  await saved(page);

  const guarded = cell(page, "OPENAI_API_KEY", "dev");
  for (const text of ["guarded", "only for api.openai.com", "no use recorded"]) await see(guarded, text);
  await press(page, "Show the placeholder of OPENAI_API_KEY in dev");
  await see(guarded, /conclave-[0-9a-f]{32}/);
  await press(page, "Hide the placeholder of OPENAI_API_KEY in dev");
  assert(!JSON.stringify(await stored("sentry/dev/app")).includes("sk-first"));
}

async function withHosts(page: Page): Promise<void> {
  await press(page, "Add a guarded key");
  await submit(page, "Review", { Name: "MAPS_KEY", Value: `maps-${CANARY}`, Hosts: "a.example, b.example:8443", Headers: "X-Api-Key" });
  await saved(page);
  await see(cell(page, "MAPS_KEY", "dev"), "only for a.example, b.example:8443");
  const placeholder = (await stored("sentry/dev/app")).MAPS_KEY;

  // Fewer hosts need no value, and more do.
  await press(page, "Edit MAPS_KEY in dev");
  await inspect(page, "guard-edit");
  await submit(page, "Review", { Hosts: "a.example" });
  await saved(page);
  await see(cell(page, "MAPS_KEY", "dev"), /^only for a.example$/);
  await press(page, "Edit MAPS_KEY in dev");
  await submit(page, "Review", { Hosts: "a.example, c.example" });
  await see(page.getByRole("dialog"), /value again/);
  await press(page, "Keep editing");
  await submit(page, "Review", { "New value": `maps-second-${CANARY}` });
  await saved(page);
  await see(cell(page, "MAPS_KEY", "dev"), "only for a.example, c.example");
  assert.equal((await stored("sentry/dev/app")).MAPS_KEY, placeholder);
}

async function guardedKeys(): Promise<void> {
  await api("POST", "sys/projects/sentry", {});
  await change("sentry", { set: { PORT: "8080", MAIL_KEY: `mail-${CANARY}` } });
  const page = await visit("/ui/projects/sentry", await member("sentry", "gus", "developer"));
  await withPreset(page);
  await withHosts(page);

  // A value that members have read is no secret any more.
  await press(page, "Edit MAIL_KEY in dev");
  await press(page, "Guard…");
  await submit(page, "Review", { Value: `mail-${CANARY}`, Hosts: "mail.example" });
  await see(page, "Force: do it although it does this harm");
  await press(page, "Keep editing");
  await submit(page, "Review", { Value: `mail-second-${CANARY}` });
  await saved(page);

  await choose(page, "the environment dev", "Download…");
  const [file] = await Promise.all([page.waitForEvent("download"), submit(page, "Download")]);
  assert.equal(
    readFileSync(await file.path(), "utf8")
      .replaceAll(/['"]/g, "")
      .trim(),
    "PORT=8080",
  );
  await see(page, "are left out: MAIL_KEY, MAPS_KEY, OPENAI_API_KEY");

  // Nodes store the time of a use minutes later, so the answer is given one here.
  await page.route("**/v1/sys/environment?resolve=keys*", async (route) => {
    const json = await (await route.fetch()).json();
    for (const guard of json.data.secrets[0]?.guarded ?? []) guard.last_used_time = new Date(Date.now() - 7_200_000).toISOString();
    await route.fulfill({ json });
  });
  await page.reload();
  await see(cell(page, "OPENAI_API_KEY", "dev"), "last used 2 hours ago");
  await inspect(page, "guard-grid");
}

async function rotatedAndLeaked(): Promise<void> {
  await api("POST", "sys/projects/carousel", {});
  await change("carousel", { set: { SESSION_KEY: `session-${CANARY}`, STRIPE_KEY: `stripe-first-${CANARY}` } });
  await change("carousel", { action: "rotate", key: "SESSION_KEY", rotation: { rotator: "random", rotation_period: "720h" } });
  await eventually(async () => assert.notEqual((await stored("carousel/dev/app")).SESSION_KEY, `session-${CANARY}`));
  const page = await visit("/ui/projects/carousel", await member("carousel", "rosa", "maintainer"));
  await see(cell(page, "SESSION_KEY", "dev"), "rotates every 30 days");

  await api("POST", "sys/projects/carousel/leaks", { environment: "dev", key: "STRIPE_KEY" });
  await page.reload();
  await see(cell(page, "STRIPE_KEY", "dev"), "leaked: replace it");
  await inspect(page, "rotation-grid");
  await press(page, "Edit STRIPE_KEY in dev");
  await submit(page, "Review", { "Value of STRIPE_KEY": `stripe-second-${CANARY}` });
  await saved(page);
  await page.getByText("leaked: replace it").waitFor({ state: "hidden" });

  await follow(page, "Activity");
  await see(page.getByRole("row", { name: "leaked" }), "key STRIPE_KEY");
}

export const GUARDED_KEYS: Journey[] = [
  ["a developer guards keys, and narrows and widens their hosts", guardedKeys],
  ["the grid shows rotated and leaked keys", rotatedAndLeaked],
];
