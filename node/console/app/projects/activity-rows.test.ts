import assert from "node:assert/strict";
import { test } from "node:test";
import type { ActivityEntry } from "../lib/api-types.ts";
import { renameOf, rowsOf } from "./activity-rows.ts";

const entry = (more: Partial<ActivityEntry>): ActivityEntry => ({
  time: "noon",
  by: "ann",
  kind: "secret",
  action: "changed",
  environment: "dev",
  name: "app",
  ...more,
});
const renamed = entry({ renamed: { from: "A", to: "B" }, keys: { added: ["B"], removed: ["A"], changed: [] } });
const renameIn = (...entries: ActivityEntry[]) => renameOf({ time: "noon", by: "ann", entries });

test("only the secrets that one person wrote at one moment are one row", () => {
  const entries = [entry({}), entry({ environment: "prod" }), entry({ by: "bob" }), entry({ by: "bob", kind: "share" })];
  assert.deepEqual(
    rowsOf(entries).map((row) => row.entries.length),
    [2, 1, 1],
  );
});

test("a rename includes the references that followed, and hides no other change", () => {
  assert.equal(renameIn(renamed, entry({ keys: { added: [], removed: [], changed: ["URL"] } }), renamed)?.entries.length, 2);
  assert.equal(renameIn(renamed, entry({ keys: { added: ["C"], removed: [], changed: [] } })), null);
});
