//! Lists of users, roles, groups and entities, each in a few requests however long it is.

import type { ReviewAssignedPolicies } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { unless } from "../lib/errors.ts";
import { ifAllowed } from "../lib/rights.ts";

const PAGE_ROWS = 50_000;

/** Returns the entries of a list with details, by their IDs. */
export async function described<T>(path: string): Promise<[string, T][]> {
  const found = await ifAllowed(`${path}/`, "list", () =>
    read<{ key_info?: Record<string, T> }>(path, { list: true }).catch(unless(null, "missing")),
  );
  return Object.entries(found?.key_info ?? {});
}

async function assignmentsIn(folder: string): Promise<ReviewAssignedPolicies["assignments"]> {
  const pages = [];
  let after: string | null = "";
  while (after !== null) {
    const page: ReviewAssignedPolicies = await read("sys/access/assigned", { folder, after, limit: PAGE_ROWS });
    pages.push(page.assignments);
    after = page.next;
  }
  return pages.flat();
}

/** Adds to each row the policies that are stored at its path. They are `undefined` if the caller may not read it. */
export async function withPolicies<Row extends { path: string }>(rows: Row[]): Promise<(Row & { policies: string[] | undefined })[]> {
  const folders = new Set(rows.map(({ path }) => path.slice(0, path.lastIndexOf("/"))));
  const assignments = (await Promise.all([...folders].map(assignmentsIn))).flat();
  const byPath = new Map(assignments.map(({ path, policies }) => [path, policies]));
  return rows.map((row) => ({ ...row, policies: byPath.get(row.path) }));
}
