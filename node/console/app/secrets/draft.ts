//! What is typed in the editor, in each of its three forms.

import { messageOf } from "../lib/advice.ts";
import { type Fields, fromJson, toJson } from "../lib/fields.ts";
import { type Json, parseStrict, plain } from "../lib/json.ts";
import { readEnv, writeEnv } from "../lib/key-files.ts";

export const MODES = ["Fields", "JSON", ".env"] as const;
export type Mode = (typeof MODES)[number];
/** `isJson`: the value is a number, list, object or the like, and `text` is its JSON. */
export type Row = { id: number; name: string; text: string; isJson: boolean };
/** `rows` count in the mode Fields, and `text` in the others. `typed` is what the text was made from. */
export type Draft = { mode: Mode; rows: Row[]; text: string; typed: Fields };

let rowsMade = 0;
export const newRow = (name = "", text = "", isJson = false): Row => ({ id: rowsMade++, name, text, isJson });

export function draftOf(fields: Fields, mode: "Fields" | "JSON" = "Fields"): Draft {
  const rows = [...fields].map(([name, value]) => newRow(name, plain(value), typeof value !== "string"));
  return { mode, rows: rows.length > 0 ? rows : [newRow()], text: mode === "JSON" ? toJson(fields) : "", typed: fields };
}

/** Like `draftOf`, in any mode. The server writes `.env`. */
export async function draftIn(fields: Fields, mode: Mode): Promise<Draft> {
  return mode === ".env" ? { ...draftOf(fields), mode, text: (await writeEnv(fields)).text } : draftOf(fields, mode);
}

function jsonOf({ name, text }: Row): Json {
  try {
    return parseStrict(text);
  } catch (error) {
    // The browser's own message quotes the text.
    const problem = error instanceof SyntaxError ? "Correct it, or change its type to Text." : messageOf(error);
    throw new Error(`The value of ${name} is not valid JSON. ${problem}`, { cause: error });
  }
}

/** Returns the fields of a draft in any mode. The server reads `.env`. */
export async function fieldsOf(draft: Draft): Promise<Fields> {
  return draft.mode === ".env" ? (await readEnv(draft.text, draft.typed)).fields : typedFields(draft);
}

export const draftAs = async (draft: Draft, mode: Mode): Promise<Draft> => draftIn(await fieldsOf(draft), mode);

/** Returns the fields of a draft in the mode Fields or JSON. */
export function typedFields({ mode, rows, text, typed }: Draft): Fields {
  if (mode !== "Fields") return fromJson(text);
  const fields: Fields = new Map();
  for (const row of rows.filter((one) => one.name || one.text)) {
    if (!row.name && !typed.has("")) throw new Error("A field has a value, but no name.");
    if (fields.has(row.name)) throw new Error(`Two fields are named ${row.name}.`);
    // Some ways to copy, such as the middle button, take what a hidden value looks like, and tell no script.
    if (/^•+$/.test(row.text.trim()) && row.text !== typed.get(row.name)) {
      throw new Error(`The value of ${row.name} is only bullets. Show the values and copy it again, or edit as JSON if you mean them.`);
    }
    fields.set(row.name, row.isJson ? jsonOf(row) : row.text);
  }
  return fields;
}
