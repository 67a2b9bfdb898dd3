//! What a page knows about one question.

import { hasReason } from "./errors.ts";

/** `at` is when the data was asked for. `outdated`: the node could not be asked again, for the reason in `error`. */
export type Knowledge<T> =
  | { state: "loading" }
  | { state: "known"; data: T; at: number }
  | { state: "outdated"; data: T; at: number; error: unknown }
  | { state: "failed"; error: unknown };

/** Returns the data for a title or a button beside an `Await`, which shows the state. Never turn `undefined` into an empty result. */
export const dataOf = <T>(of: Knowledge<T>): T | undefined => (of.state === "known" || of.state === "outdated" ? of.data : undefined);

export const failureOf = (of: Knowledge<unknown>): unknown => (of.state === "failed" || of.state === "outdated" ? of.error : undefined);

/** An outage leaves the last data, marked as outdated. Any other error, such as a denial, drops the data, unless `isKept`. */
export function afterFailure<T>(before: Knowledge<T>, error: unknown, isKept = false): Knowledge<T> {
  const isOutage = hasReason(error, "unanswered", "rate_limited", "failed", "unavailable", "invalid_token", "no_token");
  if ((isOutage || isKept) && (before.state === "known" || before.state === "outdated")) return { ...before, state: "outdated", error };
  return { state: "failed", error };
}
