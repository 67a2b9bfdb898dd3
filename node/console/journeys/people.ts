//! An invited person's account, and an operator's users, groups and roles.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { field, fill, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, request, statusOf } from "./cluster.ts";
import { passcode } from "./passcode.ts";
import { logIn, PASSWORD } from "./seed.ts";

async function reveal(page: Page, name: string): Promise<string> {
  await press(page, `Show ${name}`);
  return page
    .locator(".copyable", { has: page.getByLabel(`Hide ${name}`) })
    .locator("pre")
    .innerText();
}

/** Ends logged in, and returns the secret of the second factor. */
export async function accept(page: Page, link: string, password: string, verb = "Join"): Promise<string> {
  await page.goto(new URL(link, page.url()).href);
  const secret = await reveal(page, "key");
  await fill(page, { Password: password, "Password again": password, Passcode: passcode(secret) });
  await press(page, verb);
  await see(page, /^Welcome, /);
  return secret;
}

async function invited(): Promise<void> {
  await api("POST", "sys/projects/atlas", {});
  const made = await api<{ invitations: [{ link: string }] }>("POST", "sys/invitations", { names: "ida", projects: "atlas" });
  const [{ link }] = made.data.invitations;
  const page = await visit(link);
  await see(page, "a developer of atlas");
  assert(!page.url().includes("#"));
  await inspect(page, "invitation");
  await fill(page, { Password: PASSWORD, "Password again": PASSWORD, Passcode: "1" });
  await press(page, "Join");
  await see(page, "The passcode is wrong");
  const old = await accept(page, link, PASSWORD);

  await turnTo(page, "/ui/account");
  await see(page, "Your logins need a passcode");
  await inspect(page, "account");
  const password = `${PASSWORD}-2`;
  await press(page, "Change password");
  await submit(page, "Change", { "Current password": PASSWORD, "New password": password, "New password again": password });
  await press(page, "Move to a new device");
  const secret = await reveal(page, "key");
  await inspect(page, "new-device");
  await submit(page, "Save", { "Current password": password, "Passcode of the old device": passcode(old, 1), Passcode: passcode(secret) });
  await press(page, "Log out");

  await page.evaluate(() => localStorage.clear());
  await page.goto(new URL(link, page.url()).href);
  await see(page, "already used");
  await follow(page, "Go to the login");
  // If another journey has listed OIDC, the login opens on that.
  await press(page, "Password");
  await fill(page, { Username: "ida", Password: password });
  await press(page, "Log in");
  await fill(page, { Code: passcode(secret, 1) });
  await press(page, "Verify");
  await see(page, "atlas");
  await api("DELETE", "sys/projects/atlas");
}

async function lostPhone(): Promise<void> {
  await api("POST", "sys/projects/kiln", {});
  await api("POST", "auth/userpass/users/rex", { password: PASSWORD });
  await api("POST", "sys/projects/kiln/members/rex", { role: "maintainer" });
  const old = await logIn("rex");
  await api("POST", "secret/data/kiln/dev/app", { data: { KEY: "of rex" } }, old);
  await api("POST", "sys/projects/kiln/services/dev/oven", {}, old);
  const page = await visit("/ui/access/of/rex", cluster.administrator);
  await press(page, "Reset login");
  await submit(page, "Reset");
  await see(page, "stays valid");
  await inspect(page, "reset-link");
  const link = new URL(await reveal(page, "the link for rex"));
  await submit(page, "Done");
  assert.equal(await statusOf("auth/token/lookup-self", old), 403);

  const own = await visit(link.pathname + link.hash);
  await see(own, "has reset your login");
  await inspect(own, "reset");
  await accept(own, link.href, `${PASSWORD}-2`, "Save");
  await see(own, "kiln");

  await press(page, "Offboard rex");
  await see(page.getByRole("dialog").getByRole("row", { name: "secret/kiln/dev/app" }), "has written it");
  await see(page.getByRole("dialog"), "the service oven of kiln/dev");
  await inspect(page, "offboard-maintainer");
  await api("POST", "identity/offboard/rex", { revoke_created: true });
  await api("DELETE", "secret/metadata/kiln/dev/app");
  await api("DELETE", "sys/projects/kiln");
}

async function directory(): Promise<void> {
  const page = await visit("/ui/access", cluster.administrator);
  const mail = "secret/data/shop/staging/mail";
  await press(page, "New user");
  await submit(page, "Create", { Username: "uma@example.com", Password: PASSWORD, Policies: "supp" });
  await see(page, "the part before the @");
  await submit(page, "Create", { Username: "uma" });
  await see(page, 'Policy "supp" does not exist');
  await inspect(page, "new-user");
  await press(page, "Add support");
  assert.equal(await field(page, "Policies").inputValue(), "support, ");
  await submit(page, "Create");
  await follow(page, "uma");
  await see(page, "The user uma");
  await press(page, "Change uma");
  await press(page, "Policies…");
  await submit(page, "Save", { Policies: "" });
  await see(page, "Saved the policies");

  await turnTo(page, "/ui/access/groups");
  await press(page, "New group");
  await submit(page, "Create", { Name: "desk", Policies: "support", Members: "uma" });
  await press(page, "Change desk");
  await press(page, "Members…");
  await see(page.getByRole("dialog"), "uma");
  await inspect(page, "group-members");
  const token = await logIn("uma");
  assert.equal(await statusOf(mail, token), 200);
  await submit(page, "Remove");
  await see(page, "No members yet");
  assert.equal(await statusOf(mail, token), 403);
  await submit(page, "Close");

  await turnTo(page, "/ui/access/roles");
  await press(page, "New role");
  await submit(page, "Create", { Name: "mailer", Policies: "support" });
  const ids = { secret_id: await reveal(page, "secret ID"), role_id: await page.getByRole("dialog").locator("pre").first().innerText() };
  assert.equal((await request("POST", "auth/approle/login", ids, "")).status, 200);
  await submit(page, "Done");

  await turnTo(page, "/ui/access/tokens");
  await press(page, "New token");
  await field(page, "When your session ends").selectOption("create-orphan");
  await submit(page, "Create", { Name: "cron", Policies: "default" });
  assert((await api("GET", "auth/token/lookup-self", undefined, await reveal(page, "token"))).data.orphan);
}

export const PEOPLE: Journey[] = [
  ["an invited person joins, and changes their password and device", invited],
  ["a reset link lets a person in again, and offboarding names what they wrote and granted", lostPhone],
  ["users, groups and roles are made and changed by their names", directory],
];
