//! The mounts of an engine, and the roles or keys in them that the caller can find.

import { listIfAllowed } from "../lib/rights.ts";
import { me, type Mount } from "../lib/session.ts";

export const mountsOf = (...types: string[]): Mount[] => me().engines.filter((mount) => types.includes(mount.type));

/** For a caller who may not list `mount + listed`: the names that their policies have at one of the endpoints `used`. */
export async function namesIn(mount: string, listed: string, ...used: string[]): Promise<string[]> {
  const named = used.flatMap((endpoint) => {
    const prefix = `${mount}${endpoint}/`;
    return me()
      .rules.filter(({ path }) => path.startsWith(prefix) && !path.endsWith("*"))
      .map(({ path }) => path.slice(prefix.length));
  });
  return (await listIfAllowed(mount + listed)) ?? [...new Set(named)];
}
