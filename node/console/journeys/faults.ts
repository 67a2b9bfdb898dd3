//! What can go wrong between a browser and the cluster: a lost answer, a stalled request, a stalled node, and a killed one.

import type { Page, Request } from "playwright-core";
import { eventually, type Node } from "./cluster.ts";

/** Whether a request changes something. Dry runs and other questions have no idempotency key. */
const keyOf = (request: Request) => request.headers()["x-conclave-idempotency-key"];

/** Lets the writes at `path` arrive, and drops their answers: the first `times`, or all until `mend`. `keys` collects each attempt's key. */
export async function loseAnswers(page: Page, path: string, times = Infinity): Promise<{ keys: string[]; mend: () => void }> {
  const keys: string[] = [];
  let left = times;
  await page.route(`**/v1/${path}`, async (route) => {
    const key = keyOf(route.request());
    if (key) keys.push(key);
    if (!key || left-- <= 0) return route.fallback();
    await route.fetch();
    await route.abort();
  });
  return { keys, mend: () => void (left = 0) };
}

/** Holds the writes at `path` back until `release`. `sent` is fulfilled when the page has sent the first. */
export async function stallWrites(page: Page, path: string): Promise<{ sent: Promise<void>; release: () => void }> {
  const sent = Promise.withResolvers<void>();
  const released = Promise.withResolvers<void>();
  await page.route(`**/v1/${path}`, async (route) => {
    if (keyOf(route.request())) {
      sent.resolve();
      await released.promise;
    }
    await route.fallback();
  });
  return { sent: sent.promise, release: released.resolve };
}

/** Runs `work` while the nodes' processes stand still. They accept connections, and answer nothing. */
export async function whileStalled(nodes: Node[], work: () => Promise<void>): Promise<void> {
  for (const { pid } of nodes) process.kill(pid, "SIGSTOP");
  try {
    await work();
  } finally {
    for (const { pid } of nodes) process.kill(pid, "SIGCONT");
  }
}

/** Kills a node for good, so use it only on a cluster that the journey has started for itself, by `withOwnCluster`. */
export async function kill({ pid, api_addr }: Node): Promise<void> {
  process.kill(pid, "SIGKILL");
  await eventually(async () => {
    if (await fetch(`${api_addr}/v1/sys/health`).catch(() => null)) throw new Error("the killed node still answers");
  });
}
