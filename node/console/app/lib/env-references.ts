//! Converts `${OTHER}` in a `.env` file to references, by the rules of `conclave import -references`.
//!
//! A value is converted only where the dotenv libraries agree on it. Both sides test `node/toolkit/src/interpolation.json`.

import { type EnvEntry, envEntries, escapeReferences, type Fields } from "./fields.ts";

/** `converted` has the new values. `kept` names the keys that stay text, although some library would expand them. */
export type Conversion = { converted: Map<string, string>; kept: string[] };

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

export function convertVariables(text: string): Conversion {
  const entries = envEntries(text);
  const names = new Set(entries.keys());
  const earlier = new Map<string, string>();
  const conversion: Conversion = { converted: new Map(), kept: [] };
  for (const [name, entry] of entries) {
    const value = convert(entry, earlier, names);
    if (value === null) conversion.kept.push(name);
    else if (value !== entry.value) conversion.converted.set(name, value);
    earlier.set(name, value ?? entry.value);
  }
  return conversion;
}

/** The fields to write with references turned on. */
export function withReferences(fields: Fields, converted: Conversion["converted"]): Fields {
  return new Map([...fields].map(([name, value]) => [name, converted.get(name) ?? escapeReferences(value)]));
}
