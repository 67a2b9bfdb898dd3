//! Converts `${OTHER}` in a `.env` file to references, by the rules of `conclave import -references`.
//!
//! A value is converted only where the dotenv libraries agree on it. Both sides test `node/tools/toolkit/src/interpolation.json`.

import { type EnvEntry, envEntries, escapeReferences, type Fields } from "./fields.ts";

/**
 * `converted` has the new values. `kept` names the keys that stay text, although some library would expand them.
 * `disputed` names the other keys to which some loader gives a different value.
 */
export type Conversion = { converted: Map<string, string>; kept: string[]; disputed: string[] };

const VARIABLE = /\$\{([A-Za-z_]\w*)(?::-([^${}]*))?\}/g;
const BARE_VARIABLE = /\$([A-Za-z_]\w*)/g;

/** `null`: the value stays text. */
function convert({ value, isLiteral }: EnvEntry, earlier: Map<string, string>, names: Set<string>): string | null {
  if ([...value.matchAll(BARE_VARIABLE)].some(([, name = ""]) => names.has(name))) return null;
  if (!value.includes("${")) return value;
  if (isLiteral || value.includes("$${") || value.replace(VARIABLE, "").includes("${")) return null;
  let isClear = true;
  const converted = value.replace(VARIABLE, (_, name: string, fallback: string | undefined) => {
    if (fallback !== undefined && !names.has(name)) return fallback;
    isClear &&= fallback === undefined ? earlier.has(name) : !!earlier.get(name);
    return `\${#${name}}`;
  });
  return isClear ? converted : null;
}

/** Whether loaders disagree on the `${…}` of a value. `unclear` has the earlier keys that they do not all insert alike. */
function hasDisputedVariable(value: string, names: Set<string>, unclear: Set<string>): boolean {
  // Next.js stops at a later lone $, prefers a default to the file's own key, and ends a default at a backslash.
  if (/\$\{[^]*\$(?!\{)/.test(value)) return true;
  return [...value.matchAll(VARIABLE)].some(
    ([, name = "", fallback]) => unclear.has(name) || (fallback !== undefined && (names.has(name) || fallback.includes("\\"))),
  );
}

export function convertVariables(text: string): Conversion {
  const entries = envEntries(text);
  const names = new Set(entries.keys());
  const earlier = new Map<string, string>();
  const unclear = new Set<string>();
  const conversion: Conversion = { converted: new Map(), kept: [], disputed: [] };
  for (const [name, entry] of entries) {
    const value = convert(entry, earlier, names);
    if (value === null) conversion.kept.push(name);
    else if (value !== entry.value) conversion.converted.set(name, value);
    earlier.set(name, value ?? entry.value);

    const isDisputed = value !== null && (entry.isDisputed || hasDisputedVariable(entry.value, names, unclear));
    if (isDisputed) conversion.disputed.push(name);
    if (value === null || isDisputed || /\$(?!\{)|\\$/.test(value)) unclear.add(name);
  }
  return conversion;
}

/** The keys of a `.env` text that some loader reads differently, for an import that converts nothing. Its review notes each `${…}`. */
export const disputedKeys = (text: string): string[] => [...envEntries(text)].flatMap(([name, entry]) => (entry.isDisputed ? name : []));

/** The fields to write with references turned on. */
export function withReferences(fields: Fields, converted: Conversion["converted"]): Fields {
  return new Map([...fields].map(([name, value]) => [name, converted.get(name) ?? escapeReferences(value)]));
}
