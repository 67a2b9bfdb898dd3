//! Which keys each environment of a project has. No value is fetched for that, and a key is called missing only if an answer proves it.

import type { ProjectEnvironment, SecretDifference, SecretUsage } from "../lib/api-types.ts";
import { ask, unless } from "../lib/api.ts";
import { messageOf } from "../lib/format.ts";
import { parentOf, type Place, placeOf, readNames } from "../lib/kv.ts";
import { environmentPath, manages, type Project } from "../lib/projects.ts";
import { rightsOn } from "../lib/rights.ts";

/** A secret in one environment. */
export type Held = {
  environment: ProjectEnvironment;
  place: Place;
  /** `null`: the caller may not know. */
  keys: string[] | null;
  /** Changes whenever the secret does. */
  stamp: string;
  isDeleted: boolean;
  mayRead: boolean;
  /** For the keys of production whose values a test environment has too: that environment. */
  sameAs: Map<string, string>;
};
/** `name` is empty for the secret at the environment's own path. */
export type Secret = { name: string; keys: string[]; held: Held[] };
/** `secrets` are the first of `names`. */
export type Keys = { names: string[]; secrets: Secret[]; warnings: string[] };
/** The answers of the last load, by what they depend on: the grid is polled, and seldom changes. */
export type Cache = { current: Map<string, unknown> };

type Remember = <T>(key: string, load: () => Promise<T>) => Promise<T>;

export const DEFAULT_SECRET = "app";
export const lacks = ({ keys }: Held, key: string): boolean => keys !== null && !keys.includes(key);

async function heldAt(
  environment: ProjectEnvironment,
  place: Place,
  report: SecretUsage | undefined,
  isWhole: boolean,
  remember: Remember,
): Promise<Held> {
  const [data, subkeys, metadata, folder] = [
    place.api("data"),
    place.api("subkeys"),
    place.api("metadata"),
    parentOf(place.api("metadata")),
  ];
  const may = await rightsOn([data, subkeys, metadata, folder]);
  const stamp = JSON.stringify([place.path, report?.version, report?.written_time, report?.deleted]);
  const keysOf = async () => {
    if (!report) return isWhole && may(folder, "list") && may(metadata, "read") ? [] : null;
    if (report.deleted) return [];
    return may(subkeys, "read") ? remember(stamp, () => readNames(place, report.version)).catch(unless(null, 403, 404)) : null;
  };
  return { environment, place, keys: await keysOf(), stamp, isDeleted: !!report?.deleted, mayRead: may(data, "read"), sameAs: new Map() };
}

async function markShared(project: Project, secrets: Secret[], remember: Remember): Promise<void> {
  // Access for a time is for what its holder asks to see.
  if (!manages(project)) return;
  const columns = project.environments.map(({ name, production }, at) => {
    const readable = secrets.flatMap(({ held: { [at]: one } }) => (one?.mayRead && one.keys?.length ? one : []));
    return { name, production, readable, path: environmentPath(project, name) };
  });
  for (const live of columns.filter(({ production, readable }) => production && readable.length > 0)) {
    for (const test of columns.filter(({ production, readable }) => !production && readable.length > 0)) {
      const query = { with: live.path, recursive: true, all: true };
      const compare = () => ask<SecretDifference>(`sys/secrets/diff/${test.path}`, "differences", query);
      const { rows } = await remember([...live.readable, ...test.readable].map(({ stamp }) => stamp).join(), compare);
      for (const { place, sameAs } of live.readable)
        rows.find(({ to }) => to?.path === place.path)?.unchanged?.forEach((key) => sameAs.set(key, test.name));
    }
  }
}

export async function loadKeys(project: Project, limit: number, cache: Cache): Promise<Keys> {
  const used = new Map<string, unknown>();
  const remember: Remember = async <T>(key: string, load: () => Promise<T>) =>
    used.set(key, cache.current.get(key) ?? (await load())).get(key) as T;
  const { rows, total, warnings } = await ask<SecretUsage>("sys/secrets/report", "secrets", { path: `${project.mount}${project.name}/` });
  const reports = new Map(rows.map((row) => [row.path, row]));
  const roots = project.environments.map(({ name }) => `${environmentPath(project, name)}/`);
  const found = rows.flatMap(({ path }) => roots.flatMap((root) => (`${path}/`.startsWith(root) ? path.slice(root.length) : [])));
  if (found.length < rows.length)
    warnings.push(`Some secrets in ${project.mount}${project.name}/ are in no environment, and are not shown here.`);
  const names = [...new Set(found)].toSorted(
    (one, other) => Number(other === DEFAULT_SECRET) - Number(one === DEFAULT_SECRET) || one.localeCompare(other),
  );
  const secretOf = async (name: string): Promise<Secret> => {
    const inEnvironment = (environment: ProjectEnvironment) => {
      const path = environmentPath(project, environment.name) + (name && `/${name}`);
      return heldAt(environment, placeOf(path), reports.get(path), rows.length === total, remember);
    };
    const held = await Promise.all(project.environments.map(inEnvironment));
    return { name, held, keys: [...new Set(held.flatMap(({ keys }) => keys ?? []))].toSorted() };
  };
  const secrets = await Promise.all(names.slice(0, limit).map(secretOf));
  await markShared(project, secrets, remember).catch((error: unknown) =>
    warnings.push(`Production was not compared with the other environments: ${messageOf(error)}`),
  );
  cache.current = used;
  return { names, secrets, warnings };
}
