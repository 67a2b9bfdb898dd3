//! Secrets in both versions of the key-value engine, by the paths that people use: `secret/shop/db`, without `data/`.

import type { GuardedKey, KvSubkeys, SecretVersion, VersionMetadata, VersionedSecret } from "./api-types.ts";
import { type Answer, call, list, perform, posting, type Query, read, type Write } from "./api.ts";
import { hasReason, unless } from "./errors.ts";
import type { With } from "./derived.ts";
import { type Fields, mergePatch } from "./fields.ts";
import { shellWord } from "./format.ts";
import type { JsonObject } from "./json.ts";
import { ifAllowed } from "./rights.ts";
import { link } from "./router.ts";
import { me, type Mount } from "./session.ts";

/** A secret, or a folder if `path` ends in a slash. `api` gives its path at one of the engine's endpoints. */
export type Place = { path: string; mount: string; name: string; isVersioned: boolean; api: (endpoint: string) => string };
/** `version` is for check-and-set: 0 if the secret is new, and missing if it is not known. */
export type Snapshot = {
  fields: Fields;
  version: number | undefined;
  references?: boolean;
  writtenAt?: string | undefined;
  guarded?: GuardedKey[] | undefined;
};
/** `version` is the new one, if the engine has versions. */
export type Written = { version: number | undefined; warnings: string[] };

const ANCESTORS_MAX = 8;
const FIRST_PAGE = 1000;
const LATER_PAGES = 50_000;

export const stores = (): Mount[] => me().engines.filter((mount) => ["kv", "generic"].includes(mount.type));
export const secretLink = (path: string, query?: Parameters<typeof link>[1]): string => link(`secrets/${path}`, query);
export const parentOf = (path: string): string => path.replace(/[^/]*\/?$/, "");
export const nameOf = (path: string): string => path.slice(parentOf(path).length);
export const isDeleted = (version: VersionMetadata): boolean =>
  version.deletion_time !== "" && Date.parse(version.deletion_time) <= Date.now() + 5000;

export function findPlace(path: string): Place | null {
  const found = stores().find((mount) => path.startsWith(mount.path));
  if (!found) return null;
  const [mount, name, isVersioned] = [found.path, path.slice(found.path.length), found.options?.version === "2"];
  return { path, mount, name, isVersioned, api: (endpoint) => (isVersioned ? `${mount}${endpoint}/${name}` : path) };
}

export function placeOf(path: string): Place {
  const place = findPlace(path);
  if (!place) throw new Error(`“${path}” is in no store of secrets that you may use. A path begins with its store, such as secret/.`);
  return place;
}

const snapshotOf = (stored: VersionedSecret | undefined): Snapshot => ({
  fields: new Map(Object.entries(stored?.data ?? {})),
  version: stored?.metadata.version ?? 0,
  references: stored?.metadata.references ?? false,
  writtenAt: stored?.metadata.created_time,
  guarded: stored?.metadata.guarded,
});

async function readVersion(place: Place, query: Query): Promise<Snapshot> {
  if (place.isVersioned) return snapshotOf(await read<VersionedSecret>(place.api("data"), query));
  return { fields: new Map(Object.entries(await read<JsonObject>(place.path))), version: undefined };
}

/** As programs get it, with its references expanded. Never write this back. */
export const readSecret = (place: Place, version?: number): Promise<Snapshot> => readVersion(place, { version });
/** As it was written. */
export const readRaw = (place: Place, version?: number): Promise<Snapshot> => readVersion(place, { version, raw: true });

