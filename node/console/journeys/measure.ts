//! `--measure`: how soon the console is usable, and how a folder of 100,000 secrets and a grid of 8,000 values respond. It judges nothing.

import type { Locator, Page } from "playwright-core";
import { button, field, type Journey, see, visit } from "./browser.ts";
import { cluster, put } from "./cluster.ts";
import { largeGrid } from "./keys.ts";

const SECRETS = 100_000;
const WRITERS = 64;
const LOADS = 15;

function summary(what: string, timesMs: number[]): void {
  const sorted = timesMs.toSorted((one, other) => one - other);
  const [median, longest] = [sorted[sorted.length >> 1], sorted.at(-1)].map((ms) => ms?.toFixed(0));
  console.log(`${what}: median ${median} ms, longest ${longest} ms, of ${sorted.length}`);
}

/** From the start of the navigation to the frame after the first with the text. */
async function shownAfterMs(page: Page, text: string): Promise<number> {
  await page.reload({ waitUntil: "commit" });
  const shown = await page.waitForFunction(
    (sought) => document.body?.textContent.includes(sought) && new Promise((done) => requestAnimationFrame(() => done(performance.now()))),
    text,
  );
  return Number(await shown.jsonValue());
}

async function loading(): Promise<void> {
  const page = await visit("/ui/secrets/secret/shop/staging/", cluster.administrator);
  const browser = await page.context().newCDPSession(page);
  for (const isCached of [false, true]) {
    const times = [];
    for (let load = 0; load < LOADS; load++) {
      if (!isCached) await browser.send("Network.clearBrowserCache");
      times.push(await shownAfterMs(page, "payments"));
    }
    summary(`a folder is shown, with ${isCached ? "the script in the" : "an empty"} cache`, times);
  }
}

async function scrolling(scroller: Locator, pixels: number): Promise<void> {
  const frames = await scroller.evaluate(async (element, distance) => {
    const times = [];
    for (let step = 0; step < 300; step++) {
      const began = performance.now();
      element.scrollBy(0, distance);
      await new Promise(requestAnimationFrame);
      times.push(performance.now() - began);
    }
    return times;
  }, pixels);
  summary(`a frame while it scrolls by ${pixels} px`, frames);
}

async function filtering(filter: Locator, text: string): Promise<void> {
  await filter.scrollIntoViewIfNeeded();
  const keys = await filter.evaluate(async (input: HTMLInputElement, typed) => {
    const times = [];
    for (const key of typed) {
      const began = performance.now();
      input.value += key;
      input.dispatchEvent(new Event("input"));
      for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
      times.push(performance.now() - began);
    }
    return times;
  }, text);
  summary("from a key in the filter to the second frame after it", keys);
}

async function largeFolder(): Promise<void> {
  let next = 0;
  const writer = async () => {
    while (next < SECRETS) await put(`large/key-${String(next++).padStart(6, "0")}`, { value: "x" });
  };
  await Promise.all(Array.from({ length: WRITERS }, writer));
  const page = await visit("/ui/secrets/secret/large/", cluster.administrator);
  await see(page, "100,000 entries");
  summary("the first names of 100,000 are shown", [await shownAfterMs(page, "key-000001")]);
  summary("all of them are there", [await shownAfterMs(page, "100,000 entries")]);
  await scrolling(page.locator("html"), 400);
  await filtering(field(page, "Filter this folder"), "key-054321");
  await see(page, "1 of 100,000");
}

/** From a click to the frame after the first with the text. */
function clickMs(target: Locator, text: string): Promise<number> {
  return target.evaluate(async (element: HTMLElement, sought) => {
    const began = performance.now();
    element.click();
    while (!document.body.textContent.includes(sought)) await new Promise(requestAnimationFrame);
    await new Promise(requestAnimationFrame);
    return performance.now() - began;
  }, text);
}

async function editing(page: Page): Promise<void> {
  const times = { opened: [] as number[], reviewed: [] as number[], saved: [] as number[] };
  for (const environment of ["dev", "test", "qa", "demo", "uat"]) {
    times.opened.push(await clickMs(button(page, `Edit SETTING_000 in ${environment}`), "Add a field"));
    await field(page, "Value of SETTING_000").fill(String(Date.now()));
    times.reviewed.push(await clickMs(button(page, "Review"), "1 key differs"));
    times.saved.push(await clickMs(button(page, "Save"), `saved in ${environment}`));
  }
  for (const [step, ms] of Object.entries(times)) summary(`an edit is ${step}`, ms);
}

async function grid(): Promise<void> {
  const page = await largeGrid();
  const screens = [
    { width: 1360, height: 800, scroller: ".scrolls" },
    { width: 375, height: 740, scroller: "html" },
  ];
  for (const { scroller, ...size } of screens) {
    await page.setViewportSize(size);
    const times = [];
    for (let load = 0; load < LOADS; load++) times.push(await shownAfterMs(page, "•••"));
    summary(`1,000 keys in 8 environments are shown, ${size.width} px wide`, times);
    await page.locator(".keys .secret").scrollIntoViewIfNeeded();
    await editing(page);
    await scrolling(page.locator(scroller), 100);
    await filtering(field(page, "Filter the keys"), "ing_543");
  }
}

export const MEASUREMENTS: Journey[] = [
  ["loading", loading],
  ["a large grid", grid],
  ["a large folder", largeFolder],
];
