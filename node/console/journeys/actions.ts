//! An action on people, previews and settings does what its dialog says, and no more.

import assert from "node:assert/strict";
import { choose, field, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, put, statusOf } from "./cluster.ts";
import { addUser, logIn, member } from "./seed.ts";

async function members(): Promise<void> {
  await api("POST", "sys/projects/wharf", {});
  await member("wharf", "wim", "maintainer");
  const page = await visit("/ui/projects/wharf/members", await member("wharf", "wanda", "maintainer"));
  await press(page, "Add a member");
  await submit(page, "Add", { "User name": "wim" });
  await see(page, "wim has the role maintainer");
  await choose(page, "wim", "Change role…");
  await field(page, "Role").selectOption("viewer");
  await see(page.getByRole("dialog"), "Viewer: reads all but production");
  await inspect(page, "change-role");
  await submit(page, "Save");
  await see(page, "wim has the role viewer");

  await press(page, "Invite people");
  await submit(page, "Invite", { "User names": "Ann Smith" });
  await see(page, '"Ann Smith" cannot be a username');
  await submit(page, "Cancel");

  const { role_id, secret_id } = (await api("POST", "sys/projects/wharf/services/prod/crane", {})).data;
  const crane = (await api("POST", "auth/approle/login", { role_id, secret_id }, "")).auth.client_token;
  await api("POST", "sys/restarts", { replica: "a", change: "c", step: "failed" }, crane);
  await page.reload();
  await see(page, "The restart of crane in prod is halted");
  await inspect(page, "halted-restart");
}

async function previews(): Promise<void> {
  await api("POST", "sys/projects/jetty", {});
  await put("jetty/staging/app", { HOST: "staging" });
  await api("POST", "sys/previews", { project: "jetty", name: "pr-1", from: "staging" });
  await api("POST", "sys/projects/jetty/changes", { environment: "pr-1", changes: [{ secret: "app", set: { HOST: "preview" } }] });
  const [developer, maintainer] = [await member("jetty", "jo", "developer"), await member("jetty", "jan", "maintainer")];
  await api("POST", "sys/projects/jetty/rename", { to: "mole" });

  const page = await visit("/ui/projects/mole/previews", developer);
  await choose(page, "pr-1", "Extend…");
  await field(page, "Expires in").selectOption("1 day");
  await see(page, "keeps that expiry");
  await inspect(page, "extend-preview");
  await submit(page, "Extend");
  await see(page.getByRole("table"), "in 7 days");
  await follow(page, "pr-1");
  await see(page, /overrid/);

  const settings = await visit("/ui/projects/mole/settings", maintainer);
  await choose(settings, "staging", "Mark as production…");
  await see(settings, "This removes the preview mole/pr-1");
  await inspect(settings, "mark-production");
  await submit(settings, "Mark as production");
  await see(settings, "Nothing was changed");
  assert.equal(await statusOf("secret/data/mole/pr-1/app"), 200);
  await settings.getByRole("dialog").getByRole("checkbox").check();
  await submit(settings, "Mark as production");
  await see(settings.getByRole("row", { name: "staging" }), "maintainers; others on request");
}

async function policies(): Promise<void> {
  await addUser("rita", "support");
  const token = await logIn("rita");
  const page = await visit("/ui/access/of/rita", cluster.administrator);
  await press(page, "Change rita");
  await press(page, "Policies…");
  await submit(page, "Save", { Policies: "root" });
  await see(page, "every login fails");
  await submit(page, "Save", { Policies: "" });
  await see(page, "May read 0 secrets");
  assert.equal(await statusOf("secret/data/shop/staging/mail", token), 403);

  await turnTo(page, "/ui/access/groups");
  await press(page, "Change totp");
  await press(page, "Policies…");
  await submit(page, "Save", { Policies: "support" });
  await see(page, "Nobody can then set up a second factor");
  await inspect(page, "group-totp");
  await submit(page, "Cancel");

  await api("POST", "sys/teams/rowers", {});
  await api("POST", "sys/invitations", { names: "rosa", teams: "rowers" });
  await turnTo(page, "/ui/teams/rowers");
  await see(page.getByRole("row", { name: "rosa" }), "team rowers");
  await inspect(page, "team-invitations");
}

async function offboarding(): Promise<void> {
  await addUser("otto", "shop");
  const token = await logIn("otto");
  const page = await visit("/ui/access/of/otto", cluster.administrator);
  await press(page, "Offboard otto");
  const row = (path: string) => page.getByRole("dialog").getByRole("row", { name: path });
  await see(row("shop/staging/mail"), "could read");
  await api("GET", "secret/data/shop/staging/mail", undefined, token);
  await api("POST", "secret/data/shop/last-minute", { data: { a: "1" } }, token);
  await submit(page, "Offboard");
  await see(page, "otto is offboarded");
  await see(row("shop/staging/mail"), "has read");
  await see(row("shop/last-minute"), "has written it");
  await see(row("shop/staging/payments"), "could read");
  await inspect(page, "offboarded");
  await submit(page, "Done");
  await api("DELETE", "secret/metadata/shop/last-minute");
}

export const ACTIONS: Journey[] = [
  ["adding a member demotes nobody, a name with a space invites nobody, and a halted restart is shown", members],
  ["a preview is not shortened by an extension, and does not go with its parent unasked", previews],
  ["a policy that would break logins is refused, and a team shows its invitations", policies],
  ["the last list of an offboarding has what was read and written meanwhile", offboarding],
];
