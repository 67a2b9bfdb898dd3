//! Files of keys, and `.env` text. The server reads and writes them, with the code of the command line.

import type { KeyFilePlace, KeyFilePlaces, KeyFileText, KeyFileValues } from "./api-types.ts";
import { type Answer, call } from "./api.ts";
import { type Fields, withTypesOf } from "./fields.ts";
import { stringify } from "./json.ts";

/** `references` says that the fields must be written with references. */
export type ReadKeys = { fields: Fields; references: boolean; warnings: string[] };
type Destination = {
  /** The secret or folder that gets the keys. */
  path?: string;
  present?: Iterable<string>;
  /** The path of the secret that has each key, if the keys may go to several. */
  homes?: Record<string, string>;
  /** Whether `${OTHER}` becomes a reference. */
  references?: boolean;
  /** The file is `.env` text whose values count as they are, even if they look like placeholders. */
  plain?: boolean;
};

const BYTES_MAX = 1 << 20;

const convert = <T>(route: string, body: object): Promise<Answer<T>> => call<T>("POST", `sys/key-files/${route}`, { body, asks: true });

async function encoded(file: File): Promise<{ name: string; content: string }> {
  if (file.size > BYTES_MAX) throw new Error(`${file.name} is too large: a secret has at most 1 MiB.`);
  const bytes = new Uint8Array(await file.arrayBuffer());
  return { name: file.name, content: btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join("")) };
}

export async function readFiles(files: File[], { present = [], ...into }: Destination): Promise<ReadKeys> {
  const body = { ...into, present: [...present], files: await Promise.all(files.map(encoded)) };
  const { data, warnings } = await convert<KeyFileValues>("read", body);
  return { fields: new Map(Object.entries(data.values)), references: data.references, warnings: warnings ?? [] };
}

/** Returns for each file the environments that it may go to. A file whose name mentions none is meant for `usual`. */
export async function placeFiles(files: File[], project: string, usual: string | undefined): Promise<KeyFilePlace[]> {
  const body = { project, default_environment: usual, files: await Promise.all(files.map(encoded)) };
  return (await convert<KeyFilePlaces>("place", body)).data.files;
}

/** `.env` has only texts, so a value gets the type that it has in `typed`, if it can be read as one of that type. */
export async function readEnv(text: string, typed: Fields = new Map()): Promise<ReadKeys> {
  const read = await readFiles([new File([text], ".env")], { present: typed.keys(), plain: true });
  return { ...read, fields: withTypesOf(typed, read.fields) };
}

/** Whether a text that is pasted in place of a name has values in it. */
export const isPastedKeys = (text: string): boolean => /^\s*\{\s*"/.test(text) || /[=\r\n]/.test(text.trim());
export const readPasted = (text: string): Promise<ReadKeys> => readFiles([new File([text], "pasted.env")], {});

export async function writeEnv(fields: Fields): Promise<{ text: string; warnings: string[] }> {
  const { data, warnings } = await convert<KeyFileText>("write", { json: stringify(Object.fromEntries(fields)) });
  return { text: data.text, warnings: warnings ?? [] };
}
