//! Which keys each environment of a project has. No value is fetched for that, and a key is called missing only if an answer proves it.

import { messageOf } from "../lib/advice.ts";
import type { GuardedKey, KeyRotationList, ProjectEnvironment, ResolvedSecret, SecretDifference, SecretUsage } from "../lib/api-types.ts";
import { ask, cutOff, read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { items } from "../lib/format.ts";
import { parentOf, type Place, placeOf } from "../lib/kv.ts";
import { streaming } from "../lib/live.ts";
import { environmentOf, environmentPath, manages, type Project } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";
import { type Details, resolve } from "./api.ts";
import type { SeenAt } from "./batches.ts";

export type Rotation = KeyRotationList["rotations"][number];
/** A secret in one environment. */
export type Held = {
  environment: ProjectEnvironment;
  place: Place;
  /** `null`: the caller may not know. */
  keys: Set<string> | null;
  /** Changes whenever the secret does. */
  stamp: string;
  /** Why it shows no keys, although it exists. */
  closed: "deleted" | "client-encrypted" | null;
  mayRead: boolean;
  labels: Record<string, string>;
  empty: Set<string>;
  /** The secret that it inherits from. Only a reader learns this, and the rest below. */
  parent: string | undefined;
  inherited: Set<string>;
  /** For each key with references: what it refers to. */
  targets: Map<string, string[]>;
  /** For the keys of production that may be credentials, and whose values a test environment has too: that environment. */
  sameAs: Map<string, string>;
  /** The keys that have the placeholder of a guarded key: their own, an inherited one, or one that they refer to. */
  guarded: Map<string, GuardedKey>;
  rotations: Map<string, Rotation>;
  /** The keys whose value was declared leaked, and is not replaced yet. */
  leaked: Set<string>;
};
/** `name` is empty for the secret at the environment's own path. */
export type Secret = { name: string; keys: string[]; held: Held[] };
/** `secrets` are the first of `names`. `seenAt` has the versions of all secrets of the project, which are never newer than their keys. */
export type Keys = { names: string[]; secrets: Secret[]; seenAt: SeenAt; warnings: string[] };
/** A row of the grid. */
export type Key = { project: Details; secret: Secret; name: string; seenAt: SeenAt };
/** A cell of the grid. */
export type Spot = Key & { held: Held };
/** The answers of the last load, by the stamps of their secrets: the grid is polled, and seldom changes. */
export type Cache = Map<string, Promise<unknown>>;

type Row = Pick<Key, "secret" | "name">;
type Remember = <T>(key: string, load: () => Promise<T>) => Promise<T>;

export const DEFAULT_SECRET = "app";
const CACHE_MS_WITHOUT_EVENTS = 60_000;
/** No event tells of the use of a guarded key. */
const CACHE_MS_OF_LAST_USES = 300_000;

export const lacks = ({ keys }: Held, key: string): boolean => keys !== null && !keys.has(key);
/** Every role can at least propose a change. */
export const mayChange = (project: Project): boolean => project.role !== null && !cutOff.value;
export const labelOf = (secret: string, key: string): string => (secret && secret !== DEFAULT_SECRET ? `${key} of ${secret}` : key);
export const parentName = ({ parent = "" }: Held): string => environmentOf(parent)?.environment.name ?? parent;
export const overrides = ({ secret, name, held }: Spot): boolean =>
  !lacks(held, name) && !held.inherited.has(name) && secret.held.some(({ place, keys }) => place.path === held.parent && keys?.has(name));
/** The key's guard, if the key itself is guarded, and does not inherit or refer to one that is. */
export function ownGuard({ name, held }: Spot): GuardedKey | undefined {
  const guard = held.guarded.get(name);
  return guard?.owner === held.place.path && guard.owner_key === name ? guard : undefined;
}
/** By the end of the name, so that TOKEN_TTL is none. */
export const namesCredential = (key: string): boolean =>
  /(key|secret|token|password|passwd|passphrase|salt|dsn|credentials?|(^|_)(pass|pwd?|pin))$/i.test(key);
/** The name of a key's note in the custom metadata. */
export const noteLabel = (key: string): string => `note.${key}`;
/** The name of the label that lists, with commas, the only environments that a key belongs to. Promotions heed it too. */
export const onlyLabel = (key: string): string => `only.${key}`;
const findLabel = ({ held }: Secret, label: string) => held.map(({ labels }) => labels[label]).find(Boolean);
export const noteOf = ({ secret, name }: Row): string | undefined => findLabel(secret, noteLabel(name));
/** Whether the grid shows a preview beside its parent, in place of the permanent environments. */
export const showsPreview = ({ held }: Secret): boolean => held.some(({ environment }) => environment.preview);

/** The environments that a key is marked as belonging to, or `undefined` if it has no such mark. */
export function onlyIn({ secret, name }: Row): Held[] | undefined {
  const label = findLabel(secret, onlyLabel(name));
  if (!label || showsPreview(secret)) return undefined;
  const listed = items(label);
  return secret.held.filter(({ environment }) => [environment.name, ...environment.former_names].some((one) => listed.includes(one)));
}

/** Whether an environment lacks a key that it should have. A parent need not have the keys of its preview. */
export function isMissing(row: Row, held: Held): boolean {
  if (!lacks(held, row.name)) return false;
  if (showsPreview(row.secret)) return !!held.environment.preview;
  return onlyIn(row)?.includes(held) ?? true;
}

/** Notes, inherited keys and the values of references change without a new version. Without a `path`, any secret may have. */
export function forget(cache: Cache, path: string | null): void {
  for (const key of cache.keys()) if (!path || key.includes(JSON.stringify(path))) cache.delete(key);
}

const stampOf = ({ path, version, written_time: written, deleted }: SecretUsage) => [path, version, written, deleted];

const periodOf = (lengthMs: number) => Math.floor(Date.now() / lengthMs);

/** The secrets of an environment whose keys the caller may know, by their paths. `reports` are those of the whole project. */
async function secretsIn(project: Project, environment: string, reports: SecretUsage[], remember: Remember) {
  const folder = `${environmentPath(project, environment)}/`;
  const data = placeOf(`${folder}*`).api("data");
  const mayRead = (await rightsOn([data]))(data, "read");
  const stamp = JSON.stringify([
    folder,
    mayRead,
    reports.filter(({ path }) => `${path}/`.startsWith(folder)).map(stampOf),
    periodOf(CACHE_MS_OF_LAST_USES),
  ]);
  const resolved = await remember(stamp, () => resolve("keys", project, environment)).catch(unless(null, "denied"));
  return new Map(resolved?.secrets.map((secret) => [secret.path, secret]));
}

async function heldAt(
  environment: ProjectEnvironment,
  place: Place,
  report: SecretUsage | undefined,
  isWhole: boolean,
  found: ResolvedSecret | undefined,
): Promise<Held> {
  const [data, metadata, folder] = [place.api("data"), place.api("metadata"), parentOf(place.api("metadata"))];
  const may = await rightsOn([data, metadata, folder]);
  const mayRead = may(data, "read");
  const stamp = JSON.stringify([place.path, report && stampOf(report), mayRead]);
  const isAbsent = report ? report.deleted : isWhole && may(folder, "list") && may(metadata, "read");
  const keys = new Set(found?.keys);
  const isEncrypted = !!found?.encrypted;
  return {
    environment,
    place,
    keys: (found || isAbsent) && !isEncrypted ? keys : null,
    stamp,
    closed: report?.deleted ? "deleted" : isEncrypted ? "client-encrypted" : null,
    mayRead,
    labels: found?.labels ?? {},
    parent: found?.parent,
    inherited: new Set(found?.inherited),
    empty: new Set(found?.empty),
    targets: new Map(Object.entries(found?.targets ?? {})),
    sameAs: new Map(),
    guarded: new Map(found?.guarded?.map((guard) => [guard.key, guard])),
    rotations: new Map(),
    leaked: new Set(found?.leaked),
  };
}

/** Ports and flags are the same everywhere, and their marks would hide that of a reused password. */
function reusedKeys({ unchanged = [], unchanged_long: long = [], unexpanded }: SecretDifference, live: Held): string[] {
  const keys = [...long, ...unchanged.filter(namesCredential)];
  return keys.filter((key) => !live.empty.has(key) && !(unexpanded && live.targets.has(key)));
}

/** Returns warnings about what was not compared. */
async function markReused(project: Project, environments: ProjectEnvironment[], secrets: Secret[], remember: Remember): Promise<string[]> {
  // A comparison reads all values, and temporary access should list only the reads that its holder asked for.
  if (!manages(project)) return [];
  const columns = environments.flatMap(({ name, production, preview }, at) => {
    const readable = secrets.flatMap(({ held: { [at]: one } }) => (one?.mayRead && one.keys?.size ? one : []));
    return readable.length > 0 && !preview ? { name, production, readable, path: environmentPath(project, name) } : [];
  });
  const tests = columns.filter(({ production }) => !production);
  const comparisons = columns
    .filter(({ production }) => production)
    .flatMap((live) =>
      tests.map(async (test) => {
        const query = { with: live.path, recursive: true, all: true, expand: true };
        const compare = () => ask<SecretDifference>(`sys/secrets/diff/${test.path}`, "differences", query);
        const { rows } = await remember([...live.readable, ...test.readable].map(({ stamp }) => stamp).join(), compare);
        return { live, test, rows };
      }),
    );
  const unexpanded = new Set<string>();
  for (const { live, test, rows } of await Promise.all(comparisons)) {
    for (const held of live.readable) {
      const row = rows.find(({ to }) => to?.path === held.place.path);
      if (row?.unexpanded) unexpanded.add(`${live.name} and ${test.name}`);
      for (const key of row ? reusedKeys(row, held) : []) held.sameAs.set(key, test.name);
    }
  }
  if (unexpanded.size === 0) return [];
  return [
    `A reference cannot be read, so keys with references were not compared between ${[...unexpanded].join(", ")}. Show such a key to see why.`,
  ];
}

async function markRotated(project: Project, secrets: Secret[], remember: Remember): Promise<void> {
  const all = secrets.flatMap(({ held }) => held);
  const load = () => read<KeyRotationList>(`sys/rotations/${project.mount}${project.name}`);
  const { rotations } = await remember(`rotations ${periodOf(CACHE_MS_WITHOUT_EVENTS)} ${all.map(({ stamp }) => stamp).join()}`, load);
  const byPath = new Map(all.map((held) => [held.place.path, held]));
  for (const rotation of rotations) byPath.get(rotation.path)?.rotations.set(rotation.key, rotation);
}

/** Loads the keys of `environments`, which are the columns of the grid. */
export async function loadKeys(project: Project, environments: ProjectEnvironment[], limit: number, cache: Cache): Promise<Keys> {
  const unused = new Set(cache.keys());
  const period = streaming.value ? "" : periodOf(CACHE_MS_WITHOUT_EVENTS);
  const remember: Remember = <T>(stamps: string, load: () => Promise<T>) => {
    const key = stamps + period;
    const answer = cache.get(key) ?? load();
    cache.set(key, answer);
    unused.delete(key);
    answer.catch(() => cache.delete(key));
    return answer as Promise<T>;
  };
  const { rows, total, warnings } = await ask<SecretUsage>("sys/secrets/report", "secrets", { path: `${project.mount}${project.name}/` });
  const reports = new Map(rows.map((row) => [row.path, row]));
  const namesIn = (some: ProjectEnvironment[]) => {
    const roots = some.map(({ name }) => `${environmentPath(project, name)}/`);
    return rows.flatMap(({ path }) => roots.flatMap((root) => (`${path}/`.startsWith(root) ? path.slice(root.length) : [])));
  };
  if (namesIn(project.environments).length < rows.length)
    warnings.push(`Some secrets in ${project.mount}${project.name}/ are in no environment, and are not shown here.`);
  const names = [...new Set(namesIn(environments))].toSorted(
    (one, other) => Number(other === DEFAULT_SECRET) - Number(one === DEFAULT_SECRET) || one.localeCompare(other),
  );
  const columns = await Promise.all(environments.map(({ name }) => secretsIn(project, name, rows, remember)));
  const secretOf = async (name: string): Promise<Secret> => {
    const inEnvironment = (environment: ProjectEnvironment, at: number) => {
      const path = environmentPath(project, environment.name) + (name && `/${name}`);
      return heldAt(environment, placeOf(path), reports.get(path), rows.length === total, columns[at]?.get(path));
    };
    const held = await Promise.all(environments.map(inEnvironment));
    return { name, held, keys: [...new Set(held.flatMap(({ keys }) => Array.from(keys ?? [])))].toSorted() };
  };
  const secrets = await Promise.all(names.slice(0, limit).map(secretOf));
  const rotated = markRotated(project, secrets, remember).catch((error: unknown) => {
    warnings.push(`It is not known which keys rotate: ${messageOf(error)}`);
  });
  const uncompared = await markReused(project, environments, secrets, remember).catch((error: unknown) => [
    `Production was not compared with the other environments: ${messageOf(error)}`,
  ]);
  await rotated;
  for (const key of unused) cache.delete(key);
  const seenAt: SeenAt = (path) => {
    const report = reports.get(path);
    if (!report) return rows.length === total ? { version: 0 } : undefined;
    return report.deleted ? { version: 0 } : { version: report.version ?? 0, time: report.written_time };
  };
  return { names, secrets, seenAt, warnings: [...warnings, ...uncompared] };
}
