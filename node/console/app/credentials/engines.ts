//! The mounts of an engine, and the roles or keys in them that the caller can find.

import { read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { ifAllowed, listIfAllowed, readIfAllowed } from "../lib/rights.ts";
import { me, type Mount } from "../lib/session.ts";

export const mountsOf = (...types: string[]): Mount[] => me().engines.filter((mount) => types.includes(mount.type));

/** `summary` is `null` if the caller may not read the item. */
export type Item<Summary> = { name: string; summary: Summary | null };

/** How many names the server puts into a page with details. */
const PAGE_ROWS = 500;

/** Returns the names that the caller's policies have at one of the endpoints `used`. */
function namesInPolicies(mount: string, used: string[]): string[] {
  const named = used.flatMap((endpoint) => {
    const prefix = `${mount}${endpoint}/`;
    return me()
      .rules.filter(({ path }) => path.startsWith(prefix) && !path.endsWith("*"))
      .map(({ path }) => path.slice(prefix.length));
  });
  return [...new Set(named)];
}

/** Lists `mount + listed`. A caller who may not do so gets the names that their policies have at the endpoints `used`. */
export async function namesIn(mount: string, listed: string, ...used: string[]): Promise<string[]> {
  return (await listIfAllowed(mount + listed)) ?? namesInPolicies(mount, used);
}

async function listItems<Summary>(path: string): Promise<Item<Summary>[]> {
  const items: Item<Summary>[] = [];
  for (;;) {
    const query = { list: true, detailed: true, after: items.at(-1)?.name };
    const page = await read<{ keys: string[]; key_info?: Record<string, Summary> }>(path, query).catch(unless(null, "missing"));
    const summaries = new Map(Object.entries(page?.key_info ?? {}));
    const names = page?.keys ?? [];
    items.push(...names.map((name) => ({ name, summary: summaries.get(name) ?? null })));
    if (names.length < PAGE_ROWS) return items;
  }
}

/** Like `namesIn`, with each item's summary. Only the few items that a policy names are read one by one. */
export async function itemsIn<Summary>(mount: string, listed: string, ...used: string[]): Promise<Item<Summary>[]> {
  const path = mount + listed;
  const readItem = async (name: string) => ({ name, summary: await readIfAllowed<Summary>(`${path}/${name}`) });
  return (await ifAllowed(`${path}/`, "list", () => listItems<Summary>(path))) ?? Promise.all(namesInPolicies(mount, used).map(readItem));
}
