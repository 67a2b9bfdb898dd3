//! JSON that keeps the digits of numbers: `JSON.parse` alone rounds 12345678901234567890, and makes 1.5 of 1.50.

export type Json = null | boolean | number | string | ExactNumber | Json[] | JsonObject;
export type JsonObject = { [name: string]: Json };

// While the built-in functions work, such a number is a string with this prefix, which no text from outside can know.
const MARK = crypto.getRandomValues(new Uint32Array(4)).join("_") + "_";
const MARKED = new RegExp(`"${MARK}([^"]+)"`, "g");
const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const STRING_OR_BRACE = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?|[{}]/g;

/** A number that JavaScript would write in another way. */
export class ExactNumber {
  readonly digits: string;
  constructor(digits: string) {
    this.digits = digits;
  }
  toJSON(): string {
    return MARK + this.digits;
  }
  toString(): string {
    return this.digits;
  }
}

export function parse(text: string): Json {
  const rounded: Json = JSON.parse(text);
  const isKept = (token: string) => token.startsWith('"') || String(Number(token)) === token;
  const marked = text.replace(STRING_OR_NUMBER, (token) => (isKept(token) ? token : `"${MARK}${token}"`));
  if (marked.length === text.length) return rounded;
  return JSON.parse(marked, (_, value: Json) =>
    typeof value === "string" && value.startsWith(MARK) ? new ExactNumber(value.slice(MARK.length)) : value,
  );
}

/** A name that one object of a valid JSON text has twice: parsing keeps only its last value. */
function repeatedName(text: string): string | undefined {
  const open: Set<string>[] = [];
  for (const [token, quoted, colon] of text.matchAll(STRING_OR_BRACE)) {
    if (token === "{") open.push(new Set());
    if (token === "}") open.pop();
    if (quoted === undefined || colon === undefined) continue;
    const name: string = JSON.parse(quoted);
    if (open.at(-1)?.has(name)) return name;
    open.at(-1)?.add(name);
  }
  return undefined;
}

/** Like `parse`, for what people type: refuses an object that has a name twice. */
export function parseStrict(text: string): Json {
  const value = parse(text);
  const repeated = repeatedName(text);
  if (repeated !== undefined) throw new Error(`One object has the name “${repeated}” twice.`);
  return value;
}

export function stringify(value: unknown, indent?: number): string {
  return JSON.stringify(value, null, indent).replace(MARKED, "$1");
}

export function isObject(value: Json | undefined): value is JsonObject {
  return typeof value === "object" && value !== null && !Array.isArray(value) && !(value instanceof ExactNumber);
}

/** In words for people. */
export function typeOf(value: Json): string {
  if (value === null) return "null";
  if (typeof value === "string") return "a text";
  if (typeof value === "boolean") return "a boolean";
  if (Array.isArray(value)) return "a list";
  return isObject(value) ? "an object" : "a number";
}

/** A value as people see and copy it: a string without its quotes. */
export function plain(value: Json, indent = 2): string {
  return typeof value === "string" ? value : stringify(value, indent);
}
