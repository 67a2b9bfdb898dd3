//! The rows of a project's activity. The server lists each secret's version, and one transaction may write many.

import type { ActivityEntry, RenamedField } from "../lib/api-types.ts";

/** What one person did at one moment. */
export type Row = { time: string; by: string | null; entries: ActivityEntry[] };

/** Joins the versions of secrets that one transaction has written. */
export function rowsOf(entries: ActivityEntry[]): Row[] {
  const rows: Row[] = [];
  for (const entry of entries) {
    const last = rows.at(-1);
    const isSameWrite = entry.kind === "secret" && last?.entries[0]?.kind === "secret" && last.time === entry.time && last.by === entry.by;
    if (isSameWrite) last.entries.push(entry);
    else rows.push({ time: entry.time, by: entry.by, entries: [entry] });
  }
  return rows;
}

/** Returns the rename that a row is, and the entries in which the key has got its name. The row's other entries are references that followed. */
export function renameOf({ entries }: Row): (RenamedField & { entries: ActivityEntry[] }) | null {
  const rename = entries.find(({ renamed }) => renamed)?.renamed;
  if (!rename) return null;
  const isSame = ({ renamed }: ActivityEntry) => renamed?.from === rename.from && renamed.to === rename.to;
  const hasFollowed = ({ keys }: ActivityEntry) => keys?.added.length === 0 && keys.removed.length === 0;
  return entries.every((entry) => isSame(entry) || hasFollowed(entry)) ? { ...rename, entries: entries.filter(isSame) } : null;
}
