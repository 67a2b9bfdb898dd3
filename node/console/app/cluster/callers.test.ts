import assert from "node:assert/strict";
import { test } from "node:test";
import { byCaller } from "./callers.ts";

const day = (number: number) => `2030-01-0${number}T00:00:00Z`;
const row = (who: string, path: string, count: number, first: number, last: number) => ({
  who,
  path,
  count,
  first: day(first),
  last: day(last),
  entity_id: null,
  owner: null,
  version: null,
  accessor_hash: null,
});

test("a caller's paths and versions are summed up, and the rare caller comes first", () => {
  const callers = byCaller([row("web", "a", 1000, 2, 3), row("web", "a", 40, 1, 2), row("web", "b", 10, 2, 5), row("ann", "a", 1, 4, 4)]);
  assert.deepEqual(
    callers.map(({ who, count, paths, first, last }) => [who, count, paths.size, first, last]),
    [
      ["ann", 1, 1, day(4), day(4)],
      ["web", 1050, 2, day(1), day(5)],
    ],
  );
});
