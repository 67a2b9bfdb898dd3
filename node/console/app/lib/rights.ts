//! What the caller may do at a path. The console asks first and does not just try, since refusals raise alerts.

import type { WriteSysCapabilitiesSelfResponse } from "./api-types.ts";
import { cutOff, list, read, write } from "./api.ts";
import { unless } from "./errors.ts";
import type { Data } from "./derived.ts";

export type Rights = (path: string, ...anyOf: string[]) => boolean;
type Capabilities = Data<WriteSysCapabilitiesSelfResponse> | null;

const PATHS_AT_ONCE = 500;
const CHANGES = new Set(["create", "update", "patch", "delete"]);

/** The questions of one moment, such as those of all rows of a table, share a request. */
let gathering: { paths: Set<string>; answer: Promise<Capabilities> } | null = null;

function gather(): NonNullable<typeof gathering> {
  const paths = new Set<string>();
  const answer = Promise.resolve().then(() => {
    if (gathering?.paths === paths) gathering = null;
    return write<Capabilities>("sys/capabilities-self", { paths: [...paths] }).catch(unless(null, "denied"));
  });
  return { paths, answer };
}

/** If the token may not ask, everything is offered, and the server refuses. A node that is cut off offers no changes. */
export async function rightsOn(paths: string[]): Promise<Rights> {
  if (paths.length === 0) return () => false;
  if (!gathering || gathering.paths.size >= PATHS_AT_ONCE) gathering = gather();
  for (const path of paths) gathering.paths.add(path);
  const known = await gathering.answer;
  const isReadOnly = cutOff.value;
  return (path, ...anyOf) => {
    if (isReadOnly && anyOf.every((one) => CHANGES.has(one))) return false;
    return !known || (known[path] ?? []).some((one) => one === "root" || anyOf.includes(one));
  };
}

/** The result of `work`, or `null` if the caller lacks the capability for it. */
export async function ifAllowed<T>(path: string, capability: string, work: () => Promise<T>): Promise<T | null> {
  return (await rightsOn([path]))(path, capability) ? work().catch(unless(null, "denied")) : null;
}

/** `null` also if there is nothing. */
export const readIfAllowed = <T>(path: string): Promise<T | null> =>
  ifAllowed(path, "read", () => read<T>(path).catch(unless(null, "missing")));
export const listIfAllowed = (path: string): Promise<string[] | null> => ifAllowed(`${path}/`, "list", () => list(path));
