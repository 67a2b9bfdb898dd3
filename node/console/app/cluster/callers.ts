//! Sums a summary of the audit log, which has a row for each path and caller, up by caller.

import type { AuditSummaryRow } from "../lib/api-types.ts";

export type Caller = Pick<AuditSummaryRow, "who" | "owner" | "entity_id" | "count" | "first" | "last"> & { paths: Set<string> };

const isBefore = (one: string, other: string) => Date.parse(one) < Date.parse(other);

/** The callers with the fewest requests come first, because they are the ones that a list of requests hides. */
export function byCaller(rows: AuditSummaryRow[]): Caller[] {
  const callers = new Map<string, Caller>();
  for (const { who, owner, entity_id, count, first, last, path } of rows) {
    const key = JSON.stringify([who, entity_id]);
    const caller = callers.get(key) ?? { who, owner, entity_id, count: 0, first, last, paths: new Set() };
    caller.count += count;
    caller.paths.add(path);
    if (isBefore(first, caller.first)) caller.first = first;
    if (isBefore(caller.last, last)) caller.last = last;
    callers.set(key, caller);
  }
  return [...callers.values()].toSorted((one, other) => one.count - other.count);
}
