//! An everyday job without a pointer.

import assert from "node:assert/strict";
import type { Locator } from "playwright-core";
import { button, CANARY, clipboard, field, type Journey, see, visit } from "./browser.ts";
import { eventually, put, stored } from "./cluster.ts";
import { PASSWORD } from "./seed.ts";

const TABS_MAX = 60;

/** Presses Tab until `target` has the focus, and then `key`. */
async function tabTo(target: Locator, key?: string): Promise<void> {
  const { keyboard } = target.page();
  await target.and(target.page().locator(":enabled, a")).waitFor();
  for (let tabs = 0; !(await target.evaluate((element) => element === document.activeElement)); tabs++) {
    assert(tabs < TABS_MAX, `Tab does not reach ${target}`);
    await keyboard.press("Tab");
  }
  if (key) await keyboard.press(key);
}

async function replacingAKey(): Promise<void> {
  await put("keyboard/billing", { api_key: "old" });
  const page = await visit("/ui/");
  const { keyboard } = page;
  const link = (name: string) => page.getByRole("main").getByRole("link", { name, exact: true });
  await tabTo(button(page, "Password"), "Enter");
  for (const [label, text] of Object.entries({ Username: "kim", Password: PASSWORD })) {
    await tabTo(field(page, label));
    await keyboard.type(text);
  }
  await keyboard.press("Enter");
  await button(page, "Log out").waitFor();

  await keyboard.press("Control+k");
  await keyboard.type("keyboard/bill");
  await keyboard.press("Enter");
  await tabTo(link("Edit"), "Enter");
  await tabTo(field(page, "Value of api_key"), "Control+a");
  await keyboard.type(`new-${CANARY}`);
  await tabTo(button(page, "Review and save"), "Enter");
  await tabTo(button(page, "Save"), "Enter");
  await see(page, "Saved as version 2");
  await tabTo(button(page, "Copy api_key"), "Enter");
  await eventually(async () => assert.equal(await clipboard(page), `new-${CANARY}`));

  await tabTo(link("Versions"), "Enter");
  await tabTo(button(page, "Roll back to version 1"), "Enter");
  await tabTo(button(page, "Roll back"), "Enter");
  await see(page, "Version 3 has the fields");
  assert.deepEqual(await stored("keyboard/billing"), { api_key: "old" });
  await tabTo(button(page, "Log out"), "Enter");
  await field(page, "Username").waitFor();
}

export const KEYBOARD: Journey[] = [["a value is found, replaced, copied and rolled back by the keyboard alone", replacingAKey]];
