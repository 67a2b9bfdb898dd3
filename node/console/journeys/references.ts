//! References between secrets: the console shows them expanded, and writes them back as they were.

import assert from "node:assert/strict";
import { CANARY, field, fill, follow, inspect, type Journey, press, save, see, submit, turnTo, visit } from "./browser.ts";
import { put, stored } from "./cluster.ts";
import { keeper } from "./seed.ts";

async function referring(): Promise<void> {
  await Promise.all([put("common/smtp", { password: `first-${CANARY}` }), put("mailer", { host: "a" })]);
  const page = await visit("/ui/secrets/secret/mailer?tab=edit", await keeper());
  await press(page, "Add a reference");
  await submit(page, "Add", { Secret: "secret/common/smtp", "Its field": "password" });
  await save(page);
  await press(page, "Show password");
  await see(page, `first-${CANARY}`);
  await field(page, "Show references as they are written").check();
  await see(page, "${secret/common/smtp#password}");
  await inspect(page, "references");

  const follows = async (host: string) => {
    await page.getByRole("dialog").waitFor({ state: "hidden" });
    await put("common/smtp", { password: host + CANARY });
    assert.deepEqual(await stored("mailer"), { host, password: host + CANARY });
  };
  await follow(page, "Edit");
  await fill(page, { "Value of host": "b" });
  await save(page);
  await follows("b");
  await follow(page, "Versions");
  await press(page, "Roll back to version 2");
  await submit(page, "Roll back");
  await follows("a");

  await turnTo(page, "/ui/secrets/secret/common/smtp");
  await see(page, "secret/mailer");
  for (const action of ["Move or rename…", "Delete…"]) {
    await press(page, "More actions");
    await press(page, action);
    await see(page.getByRole("dialog"), /cannot be read.*secret\/mailer/);
    await submit(page, "Cancel");
  }
}

export const REFERENCES: Journey[] = [["a reference outlasts an edit and a rollback, and its target warns before it goes", referring]];
