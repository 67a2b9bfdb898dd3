//! The errors of requests. Views branch on an error's kind or code, and never on its status or its message.

import type { Failure } from "./api-types.ts";

/**
 * `unanswered`: there was no response, or it was not the API's, as a proxy's error page is.
 * `unknown`: a write may have been made, and repeating it has not told whether it was.
 */
type Kind = "invalid" | "denied" | "missing" | "rate_limited" | "failed" | "unavailable" | "unanswered" | "unknown";
/** The values of `X-Conclave-Error` that the console tells apart. The manual lists all. */
type Code =
  | "access_required"
  | "broken_reference"
  | "cas_mismatch"
  | "cas_required"
  | "dry_run"
  | "force_required"
  | "invalid_metadata"
  | "invalid_token"
  | "last_administrator"
  | "locks_out_services"
  | "login_pending"
  | "login_slow_down"
  | "no_dry_run"
  | "no_leader"
  | "no_second_factor"
  | "no_token"
  | "not_allowed"
  | "outcome_unknown"
  | "reference_denied"
  | "reference_limit"
  | "too_many_passcodes"
  | "upstream_unknown"
  | "used_passcode"
  | "wrong_passcode";
export type Reason = Kind | Code;

export class ApiError extends Error {
  readonly kind: Kind;
  readonly code: string | null;
  readonly path: string;
  constructor(kind: Kind, path: string, message: string, code: string | null = null) {
    super(message);
    this.kind = kind;
    this.code = code;
    this.path = path;
  }
}

export const hasReason = (error: unknown, ...reasons: Reason[]): boolean =>
  error instanceof ApiError && reasons.some((reason) => reason === error.kind || reason === error.code);

/** Whether the server has refused a change for its harms, which the user may accept. */
export const isHarm = (error: unknown): boolean => hasReason(error, "force_required", "last_administrator", "locks_out_services");

/** Returns the texts of the harms for which a change was refused. The guard lists them below a line that tells how to force it. */
export function harmsOf(error: unknown): string[] {
  if (!(error instanceof ApiError) || !isHarm(error)) return [];
  const lines = error.message.split("\n");
  return lines.length > 1 && lines[0]?.includes("X-Conclave-Force") ? lines.slice(1) : lines;
}

/** For `catch`: errors with these reasons are no failure. */
export const unless =
  <T>(fallback: T, ...reasons: Reason[]) =>
  (error: unknown): T => {
    if (hasReason(error, ...reasons)) return fallback;
    throw error;
  };

function kindOf(status: number): Kind {
  if (status === 403) return "denied";
  if (status === 404) return "missing";
  if (status === 429) return "rate_limited";
  if (status < 500) return "invalid";
  return status < 502 ? "failed" : "unavailable";
}

/** Returns the error that a response stands for, or `null` for a success of the API. The response's body stays unread. */
export async function errorOf(response: Response | null, path: string): Promise<ApiError | null> {
  if (!response) return new ApiError("unanswered", path, "The node does not answer.");
  const { ok, status, headers } = response;
  const isMarked = headers.has("X-Conclave-Node");
  if (ok && (isMarked || !headers.get("Content-Type")?.startsWith("text/html"))) return null;

  // A proxy may remove the node's headers, so the body counts as a proof too.
  const body: (Partial<Failure> & { request_id?: string; data?: object }) | null = await response
    .clone()
    .json()
    .catch(() => null);
  const messages = Array.isArray(body?.errors) && body.errors.every((message) => typeof message === "string") ? body.errors : null;
  if (!isMarked && !messages && !(body?.request_id && body.data))
    return new ApiError("unanswered", path, `A proxy has responded instead of the node, with the status ${status}.`);

  const fallback = status === 404 ? `There is nothing at ${path}.` : `The response has the status ${status}.`;
  return new ApiError(kindOf(status), path, messages?.join(": ") || fallback, headers.get("X-Conclave-Error"));
}
