//! Follows the node's health and the changes of secrets, and tells the views when to load again.

import { accessEnded } from "./access-end.ts";
import type { SealStatus } from "./api-types.ts";
import { confirmedAt, cutOff, send, token, trouble } from "./api.ts";
import { hasReason } from "./errors.ts";
import { Abandoned } from "./intention.ts";
import { checkIndex, followInput, Pace } from "./pace.ts";
import { isResuming, personOf, refreshSession, session } from "./session.ts";
import { Store } from "./store.ts";

/** `status` is the last one that the node gave. */
export type Health = { answers: boolean; status: SealStatus | null; node: string };

const HEALTH_MS = 2000;
const HEALTH_TIMEOUT_MS = 5000;
const SESSION_MS = 30_000;

export const health = new Store<Health>({ answers: true, status: null, node: "" });
/** The path of a secret that has changed, or `null` if anything may have. */
export const changed = new Store<string | null>(null);
export const streaming = new Store(false);
/** Why the session could not be loaded. */
export const sessionError = new Store<unknown>(null);

let stream: AbortController | null = null;
/** Who was last refused a stream, with which rights. */
let refusedTo = "";
let sessionDue = 0;
const sessionPace = new Pace();

export const isNew = ({ initialized, reasons = [] }: SealStatus): boolean =>
  !initialized && reasons.every(({ code }) => code === "not_initialized");
const isUp = ({ answers, status }: Health) => answers && status?.serving === true;

export async function checkHealth(): Promise<void> {
  const before = health.value;
  let now: Health;
  try {
    const response = await send("GET", "sys/seal-status", {
      token: "",
      isBackground: true,
      signal: AbortSignal.timeout(HEALTH_TIMEOUT_MS),
    });
    now = { answers: true, status: await response.json(), node: response.headers.get("X-Conclave-Node") ?? "" };
  } catch {
    now = { ...before, answers: false };
  }
  if (JSON.stringify(now) !== JSON.stringify(health.value)) health.set(now);
  // A sealed node gives that as its first reason.
  const [wasCutOff, isCutOff] = [cutOff.value, now.answers && ["no_majority", "no_leader"].includes(now.status?.reasons?.[0]?.code ?? "")];
  if (isCutOff !== wasCutOff) {
    cutOff.set(isCutOff);
    confirmedAt.set(null);
    sessionDue = 0;
    sessionPace.reset();
  }
  if (isUp(now) && (wasCutOff || (before.status && !isUp(before)))) changed.set(null);
}

function announce(line: string): void {
  if (!line.startsWith("data:")) return;
  const { data }: { data: { event: { metadata?: { path?: string } }; event_type: string; plugin_info?: { mount_path: string } } } =
    JSON.parse(line.slice("data:".length));
  const mount = data.plugin_info?.mount_path ?? "";
  const below = data.event.metadata?.path?.slice(mount.length) ?? "";
  if (data.event_type === "conclave/list-again") changed.set(null);
  else changed.set(mount + (data.event_type.startsWith("kv-v2/") ? below.replace(/^[^/]*\//, "") : below));
}

const askerOfStream = () => JSON.stringify([personOf(session.value), session.value?.rules]);

/** By `fetch`, since `EventSource` cannot send a token. */
async function follow(): Promise<void> {
  stream = new AbortController();
  const asker = askerOfStream();
  try {
    const { body } = await send("GET", "sys/events/subscribe/kv*", { isBackground: true, signal: stream.signal });
    const reader = body?.pipeThrough(new TextDecoderStream()).getReader();
    streaming.set(true);
    // Whatever has changed before the stream began.
    changed.set("");
    let rest = "";
    for (let part = await reader?.read(); part && !part.done; part = await reader?.read()) {
      const lines = (rest + part.value).split("\n");
      rest = lines.pop() ?? "";
      lines.forEach(announce);
    }
  } catch (error) {
    // The views poll meanwhile. The next tick begins another stream, unless this one was refused: refusals are audited, and raise alerts.
    if (hasReason(error, "denied")) refusedTo = asker;
  }
  stream.abort();
  stream = null;
  streaming.set(false);
}

/** A hidden tab gives up its stream: over HTTP/1.1, a browser has six connections for all tabs. */
function keepStream(): void {
  const isWanted = !document.hidden && token.value && isUp(health.value) && session.value?.may("sys/events/subscribe/*", "read");
  if (!isWanted) stream?.abort();
  else if (!stream && refusedTo !== askerOfStream()) void follow();
}

async function keepSession(): Promise<void> {
  if (!token.value || (session.value && (Date.now() < sessionDue || !sessionPace.isDue()))) return;
  sessionDue = Date.now() + SESSION_MS;
  sessionPace.begin();
  try {
    await refreshSession({ sparesDrafts: true });
  } catch (error) {
    sessionPace.reset();
    // A dead node is told through `trouble`. A token that may not even see its mounts is of no more use than a dead one.
    if (hasReason(error, "denied")) trouble.set("token");
    else if (!(error instanceof Abandoned)) sessionError.set(error);
  }
}

async function tick(): Promise<void> {
  if (!document.hidden || !health.value.status) {
    await checkHealth();
    await checkIndex(token.value !== "" && isUp(health.value));
    await keepSession();
  }
  keepStream();
  setTimeout(tick, HEALTH_MS);
}

export function stayLive(): void {
  trouble.subscribe((kind) => kind === "node" && void checkHealth());
  token.subscribe(() => {
    refusedTo = "";
    stream?.abort();
  });
  // Another tab's token may arrive between two ticks.
  token.subscribe(() => isResuming() && health.value.status && void keepSession());
  session.subscribe(keepStream);
  accessEnded.subscribe(() => token.value && changed.set(null));
  document.addEventListener("visibilitychange", keepStream);
  followInput();
  void tick();
}
