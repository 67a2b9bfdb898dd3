//! Requests to the API of the node that has served this page.

import type { Answer as Envelope, Keys } from "./api-types.ts";
import type { With } from "./derived.ts";
import { ApiError, errorOf, hasReason, type Reason, unless } from "./errors.ts";
import { parse, stringify } from "./json.ts";
import { Store } from "./store.ts";

export type Query = Record<string, string | number | boolean | null | undefined>;
export type Answer<T> = With<Envelope, "auth" | "wrap_info" | "lease_id" | "lease_duration"> & { status: number; data: T };
type Options = {
  body?: unknown;
  query?: Query;
  token?: string;
  headers?: Record<string, string>;
  /** In place of the time limit. */
  signal?: AbortSignal | null;
  /** The reason of an error whose response counts as a success. */
  accepts?: Reason;
};

const TIMEOUT_MS = 60_000;
const READ_ONLY = "Nothing can be changed until this node has a leader again. Until then, only a token that exists already can log in.";

/** The token of this tab's session; empty without one. */
export const token = new Store("");
/** Set when a request finds the node gone or out of service, or the session's token dead. */
export const trouble = new Store<"node" | "token" | null>(null);
/** The node has no leader: reads accept its last state, and nothing else is sent. */
export const cutOff = new Store(false);
/** When the state of a node that is cut off was last known to be current. */
export const confirmedAt = new Store<number | null>(null);

/** How many pieces of work are running whose harms the user has accepted. */
let forcedWork = 0;
export const isForcing = (): boolean => forcedWork > 0;

/** Runs `work`, whose changes accept their harms. A dialog is modal, so no other change is sent meanwhile. */
export async function forced<T>(work: () => T): Promise<Awaited<T>> {
  forcedWork++;
  try {
    return await work();
  } finally {
    forcedWork--;
  }
}

export const encodePath = (path: string): string => path.split("/").map(encodeURIComponent).join("/");

export function queryText(query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== "");
  return given.length > 0 ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
}

/** Returns the response if it is a success. */
export async function send(method: string, path: string, options: Options = {}): Promise<Response> {
  // The browser would resolve them, and so send the request to another path.
  if (/(^|\/)\.\.?(\/|$)/.test(path)) throw new ApiError("invalid", path, "A path cannot have “.” or “..” as a part.");
  const sent = options.token ?? token.value;
  if (/[^ -~]/.test(sent)) throw new ApiError("invalid", path, "This is not a token: it has invalid characters.");
  const [isRead, isStale] = [method === "GET" || path === "sys/capabilities-self", cutOff.value];
  if (isStale && !isRead) throw new ApiError("unavailable", path, READ_ONLY);
  const headers = {
    "X-Vault-Request": "true",
    "X-Conclave-Warnings": "all",
    ...(sent && { "X-Vault-Token": sent }),
    // Without the header, a node may give old answers before the page says so.
    "X-Conclave-Consistency": isStale ? "stale" : "linearizable",
    ...(isForcing() && !isRead && { "X-Conclave-Force": "true" }),
    ...options.headers,
  };
  const body = options.body === undefined ? null : options.body instanceof Blob ? options.body : stringify(options.body);
  const signal = options.signal === undefined ? AbortSignal.timeout(TIMEOUT_MS) : options.signal;
  const url = `/v1/${encodePath(path)}${queryText(options.query)}`;
  const request = { method, headers, signal, cache: "no-store", redirect: "error", ...(body && { body }) } as const;
  const response = await fetch(url, request).catch(() => null);
  const age = response?.headers.get("X-Conclave-Stale-For");
  if (age && cutOff.value && confirmedAt.value === null) confirmedAt.set(Date.now() - Number.parseInt(age, 10));
  const error = await errorOf(response, path);
  if (!error || (options.accepts && hasReason(error, options.accepts))) return response as Response;
  if (!options.signal && hasReason(error, "unanswered", "unavailable")) trouble.set("node");
  if (sent && sent === token.value && hasReason(error, "invalid_token")) trouble.set("token");
  if (isRead && !isStale && hasReason(error, "no_leader")) {
    cutOff.set(true);
    return send(method, path, options);
  }
  throw error;
}

export async function call<T = unknown>(method: string, path: string, options?: Options): Promise<Answer<T>> {
  const response = await send(method, path, options);
  return { ...(parse((await response.text()) || "{}") as unknown as Answer<T>), status: response.status };
}

export const read = async <T>(path: string, query: Query = {}): Promise<T> => (await call<T>("GET", path, { query })).data;
export const write = async <T = unknown>(path: string, body: object = {}): Promise<T> => (await call<T>("POST", path, { body })).data;
export const remove = (path: string): Promise<Answer<unknown>> => call("DELETE", path);

export async function list(path: string, query: Query = {}): Promise<string[]> {
  return (await read<Partial<Keys>>(path, { list: true, ...query }).catch(unless(null, "missing")))?.keys ?? [];
}

/** The rows of a question, which are in its field `name`. `total` is larger if there are more than `limit`. */
export async function ask<T>(path: string, name: string, query: Query = {}): Promise<Rows<T>> {
  const { data, warnings } = await call<Record<string, T[]> & { total: number }>("GET", path, { query: { limit: 5000, ...query } });
  const rows = data[name] ?? [];
  const cut = data.total > rows.length ? [`Only the first ${rows.length} of ${data.total} rows are shown.`] : [];
  return { rows, total: data.total, warnings: [...(warnings ?? []), ...cut] };
}
export type Rows<T> = { rows: T[]; total: number; warnings: string[] };

/** Repeats a write that works in batches, and returns the sum of the answers' field `counted`. */
export async function writeAll(path: string, body: object, counted: string): Promise<number> {
  let sum = 0;
  let after: string | null = null;
  do {
    const batch: Record<string, number> & { next?: string | null } = await write(path, after ? { ...body, after } : body);
    sum += batch[counted] ?? 0;
    after = batch.next ?? null;
  } while (after);
  return sum;
}