/** As it was written, with the keys that it inherits. A parent that is gone, or may not be read, adds none. Never write this back. */
export async function readWithInherited(place: Place, version?: number, depth = 0): Promise<Fields> {
  const { fields, references } = await readRaw(place, version);
  const inheritance = references && depth < ANCESTORS_MAX ? fields.get("*") : undefined;
  const parent = typeof inheritance === "string" && findPlace(/^\$\{(.+)#\*\}$/.exec(inheritance)?.[1] ?? "");
  if (!parent) return fields;
  const inherited = await readWithInherited(parent, undefined, depth + 1).catch(unless(null, "missing", "denied"));
  // A null hides an inherited key.
  return new Map([...new Map([...(inherited ?? []), ...fields])].filter(([, value]) => value !== null));
}

/** What a write would replace, as it was written. That has no fields if the secret is new, or its newest version deleted. */
export async function readNewest(place: Place): Promise<Snapshot> {
  if (!place.isVersioned) return readRaw(place).catch(unless({ fields: new Map(), version: undefined }, "missing"));
  // The answer 404 for a deleted version has its number.
  return snapshotOf((await call<VersionedSecret | undefined>("GET", place.api("data"), { query: { raw: true }, accepts: "missing" })).data);
}

/** The names of its fields, which is no read of the secret. */
export async function readNames(place: Place, version?: number | null): Promise<string[]> {
  return Object.keys((await read<With<KvSubkeys, "subkeys">>(place.api("subkeys"), { version, depth: 1 })).subkeys);
}

const writtenOf = ({ data, warnings }: Answer<SecretVersion | undefined>): Written => ({
  version: data?.version,
  warnings: warnings ?? [],
});

export const sendVersion = async (write: Write): Promise<Written> => writtenOf(await perform(write));

/** `from` is the version that the fields were made from: the new one keeps its form for the clouds' clients, but not its `references`. */
export function secretWrite(place: Place, fields: Fields, cas: number | undefined, from: number | undefined, references?: boolean): Write {
  const data = Object.fromEntries(fields);
  const body = place.isVersioned ? { data, options: { cas, from_version: from, references } } : data;
  return posting(place.api("data"), body);
}

/** For a caller who has `patch`, but not `update`. */
export function secretPatch(place: Place, base: Snapshot, fields: Fields, references?: boolean): Write {
  const body = { data: mergePatch(base.fields, fields), options: { cas: base.version, references } };
  return { method: "PATCH", path: place.api("data"), options: { body, headers: { "Content-Type": "application/merge-patch+json" } } };
}

/** What the clouds' clients would get instead, if these fields do not fit the form of the version that they were made from. */
export function changeOfForm(from: VersionMetadata | undefined, before: Fields, after: Fields): string | null {
  const [was, is] = [before, after].map((fields) => (fields.size === 1 ? fields.get("value") : undefined));
  if (!from?.form || from.form === "json" || typeof was !== "string") return null;
  const instead = `instead of ${from.form === "binary" ? "binary data" : "a plain text"}`;
  if (typeof is !== "string") return `a JSON object ${instead}. To keep the form, have only the field “value”, as a text.`;
  const isBase64 = is.length % 4 === 0 && /^[A-Za-z0-9+/]*([AEIMQUYcgkosw048]=|[AQgw]==)?$/.test(is);
  return from.encoding && !isBase64 ? `a plain text ${instead}, since the value is not in Base64.` : null;
}

export const encryptedRefusal = ({ path }: Place): string =>
  `This secret is encrypted by its client, so the console cannot edit it. Use the command line: conclave kv edit ${shellWord(path)}`;

export const isConflict = (error: unknown): boolean => hasReason(error, "cas_mismatch");

/** All names in a folder. `partial` gets the first page of a large one. */
export async function listFolder(place: Place, partial?: (names: string[]) => void): Promise<string[]> {
  let names: string[] = [];
  let limit: number | "max" = FIRST_PAGE;
  for (;;) {
    let page;
    try {
      page = await list(place.api("metadata"), { limit, after: names.at(-1) });
    } catch (error) {
      // A policy may limit the size of pages.
      if (limit === "max" || !hasReason(error, "denied")) throw error;
      limit = "max";
      continue;
    }
    if (page.length === 0 || page.at(-1) === names.at(-1)) return names;
    names = names.concat(page);
    if (limit !== "max" && page.length < limit) return names;
    if (limit === FIRST_PAGE) limit = LATER_PAGES;
    partial?.(names);
  }
}

/** `null`: the caller may not list the folder. */
export function listIfPossible(place: Place, partial?: (names: string[]) => void): Promise<string[] | null> {
  return ifAllowed(place.api("metadata"), "list", () => listFolder(place, partial));
}

/** Whether its folder has the secret, which is no read of it. `null`: the caller may not list the folder. */
export async function isListed({ path }: Place): Promise<boolean | null> {
  return (await listIfPossible(placeOf(parentOf(path))))?.includes(nameOf(path)) ?? null;
}

/** The names in a folder that the caller's policies mention: the way down for somebody who may not list it. */
export function namedByRules(place: Place): string[] {
  const prefixes = [place.api("data"), place.api("metadata")];
  const names = me().rules.flatMap(({ path }) => {
    const prefix = prefixes.find((one) => path.startsWith(one));
    return (prefix && /^[^/*]+(\/|$)/.exec(path.slice(prefix.length))?.[0]) || [];
  });
  return [...new Set(names)].toSorted();
}
