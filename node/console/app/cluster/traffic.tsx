//! Request rates, latency and the disk of the node that serves this page, from its metrics.

import { useRef } from "preact/hooks";
import { send } from "../lib/api.ts";
import { bytes } from "../lib/format.ts";
import { useLoad } from "../lib/load.ts";
import { Await } from "../ui/basics.tsx";

/** `within` has the number of requests that took at most so many seconds. */
type Sample = { at: number; requests: number; failures: number; within: Map<number, number>; free: number; size: number };

const SAMPLES_KEPT = 61;

async function sample(): Promise<Sample> {
  const text = await (await send("GET", "sys/metrics", { query: { format: "prometheus" } })).text();
  const found: Sample = { at: performance.now() / 1000, requests: 0, failures: 0, within: new Map(), free: 0, size: 0 };
  for (const [, name, labels = "", digits] of text.matchAll(/^conclave_(\w+)(\{.*\})? (\S+)$/gm)) {
    const value = Number(digits);
    if (name === "requests_total") found.requests += value;
    if (name === "requests_total" && labels.includes('"5xx"')) found.failures += value;
    if (name === "disk_free_bytes") found.free = value;
    if (name === "disk_size_bytes") found.size = value;
    if (name !== "request_seconds_bucket") continue;
    const bound = Number(/\ble="([^"]+)"/.exec(labels)?.[1]?.replace("+Inf", "Infinity"));
    found.within.set(bound, (found.within.get(bound) ?? 0) + value);
  }
  return found;
}

/** The bound, in milliseconds, within which 99 of 100 requests between two samples were answered. */
function slowest(before: Sample, after: Sample): number {
  const counts = [...after.within]
    .map(([bound, count]) => [bound, count - (before.within.get(bound) ?? 0)] as const)
    .toSorted(([one], [other]) => one - other);
  const all = counts.at(-1)?.[1] ?? 0;
  return 1000 * Math.min(counts.find(([, count]) => count >= all * 0.99)?.[0] ?? 0, counts.at(-2)?.[0] ?? 0);
}

function Series({ name, unit, values }: { name: string; unit: string; values: number[] }) {
  const highest = Math.max(...values, 1);
  const points = values.map((value, at) => `${(100 * at) / Math.max(values.length - 1, 1)},${28 - (26 * value) / highest}`).join(" ");
  const last = values.at(-1);
  return (
    <div class="card figure">
      <span class="muted">{name}</span>
      <strong>
        {last === undefined ? "–" : last.toLocaleString("en", { maximumSignificantDigits: 3 })} <span class="muted">{unit}</span>
      </strong>
      <svg viewBox="0 0 100 30" preserveAspectRatio="none" aria-hidden="true">
        {values.length > 1 && <polygon points={`0,30 ${points} 100,30`} />}
        <polyline points={points} />
      </svg>
    </div>
  );
}

export function Traffic() {
  const kept = useRef<Sample[]>([]);
  const load = async () => (kept.current = [...kept.current, await sample()].slice(-SAMPLES_KEPT));
  return (
    <Await of={useLoad("traffic", load, { everyMs: 2000 })}>
      {(samples) => {
        // The counters of a node that has restarted begin anew.
        const series = (measure: (before: Sample, after: Sample) => number) =>
          samples.slice(1).map((after, at) => Math.max(0, measure(samples[at] ?? after, after)));
        const rate = (counter: "requests" | "failures") =>
          series((before, after) => (after[counter] - before[counter]) / (after.at - before.at));
        const { free = 0, size = 0 } = samples.at(-1) ?? {};
        return (
          <div class="figures">
            <Series name="Requests" unit="per second" values={rate("requests")} />
            <Series name="Latency (p99)" unit="ms" values={series(slowest)} />
            <Series name="Server errors" unit="per second" values={rate("failures")} />
            <div class="card figure">
              <span class="muted">Free disk space</span>
              <strong>
                {bytes(free)} <span class="muted">of {bytes(size)}</span>
              </strong>
              <progress aria-label="Disk usage" class={free < size / 10 ? "bad" : ""} max={size} value={size - free} />
            </div>
          </div>
        );
      }}
    </Await>
  );
}
