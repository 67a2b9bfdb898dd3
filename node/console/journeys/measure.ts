//! `--measure`: how soon the console is usable, and how a folder of 100,000 real secrets scrolls and filters. It judges nothing.

import type { Page } from "playwright-core";
import { field, see, visit } from "./browser.ts";
import { put, ROOT } from "./cluster.ts";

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
  const page = await visit("/ui/secrets/secret/shop/staging/", ROOT);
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

async function largeFolder(): Promise<void> {
  let next = 0;
  const writer = async () => {
    while (next < SECRETS) await put(`large/key-${String(next++).padStart(6, "0")}`, { value: "x" });
  };
  await Promise.all(Array.from({ length: WRITERS }, writer));
  const page = await visit("/ui/secrets/secret/large/", ROOT);
  await see(page, "100,000 entries");
  summary("the first names of 100,000 are shown", [await shownAfterMs(page, "key-000001")]);
  summary("all of them are there", [await shownAfterMs(page, "100,000 entries")]);
  const frames = await page.evaluate(async () => {
    const times = [];
    for (let [step, last] = [0, performance.now()]; step < 300; step++) {
      scrollBy(0, 400);
      await new Promise(requestAnimationFrame);
      times.push(performance.now() - last);
      last = performance.now();
    }
    return times;
  });
  summary("a frame while it scrolls", frames);
  const keys = await field(page, "Filter this folder").evaluate(async (input: HTMLInputElement) => {
    const times = [];
    for (const key of "key-054321") {
      const began = performance.now();
      input.value += key;
      input.dispatchEvent(new Event("input"));
      for (let frame = 0; frame < 2; frame++) await new Promise(requestAnimationFrame);
      times.push(performance.now() - began);
    }
    return times;
  });
  await see(page, "1 of 100,000");
  summary("from a key in the filter to the second frame after it", keys);
}

export async function measure(): Promise<void> {
  await loading();
  await largeFolder();
}
