//! What a change in the grid sends: the edits of each environment, with the versions that their author has seen.

import type { ChangeRow } from "../lib/api-types.ts";
import { changes, type Fields, same } from "../lib/fields.ts";
import { type JsonObject, plain } from "../lib/json.ts";

/** Where a guarded key may be sent. The lists replace those of the preset. */
export type Guard = { preset?: string } & Partial<Record<"hosts" | "headers" | "allow" | "deny", string[]>>;
export type Edit = {
  /** The secret's path below the environment. */
  secret: string;
  action?: "promote" | "rename" | "rollback";
  set?: JsonObject;
  guard?: Record<string, Guard>;
  remove?: string[];
  references?: boolean;
  replace_references?: true;
  keys?: string[];
  version?: number;
  follow_renames?: true;
  key?: string;
  to?: string;
};
/** The edits of one environment. With `from`, they take keys from that environment. */
export type Batch = { environment: string; from?: string; changes: Edit[] };
/** A version of a secret, or 0 if the secret was absent. `time` tells it from a version of a later secret at the same path. */
export type Seen = { version: number; time?: string | null | undefined };
/** Returns the version that the user has seen of the secret at `path`, if any. */
export type SeenAt = (path: string) => Seen | undefined;

/** Adds to each edit the versions that its author has seen. `folderOf` returns the path of an environment. */
export function withSeen({ changes: edits, ...batch }: Batch, seenAt: SeenAt, folderOf: (environment: string) => string) {
  const named = edits.map((edit) => {
    // A rename keeps whatever value the key has, and the server refuses a name that is taken.
    if (edit.action === "rename") return edit;
    const seenOf = (environment: string) => seenAt(folderOf(environment) + (edit.secret && `/${edit.secret}`));
    const seen = seenOf(batch.environment);
    const source = batch.from === undefined ? undefined : seenOf(batch.from);
    return { ...edit, seen_version: seen?.version, seen_time: seen?.time ?? undefined, seen_from_version: source?.version };
  });
  return { ...batch, changes: named };
}

/** Returns the versions that a diff shows, by the paths of their secrets. */
export function seenIn(rows: ChangeRow[]): Map<string, Seen> {
  const seen = new Map<string, Seen>();
  for (const { path, base_version: base, base_deleted: isDeleted, from, from_version: fromVersion } of rows) {
    seen.set(path, { version: isDeleted ? 0 : base });
    if (from && fromVersion) seen.set(from, { version: fromVersion });
  }
  return seen;
}

/**
 * Returns the edit that leads from `before` to `after`. It has only the keys that differ, so that a colleague's changes of others stay.
 * `renamed` has the keys whose names were typed over.
 */
export function editOf(secret: string, before: Fields, after: Fields, renamed: string[]): Edit {
  const all = changes(before, after);
  if (all.length === 0) throw new Error("Nothing was changed.");

  const removed = all.filter((change) => change.after === undefined);
  const [from] = removed;
  const to = all.find((change) => change.before === undefined);
  if (all.length === 2 && from && to && same(from.before, to.after)) return { secret, action: "rename", key: from.name, to: to.name };
  const [mixed] = renamed;
  if (mixed !== undefined) throw new Error(`Rename ${mixed} in a step of its own, so that its note and the references to it follow.`);

  const set = Object.fromEntries(all.flatMap(({ name, after: value }) => (value === undefined ? [] : [[name, value]])));
  const edit = { secret, set, remove: removed.map(({ name }) => name) };
  // The editor shows stored references and escapes as they are written, so such a value keeps its meaning. Its author has seen the
  // reference, so a value replaces that even if the two are equal.
  const isWritten = all.some((change) => plain(change.before ?? "").includes("${"));
  return isWritten ? { ...edit, replace_references: true } : { ...edit, references: false };
}
