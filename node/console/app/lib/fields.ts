//! The fields of a secret: as JSON, their differences, and the merge of two edits.

import { isObject, type Json, type JsonObject, parse, parseStrict, plain, stringify, typeOf } from "./json.ts";
import { visibleText } from "./key-name.ts";

/** A map, since a field may be named `__proto__` or `constructor`. */
export type Fields = Map<string, Json>;
export type Change = { name: string; before: Json | undefined; after: Json | undefined };

const SPACE_AT_AN_END = /^[^\S\r\n]|[^\S\r\n]$/;

export function fromJson(text: string): Fields {
  const value = parseStrict(text);
  if (!isObject(value)) throw new Error('A secret is a JSON object, such as {"password": "…"}.');
  return new Map(Object.entries(value));
}

export const toJson = (fields: Fields): string => stringify(Object.fromEntries(fields), 2);

function withTypeOf(known: Json | undefined, given: Json): Json {
  if (known === undefined || typeof known === "string" || typeof given !== "string") return given;
  try {
    const value = parse(given);
    return typeOf(value) === typeOf(known) ? value : given;
  } catch {
    return given;
  }
}

/** Gives each text of `fields` the type that its field has in `typed`, if it can be read as one of that type. */
export const withTypesOf = (typed: Fields, fields: Fields): Fields =>
  new Map([...fields].map(([name, value]) => [name, withTypeOf(typed.get(name), value)]));

/** The server sorts the names in objects, so their order is no difference. */
export function same(one: Json | undefined, other: Json | undefined): boolean {
  if (one === undefined || other === undefined) return one === other;
  if (isObject(one) && isObject(other)) return changes(new Map(Object.entries(one)), new Map(Object.entries(other))).length === 0;
  if (Array.isArray(one) && Array.isArray(other)) return one.length === other.length && one.every((item, at) => same(item, other[at]));
  return stringify(one) === stringify(other);
}

export function changes(before: Fields, after: Fields): Change[] {
  const names = [...new Set([...before.keys(), ...after.keys()])];
  const all = names.map((name) => ({ name, before: before.get(name), after: after.get(name) }));
  return all.filter((change) => !same(change.before, change.after));
}

/** Whether a secret with these fields was written by `conclave kv put -encrypt`. */
export const isClientEncrypted = (fields: Fields | Set<string>): boolean => fields.has("conclave_encrypted") && fields.has("ciphertext");

/** The JSON merge patch that leads from one set of fields to the other. */
export function mergePatch(from: Fields, to: Fields): JsonObject {
  const entries = changes(from, to).map(({ name, before, after }): [string, Json] => {
    if (after === null) throw new Error(`You may only patch this secret, and a patch cannot set ${name} to null.`);
    if (!isObject(after)) return [name, after ?? null];
    return [name, mergePatch(new Map(Object.entries(isObject(before) ? before : {})), new Map(Object.entries(after)))];
  });
  return Object.fromEntries(entries);
}

/** What a person should know of a change whose values are hidden, or look the same. Only a dry run knows `isExpanded`. */
export function notesOn({ name, before, after }: Change, isExpanded?: boolean): string[] {
  const notes = isExpanded ? ["Has a reference, which is expanded for readers."] : [];
  if (after === undefined) return notes;
  if (before !== undefined && typeOf(before) !== typeOf(after)) notes.push(`Was ${typeOf(before)}, and is now ${typeOf(after)}.`);
  if (SPACE_AT_AN_END.test(name)) notes.push("Its name begins or ends with a space.");
  if (before === undefined && name.includes("=")) notes.push("Its name has a “=”. Names are never hidden.");
  if (visibleText(name + plain(after)) !== name + plain(after)) notes.push("Has an invisible character.");
  if (typeof after !== "string") return notes;
  if (SPACE_AT_AN_END.test(after)) notes.push("Its value begins or ends with a space.");
  if (after.includes("•••")) notes.push("Has bullets, as the copy of a hidden value would.");
  if (after.includes("\n")) notes.push("Has line breaks.");
  // Browsers drop them from any text area that is typed in.
  if (typeof before === "string" && before.includes("\r") && !after.includes("\r")) {
    notes.push("Loses its carriage returns (CRLF). Edit it as JSON to keep them.");
  }
  if (isExpanded === false && after.includes("${"))
    notes.push("Has ${…}, which is stored as it is, and not expanded. A reference to another key looks like ${#KEY}.");
  return notes;
}

/** Puts my changes of `base` on top of `theirs`. `conflicts` are the fields that both have changed, in different ways. */
export function merge(base: Fields, mine: Fields, theirs: Fields): { merged: Fields; conflicts: string[] } {
  const merged = new Map(theirs);
  const conflicts = [];
  for (const { name, before, after } of changes(base, mine)) {
    if (!same(theirs.get(name), before) && !same(theirs.get(name), after)) conflicts.push(name);
    assign(merged, name, after);
  }
  return { merged, conflicts };
}

export function assign(fields: Fields, name: string, value: Json | undefined): void {
  if (value === undefined) fields.delete(name);
  else fields.set(name, value);
}

/** 32 letters and digits, which need no quoting anywhere: 190 bits. */
export function randomPassword(): string {
  let password = "";
  while (password.length < 32) {
    // Dropping the other bytes leaves each character equally likely.
    password += String.fromCharCode(...crypto.getRandomValues(new Uint8Array(128))).replace(/[^A-Za-z0-9]/g, "");
  }
  return password.slice(0, 32);
}

/** Leaves the placeholders of guarded keys out of fields that go into a file, where they would not work, and says so. */
export function withoutGuarded(fields: Fields, guarded: { key: string }[] = []): { fields: Fields; warnings: string[] } {
  const names = guarded.map(({ key }) => key);
  const warnings = names.length > 0 ? [`Guarded keys work only under "conclave run", and are left out: ${names.join(", ")}`] : [];
  return { fields: new Map([...fields].filter(([name]) => !names.includes(name))), warnings };
}
