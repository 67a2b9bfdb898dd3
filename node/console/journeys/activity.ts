//! The activity of a project, and the rollback of a key from it.

import assert from "node:assert/strict";
import { button, CANARY, field, follow, inspect, type Journey, press, see, submit, visit } from "./browser.ts";
import { api, put, stored } from "./cluster.ts";
import { member } from "./seed.ts";

const set = (token: string, environment: string, change: object) =>
  api("POST", "sys/projects/ledgers/changes", { environment, changes: [change] }, token);

async function whatHasChanged(): Promise<void> {
  await api("POST", "sys/projects/ledgers", {});
  for (let count = 0; count < 45; count++) await put(`ledgers/staging/old-${count}`, { KEY: CANARY });
  const [maintainer, developer] = [await member("ledgers", "kit", "maintainer"), await member("ledgers", "kai", "developer")];
  await set(maintainer, "prod", { set: { STRIPE_KEY: `live-${CANARY}` } });
  await api("POST", "sys/projects/ledgers/services/prod/web", {}, maintainer);
  await set(developer, "dev", { set: { TIMEOUT: `30-${CANARY}`, DEBUG: CANARY } });
  await set(developer, "dev", { set: { TIMEOUT: `3-${CANARY}`, "<b>RETRIES": CANARY }, remove: ["DEBUG"] });
  await set(maintainer, "prod", { set: { STRIPE_KEY: `new-${CANARY}` } });

  const page = await visit("/ui/projects/ledgers", developer);
  await follow(page, "Activity");
  await see(page.locator("tbody tr").first(), "kit");
  await see(page.locator("tbody tr").first(), "STRIPE_KEY");
  await see(page, "member kai as developer");
  await see(page, "service web");
  await see(page, "<b>RETRIES");
  assert.ok(!(await page.content()).includes(CANARY));
  await inspect(page, "activity");

  await press(page, "Next");
  await see(page, "project ledgers");
  await field(page, "Environment").selectOption("dev");
  await press(page, "Roll back TIMEOUT in dev to version 1");
  await button(page.getByRole("dialog"), "Save").waitFor();
  await inspect(page, "activity-rollback");
  await submit(page, "Save");
  await button(page, "Roll back TIMEOUT in dev to version 2").waitFor();
  assert.deepEqual(await stored("ledgers/dev/app"), { TIMEOUT: `30-${CANARY}`, "<b>RETRIES": CANARY });
  assert.equal(await page.getByText("STRIPE_KEY").count(), 0);
}

export const ACTIVITY: Journey[] = [["a developer sees the activity of a project, and rolls back one key from it", whatHasChanged]];
