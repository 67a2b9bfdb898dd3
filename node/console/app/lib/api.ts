//! Requests to the API of the node that has served this page.

import { expectAccessEnd } from "./access-end.ts";
import type { Answer as Envelope, Keys } from "./api-types.ts";
import { deliver } from "./delivery.ts";
import type { With } from "./derived.ts";
import { ApiError, errorOf, harmsOf, hasReason, isHarm, type Reason, unless } from "./errors.ts";
import { currentIntention, newTicket, type Ticket } from "./intention.ts";
import { parse, stringify } from "./json.ts";
import { notify } from "./notices.ts";
import { Store } from "./store.ts";

export type Query = Record<string, string | number | boolean | null | undefined>;
export type Answer<T> = With<Envelope, "auth" | "wrap_info" | "lease_id" | "lease_duration"> & {
  status: number;
  data: T;
  /** No majority has confirmed the state that the answer comes from. */
  isStale: boolean;
};
/** One write, described so that it can be tried before it is sent. */
export type Write = { method: string; path: string; options: Pick<Options, "body" | "query" | "headers"> };
type Options = {
  body?: unknown;
  query?: Query;
  token?: string;
  headers?: Record<string, string>;
  /** In place of the time limit. */
  signal?: AbortSignal | null;
  /** The reason of an error whose response counts as a success. */
  accepts?: Reason;
  /** The request is a POST that changes nothing. A dry run counts as such by itself. */
  asks?: boolean;
  /** The server has judged a whole change and found no harm that the user has not accepted, and this write is one step of it. */
  isJudged?: boolean;
  /** The warnings that repeat what the user has just confirmed. */
  expectedWarnings?: RegExp;
  /** The user has not asked for this request: it is part of no intention, and its warnings are not shown. */
  isBackground?: boolean;
};

const TIMEOUT_MS = 60_000;
/** The routes that take a question by POST. */
const QUESTIONS = /^sys\/(capabilities-self|policies\/(explain|dry-run\/.*)|(leases|wrapping|invitation)\/lookup)$/;
/** The routes that store no answer under an idempotency key, so that a repeat would act again or be refused. */
const UNREPEATABLE = /^sys\/(init|seal|unseal|step-down|wrapping\/unwrap|audit\/.*|storage\/raft\/snapshot(-force)?)$/;
const READ_ONLY = "Nothing can be changed until this node has a leader again. Until then, only a token that exists already can log in.";

/** The token of this tab's session; empty without one. */
export const token = new Store("");
/** Set when a request finds the node gone or out of service, or the session's token dead. */
export const trouble = new Store<"node" | "token" | null>(null);
/** The node has no leader: reads accept its last state, and nothing else is sent. */
export const cutOff = new Store(false);
/** When the state of a node that is cut off was last known to be current. */
export const confirmedAt = new Store<number | null>(null);

export const encodePath = (path: string): string => path.split("/").map(encodeURIComponent).join("/");

export function queryText(query: Query = {}): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined && value !== null && value !== "");
  return given.length > 0 ? `?${new URLSearchParams(given.map(([name, value]) => [name, String(value)]))}` : "";
}

function isQuestion(method: string, path: string, { asks, body, query }: Options): boolean {
  const isDryRun = [body, query].some((part) => (part as { dry_run?: unknown } | null | undefined)?.dry_run === true);
  return method === "GET" || !!asks || isDryRun || QUESTIONS.test(path);
}

/** Sends a request once, and returns the response if it is a success. */
async function attempt(method: string, path: string, options: Options & { token: string }): Promise<Response> {
  const sent = options.token;
  const [isRead, isStale] = [method === "GET" || path === "sys/capabilities-self", cutOff.value];
  if (isStale && !isRead) throw new ApiError("unavailable", path, READ_ONLY);
  const headers = {
    "X-Vault-Request": "true",
    "X-Conclave-Warnings": "all",
    ...(sent && { "X-Vault-Token": sent }),
    // Without the header, a node may give old answers before the page says so.
    "X-Conclave-Consistency": isStale ? "stale" : "linearizable",
    ...options.headers,
  };
  const body = options.body === undefined ? null : options.body instanceof Blob ? options.body : stringify(options.body);
  const signal = options.signal === undefined ? AbortSignal.timeout(TIMEOUT_MS) : options.signal;
  const url = `/v1/${encodePath(path)}${queryText(options.query)}`;
  const request = { method, headers, signal, cache: "no-store", redirect: "error", ...(body && { body }) } as const;
  const response = await fetch(url, request)
    .then(async (begun) => {
      // An answer that breaks off is no answer. Only a stream, which has its own signal, is handed on before its end.
      if (options.signal === undefined || method !== "GET") await begun.clone().arrayBuffer();
      return begun;
    })
    .catch(() => null);

  const age = response?.headers.get("X-Conclave-Stale-For");
  if (age && cutOff.value && confirmedAt.value === null) confirmedAt.set(Date.now() - Number.parseInt(age, 10));
  const accessMs = response?.headers.get("X-Conclave-Access-Ttl-Ms");
  if (accessMs) expectAccessEnd(Date.now() + Number(accessMs));

  const error = await errorOf(response, path);
  if (!error || (options.accepts && hasReason(error, options.accepts))) return response as Response;
  if (!options.signal && hasReason(error, "unanswered", "unavailable")) trouble.set("node");
  if (sent && sent === token.value && hasReason(error, "invalid_token")) trouble.set("token");
  if (isRead && !isStale && hasReason(error, "no_leader")) {
    cutOff.set(true);
    return attempt(method, path, options);
  }
  throw error;
}

