//! The values that the grid shows. They are fetched only when somebody asks for them, and hidden when their secret changes.

import { useLayoutEffect, useState } from "preact/hooks";
import type { Fields } from "../lib/fields.ts";
import type { Json } from "../lib/json.ts";
import { changed } from "../lib/live.ts";
import type { Held, Secret } from "./keys.ts";

export type Revealed = {
  /** The values of a secret that are on the screen. */
  of: (held: Held) => ReadonlyMap<string, Json>;
  /** Replaces the values of a secret that are on the screen. */
  update: (held: Held, next: (shown: ReadonlyMap<string, Json>) => Fields) => void;
};
type Entry = { path: string; stamp: string; fields: Fields };

const NONE: Fields = new Map();

export function useRevealed(secrets: Secret[]): Revealed {
  const [entries, setEntries] = useState<Entry[]>([]);
  const keep = (isKept: (entry: Entry) => boolean) => setEntries((old) => (old.every(isKept) ? old : old.filter(isKept)));

  const stamps = new Set(secrets.flatMap(({ held }) => held.map(({ stamp }) => stamp)));
  useLayoutEffect(() => keep(({ stamp }) => stamps.has(stamp)), [secrets, entries]);
  // A reference gets a new value without a new version.
  useLayoutEffect(() => changed.subscribe((path) => keep((entry) => path !== null && path !== entry.path)), []);

  const fieldsIn = (all: Entry[], held: Held) => all.find(({ stamp }) => stamp === held.stamp)?.fields ?? NONE;
  return {
    of: (held) => fieldsIn(entries, held),
    update: (held, next) =>
      setEntries((old) => [
        ...old.filter(({ stamp }) => stamp !== held.stamp),
        { path: held.place.path, stamp: held.stamp, fields: next(fieldsIn(old, held)) },
      ]),
  };
}
