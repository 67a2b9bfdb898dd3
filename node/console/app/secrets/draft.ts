//! What is typed in the editor, in each of its three forms.

import { type Fields, fromEnv, fromJson, toEnv, toJson } from "../lib/fields.ts";
import { parse, plain } from "../lib/json.ts";

export const MODES = ["Fields", "JSON", ".env"] as const;
export type Mode = (typeof MODES)[number];
/** `isJson`: the value is a number, list, object or the like, and `text` is its JSON. */
export type Row = { id: number; name: string; text: string; isJson: boolean };
/** `rows` count in the mode Fields, and `text` in the others. `typed` is what the text was made from. */
export type Draft = { mode: Mode; rows: Row[]; text: string; typed: Fields };

let rowsMade = 0;
export const newRow = (name = "", text = "", isJson = false): Row => ({ id: rowsMade++, name, text, isJson });

export function draftOf(fields: Fields, mode: Mode): Draft {
  const rows = [...fields].map(([name, value]) => newRow(name, plain(value), typeof value !== "string"));
  const text = mode === "JSON" ? toJson(fields) : mode === ".env" ? toEnv(fields) : "";
  return { mode, rows: rows.length > 0 ? rows : [newRow()], text, typed: fields };
}

export function fieldsOf({ mode, rows, text, typed }: Draft): Fields {
  if (mode === "JSON") return fromJson(text);
  if (mode === ".env") return fromEnv(text, typed);
  const fields: Fields = new Map();
  for (const row of rows.filter((one) => one.name || one.text)) {
    if (!row.name && !typed.has("")) throw new Error("A field has a value, but no name.");
    if (fields.has(row.name)) throw new Error(`Two fields are named ${row.name}.`);
    // Some ways to copy, such as the middle button, take what a hidden value looks like, and tell no script.
    if (/^•+$/.test(row.text.trim()) && row.text !== typed.get(row.name)) {
      throw new Error(`The value of ${row.name} is only bullets. Show the values and copy it again, or edit as JSON if you mean them.`);
    }
    try {
      fields.set(row.name, row.isJson ? parse(row.text) : row.text);
    } catch {
      throw new Error(`The value of ${row.name} is not valid JSON. Correct it, or change its type to Text.`);
    }
  }
  return fields;
}
