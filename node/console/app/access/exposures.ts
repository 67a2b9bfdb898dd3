//! The secrets to rotate after a person has left.

import type { Exposure } from "../lib/api-types.ts";

export const COULD_READ = "could read";

/** Joins lists, of which the newest comes first. A secret keeps its first reason, unless that is only that the person could read it. */
export function mergeExposures(...lists: Exposure[][]): Exposure[] {
  const all = lists.flat();
  const byPath = new Map<string, Exposure>();
  for (const row of [...all.filter(({ reason }) => reason !== COULD_READ), ...all]) if (!byPath.has(row.path)) byPath.set(row.path, row);
  return [...byPath.values()];
}
