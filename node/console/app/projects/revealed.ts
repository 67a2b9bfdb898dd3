//! The values that the grid shows. They are fetched only when somebody asks for them, and hidden when their secret changes or access ends.

import { useLayoutEffect } from "preact/hooks";
import { useRevealed } from "../lib/access-end.ts";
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
const NO_ENTRIES: Entry[] = [];

export function useRevealedValues(secrets: Secret[]): Revealed {
  const [entries, setEntries] = useRevealed(NO_ENTRIES);
  const keep = (isKept: (entry: Entry) => boolean) =>
    setEntries((old) => {
      if (!old.some(isKept)) return NO_ENTRIES;
      return old.every(isKept) ? old : old.filter(isKept);
    });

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
