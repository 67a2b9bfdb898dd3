//! Chromium, and what every journey is watched for: errors in the page, requests to others, and secrets where none belong.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import type axe from "axe-core";
import { type Browser, type BrowserContext, chromium, type Locator, type Page } from "playwright-core";
import { cluster } from "./cluster.ts";
import { options } from "./options.ts";

export type Journey = [name: string, run: () => Promise<void>];

/** Every value that a journey stores has this in it. */
export const CANARY = "s3cr3t";
const WIDE = { width: 1280, height: 800 };
const NARROW = { width: 375, height: 740 };

const AXE = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

let browser: Browser;
const contexts: BrowserContext[] = [];
/** Tabs are used again, since opening one takes longer than most journeys. These are in use. */
const used: Page[] = [];
const faults: string[] = [];

const hasToken = (text: string) => /\bs\.\w{20}/.test(text);

export async function startBrowser(): Promise<void> {
  const executablePath = execFileSync("sh", ["-c", "command -v chromium"], { encoding: "utf8" }).trim();
  // No name resolves, so the browser itself reaches nothing but loopback.
  const args = ["--disable-gpu", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"];
  browser = await chromium.launch({ executablePath, args, timeout: 10 * options.patienceMs });
  contexts.push(await newProfile());
}

/** A browser profile, which shares no login and no storage with the others. */
async function newProfile(): Promise<BrowserContext> {
  const permissions = ["clipboard-read", "clipboard-write"];
  // The certificate of the journeys' own nginx is self-signed.
  const context = await browser.newContext({ viewport: WIDE, reducedMotion: "reduce", permissions, ignoreHTTPSErrors: true });
  context.setDefaultTimeout(options.patienceMs);
  context.on("weberror", (failure) => faults.push(`error in the page: ${failure.error().stack}`));
  context.on("console", (message) => /Content Security|Trusted/.test(message.text()) && faults.push(message.text()));
  context.on("request", (request) => {
    const url = request.url().replace(/#.*/, "");
    if (!/^https?:\/\/127\.0\.0\.1:/.test(url)) faults.push(`a request to another host: ${url}`);
    if (url.includes(CANARY) || hasToken(url)) faults.push(`a secret in an address: ${url}`);
  });
  return context;
}

export const stopBrowser = (): Promise<void> => browser.close();

/** One more tab for this journey. With a `token`, it has logged in before. */
export const visit = (path: string, token = "", origin = cluster.origin): Promise<Page> => openTab(0, path, token, origin);
/** Like `visit`, in the browser of another person. */
export const visitAsOther = (path: string, token = "", origin = cluster.origin): Promise<Page> => openTab(1, path, token, origin);

async function openTab(profile: number, path: string, token: string, origin: string): Promise<Page> {
  const context = (contexts[profile] ??= await newProfile());
  const page = context.pages().find((one) => !used.includes(one)) ?? (await context.newPage());
  used.push(page);
  await page.bringToFront();
  if (token) {
    if (!page.url().startsWith(origin)) await page.goto(`${origin}/v1/sys/seal-status`);
    await page.evaluate((value) => sessionStorage.setItem("token", value), token);
  }
  await page.goto(new URL(path, origin).href);
  return page;
}

async function release(page: Page): Promise<void> {
  const [lasting = "", ofTab = ""] = await page.evaluate(() => {
    const kept = [
      JSON.stringify([localStorage, document.cookie, document.title, location.href, history.state]),
      JSON.stringify(sessionStorage),
    ];
    for (const storage of [localStorage, sessionStorage]) storage.clear();
    return kept;
  });
  if ((lasting + ofTab).includes(CANARY) || hasToken(lasting)) faults.push(`a secret is kept: ${lasting} ${ofTab}`);
  page.removeAllListeners("request").removeAllListeners("response").removeAllListeners("dialog");
  await page.unrouteAll();
  await page.goto("about:blank");
}

/** Empties all tabs, and fails for what they have done wrong. */
export async function endJourney(hasFailed: boolean): Promise<void> {
  for (const page of used.splice(0)) {
    if (hasFailed) console.log(`  ${page.url()} shows: ${(await page.locator("body").innerText()).replace(/\s*\n\s*/g, " | ")}`);
    await release(page);
  }
  assert(faults.length === 0, faults.splice(0).join("\n"));
}

type Scope = Page | Locator;
export const button = (scope: Scope, name: string | RegExp): Locator => scope.getByRole("button", { name, exact: true });
/** A button ignores clicks until its last work has ended, which may be after the result shows. */
export const press = (scope: Scope, name: string | RegExp): Promise<void> =>
  button(scope, name)
    .and(("page" in scope ? scope.page() : scope).locator(":not([aria-busy=true])"))
    .click();
export const follow = (scope: Scope, name: string | RegExp): Promise<void> =>
  scope.getByRole("link", { name, exact: true }).first().click();
export const field = (scope: Scope, label: string): Locator => scope.getByLabel(label, { exact: true });
export const see = (scope: Scope, text: string | RegExp): Promise<void> =>
  scope.getByText(text).filter({ visible: true }).first().waitFor();
export const clipboard = (page: Page): Promise<string> => page.evaluate(() => navigator.clipboard.readText());

export async function fill(scope: Scope, values: Record<string, string>): Promise<void> {
  for (const [label, value] of Object.entries(values)) await field(scope, label).fill(value);
}

/** Fills in the open dialog, and sends it. */
export async function submit(page: Page, verb: string, values: Record<string, string> = {}): Promise<void> {
  await fill(page.getByRole("dialog"), values);
  await press(page.getByRole("dialog"), verb);
}

/** Picks an item from the menu of a row. */
export async function choose(page: Page, row: string, item: string): Promise<void> {
  await press(page, `More for ${row}`);
  await press(page, item);
}

export async function save(page: Page): Promise<void> {
  await press(page, "Review and save");
  await submit(page, "Save");
}

/** Answers the page's next questions, such as "Discard?", in turn. Returns the list that collects their texts. */
export function answerQuestions(page: Page, ...answers: boolean[]): string[] {
  const asked: string[] = [];
  page.removeAllListeners("dialog").on("dialog", (question) => {
    asked.push(question.message());
    void (answers.shift() || question.type() === "beforeunload" ? question.accept() : question.dismiss());
  });
  return asked;
}

/** Goes to another view without loading the page again. */
export function turnTo(page: Page, path: string): Promise<void> {
  return page.evaluate((href) => {
    history.pushState(null, "", href);
    dispatchEvent(new PopStateEvent("popstate"));
  }, path);
}

async function violations(page: Page, only: string[] | null): Promise<string[]> {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(AXE);
  return page.evaluate(async (rules) => {
    const found = await (window as unknown as { axe: typeof axe }).axe.run(document, {
      resultTypes: ["violations"],
      ...(rules && { runOnly: rules }),
    });
    const isTooWide = document.documentElement.scrollWidth > innerWidth;
    return [
      ...found.violations.map(({ id, nodes }) => `${id}: ${nodes[0]?.html} ${nodes[0]?.failureSummary}`),
      ...(isTooWide ? ["the page scrolls sideways"] : []),
    ];
  }, only);
}

/** Has axe-core check what is on the screen, light and wide, and then dark and narrow. */
export async function inspect(page: Page, name: string): Promise<void> {
  const shoot = (look: string) => options.screenshots && page.screenshot({ path: join(options.screenshots, `${name}-${look}.png`) });
  await page.locator(".loading:visible").first().waitFor({ state: "hidden" });
  faults.push(...(await violations(page, null)).map((text) => `${name}: ${text}`));
  await shoot("light");
  await page.emulateMedia({ colorScheme: "dark" });
  await shoot("dark");
  await page.setViewportSize(NARROW);
  faults.push(
    ...(await violations(page, ["color-contrast", "scrollable-region-focusable", "button-name", "link-name"])).map(
      (text) => `${name}, dark and narrow: ${text}`,
    ),
  );
  await shoot("narrow");
  await page.emulateMedia({ colorScheme: "light" });
  await page.setViewportSize(WIDE);
}
