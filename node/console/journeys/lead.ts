//! A lead sets up eight people and ten services in three environments, from a node that is not initialised.
//!
//! The page counts the steps, so none can be left out: each click, each filled field and each choice of files is one.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Page } from "playwright-core";
import { CANARY, clipboard, field, fill, follow, inspect, type Journey, press, see, submit, visit } from "./browser.ts";
import { api, cluster, eventually, folder, serveFrom, startNode, statusOf } from "./cluster.ts";
import { passcode } from "./passcode.ts";
import { chooseFiles } from "./projects.ts";
import { PASSWORD } from "./seed.ts";

type Tally = { tally: { steps: number; texts: string[] } };

const STEPS_MAX = 149;
const PROJECTS = "billing cart catalog mail orders payments reports search shipping web".split(" ");
const ENVIRONMENTS = ["dev", "staging", "prod"];
const TEAM = { maintainer: ["max"], developer: ["ann", "ben", "cai", "dee", "eli", "fay"] };
/** What a lead had to learn without projects. */
const OTHER_CONCEPTS = /\b(polic(y|ies)|capabilit(y|ies)|entit(y|ies)|alias|accessor|mount|engine|store|orphan|login method)\b/i;

function startTally(): void {
  const tally = { steps: 0, texts: [] as string[] };
  const count = ({ type, target }: Event) => {
    if (type === "input" && target instanceof HTMLInputElement && target.type === "checkbox") return;
    tally.steps++;
    for (const view of document.querySelectorAll<HTMLElement>(".shell:not([hidden]) :is(#view, dialog)")) {
      // Lines to paste are for programs.
      tally.texts.push([...view.querySelectorAll("pre")].reduce((text, lines) => text.replace(lines.innerText, ""), view.innerText));
    }
  };
  for (const type of ["pointerdown", "input", "keydown"]) addEventListener(type, count, true);
  Object.assign(window, { tally });
}

async function downloaded(page: Page, name: string): Promise<string> {
  const [file] = await Promise.all([page.waitForEvent("download"), press(page, name)]);
  return readFileSync(await file.path(), "utf8");
}

async function openCluster(page: Page): Promise<void> {
  await press(page, "Initialise");
  const keys: { keys_base64: string[]; root_token: string } = JSON.parse(await downloaded(page, "Download"));
  await page.getByRole("checkbox").check();
  await press(page, "Continue");
  for (const [given, key] of keys.keys_base64.slice(0, 3).entries()) {
    await see(page, `${given} of 3 given`);
    await fill(page, { "Key share": key });
    await press(page, "Submit share");
  }
  await fill(page, { Token: keys.root_token });
  await press(page, "Log in");
}

async function firstSteps(page: Page): Promise<void> {
  await see(page, "0 of 6 done");
  await press(page, "Create my account");
  await submit(page, "Continue", { "User name": "lea" });
  await press(page, "Show key");
  await fill(page, { Password: PASSWORD, "Password again": PASSWORD, Passcode: passcode(await page.locator(".entry pre").innerText()) });
  await press(page, "Join");
  await see(page, "1 of 6 done");
  await inspect(page, "first-steps");
  await press(page, "Turn it on");
  await submit(page, "Turn on");
  await press(page, "Schedule");
  await submit(page, "Create", { Folder: join(folder, "team-backups") });
  await press(page, "Create projects");
  await submit(page, "Create", { Names: PROJECTS.join(", ") });
  await see(page, "4 of 6 done");
}

/** Returns the links, in the order of `TEAM`. */
async function inviteTeam(page: Page): Promise<string[]> {
  const links: string[] = [];
  for (const [role, names] of Object.entries(TEAM)) {
    await press(page, "Invite people");
    await field(page, "All 10").check();
    if (role !== "developer") await field(page, "Role").selectOption(role);
    await submit(page, "Invite", { "User names": names.join(", ") });
    for (const name of names) {
      await press(page, `Copy the link for ${name}`);
      await eventually(async () => assert((await clipboard(page)).startsWith(cluster.origin) && !links.includes(await clipboard(page))));
      links.push(await clipboard(page));
    }
    if (role === "developer") await inspect(page, "invitation-links");
    await submit(page, "Done");
  }
  return links;
}

/** Returns the lines to paste. */
async function setUp(page: Page, project: string): Promise<string> {
  await follow(page, project);
  await see(page, "No secrets yet");
  const files = ENVIRONMENTS.map((name) => [`.env.${name}`, `API_KEY=${project}-${name}-${CANARY}\nDATABASE_URL=pg://${name}\n`]);
  await chooseFiles(page, Object.fromEntries(files));
  await submit(page, "Save");
  await press(page, "Add a service");
  await submit(page, "Add");
  const lines = await downloaded(page, "Download all");
  if (project === "web") await inspect(page, "service-lines");
  await submit(page, "Done");
  return lines;
}

async function checkServices(project: string, lines: string): Promise<void> {
  for (const name of ENVIRONMENTS) {
    const own = lines.slice(lines.indexOf(`# ${project}/${name}:`));
    const [, secret_id, role_id] = /printf %s (\S+)[^]*?CONCLAVE_ROLE_ID=(\S+)/.exec(own) ?? [];
    const token = (await api("POST", "auth/approle/login", { role_id, secret_id }, "")).auth.client_token;
    const { data } = await api<{ data: { API_KEY: string } }>("GET", `secret/data/${project}/${name}/app`, undefined, token);
    assert.equal(data.data.API_KEY, `${project}-${name}-${CANARY}`);
    if (name === "dev") assert.equal(await statusOf(`secret/data/${project}/prod/app`, token), 403);
  }
}

async function lead(): Promise<void> {
  const page = await visit("/ui/");
  await page.evaluate(startTally);
  await openCluster(page);
  await firstSteps(page);
  const links = await inviteTeam(page);
  const lines = new Map<string, string>();
  for (const project of PROJECTS) lines.set(project, await setUp(page, project));
  const { steps, texts } = await page.evaluate(() => (window as unknown as Tally).tally);
  console.log(`  the lead took ${steps} steps`);
  assert(steps > 5 * PROJECTS.length && steps <= STEPS_MAX, `${steps} steps`);
  for (const text of texts) assert.doesNotMatch(text, OTHER_CONCEPTS);

  await follow(page, "Projects");
  await see(page, "Invitations");
  await inspect(page, "projects");
  assert.equal(await page.getByText("First steps").count(), 0);
  await press(page, "Log out");
  for (const [project, text] of lines) await checkServices(project, text);
  const lookUp = async (link: string) => {
    const { name, role, projects } = (await api("POST", "sys/invitation/lookup", { code: new URL(link).hash.slice(1) }, "")).data;
    return [name, role, projects];
  };
  assert.deepEqual(
    await Promise.all(links.map(lookUp)),
    Object.entries(TEAM).flatMap(([role, names]) => names.map((name) => [name, role, PROJECTS])),
  );
}

async function onNewNode(): Promise<void> {
  const shared = { ...cluster };
  await serveFrom({ id: "team", pid: 0, api_addr: await startNode("team") });
  await lead().finally(() => Object.assign(cluster, shared));
}

export const LEAD: Journey[] = [["a lead sets up projects for eight people and ten services in under 150 steps", onNewNode]];