/** Returns the response if it is a success. A write gets an idempotency key, and is repeated under it if its answer is lost. */
export async function send(method: string, path: string, given: Options = {}): Promise<Response> {
  // The browser would resolve them, and so send the request to another path.
  if (/(^|\/)\.\.?(\/|$)/.test(path)) throw new ApiError("invalid", path, "A path cannot have “.” or “..” as a part.");
  const options = { ...given, token: given.token ?? token.value };
  if (/[^ -~]/.test(options.token)) throw new ApiError("invalid", path, "This is not a token: it has invalid characters.");

  const intention = options.isBackground ? undefined : currentIntention();
  if (isQuestion(method, path, options)) {
    const start = () => attempt(method, path, options);
    return intention ? intention.follow(start) : start();
  }

  const abandonment = intention?.abandonment;
  const start = (ticket: Ticket) =>
    deliver({
      ticket,
      attempt: (isForced) => {
        const force = (isForced || options.isJudged) && { "X-Conclave-Force": "true" };
        return attempt(method, path, { ...options, headers: { "X-Conclave-Idempotency-Key": ticket.key, ...force, ...options.headers } });
      },
      accepts: (harms) => !!intention?.accepts(harms),
      isRepeatable: !UNREPEATABLE.test(path),
      abandonment,
    });
  if (!intention) return start(newTicket());
  const content = options.body instanceof File ? [options.body.name, options.body.size, options.body.lastModified] : options.body;
  return intention.write(path, stringify([method, options.query, options.headers, content]), start);
}

/** Returns the answer, and has its warnings shown. */
export async function call<T = unknown>(method: string, path: string, options: Options = {}): Promise<Answer<T>> {
  const intention = currentIntention();
  const asker = token.value;
  const response = await send(method, path, options);
  const isStale = response.headers.has("X-Conclave-Stale-For");
  const answer = { ...(parse((await response.text()) || "{}") as unknown as Answer<T>), status: response.status, isStale };

  // The banner of the outage says that answers are stale, and a review shows the warnings of its own dry run.
  const isShownElsewhere = isStale || (method !== "GET" && isQuestion(method, path, options));
  if (!options.isBackground && !isShownElsewhere && asker === token.value) {
    // A forced change repeats the accepted harms as warnings.
    const news = answer.warnings?.filter((text) => !intention?.accepts(text.split("\n")) && !options.expectedWarnings?.test(text)) ?? [];
    notify(news, method === "GET" ? path : null);
  }
  return answer;
}

/** Returns the answers of all pages of a question, or of all batches of a write or of its dry run. */
export async function callForAll<T extends { next?: string | null }>(
  method: "GET" | "POST",
  path: string,
  fields: object,
): Promise<Answer<T>[]> {
  const answers: Answer<T>[] = [];
  let after: string | undefined;
  do {
    const asked = { ...fields, after };
    const answer = await call<T>(method, path, method === "GET" ? { query: asked } : { body: asked });
    answers.push(answer);
    after = answer.data.next ?? undefined;
  } while (after);
  return answers;
}

export const read = async <T>(path: string, query: Query = {}): Promise<T> => (await call<T>("GET", path, { query })).data;
export const write = async <T = unknown>(path: string, body: object = {}): Promise<T> => (await call<T>("POST", path, { body })).data;
export const remove = (path: string): Promise<Answer<unknown>> => call("DELETE", path);

export const posting = (path: string, body: object = {}): Write => ({ method: "POST", path, options: { body } });
export const deletion = (path: string): Write => ({ method: "DELETE", path, options: {} });
export const perform = <T = unknown>({ method, path, options }: Write): Promise<Answer<T>> => call<T>(method, path, options);

/** Has the server judge a write without making it. Returns its harms, or `null` if the route cannot tell. */
export async function tryOut({ method, path, options }: Write): Promise<string[] | null> {
  const headers = { ...options.headers, "X-Conclave-Refuse": "change" };
  try {
    await send(method, path, { ...options, headers, asks: true });
  } catch (error) {
    if (hasReason(error, "no_dry_run")) return null;
    if (hasReason(error, "dry_run") || isHarm(error)) return harmsOf(error);
    throw error;
  }
  // A node refuses every dry run.
  throw new Error("The change was made, although it was only to be tried. A proxy has removed the header X-Conclave-Refuse.");
}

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
