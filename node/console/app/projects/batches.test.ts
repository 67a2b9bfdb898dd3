import assert from "node:assert/strict";
import { test } from "node:test";
import type { ChangeRow } from "../lib/api-types.ts";
import { editOf, seenIn, withSeen } from "./batches.ts";

const fields = (object: Record<string, string>) => new Map(Object.entries(object));

test("an edit has only the keys that differ", () => {
  const edit = editOf("app", fields({ A: "1", B: "2", C: "3" }), fields({ A: "1", B: "4" }), []);
  assert.deepEqual(edit, { secret: "app", set: { B: "4" }, remove: ["C"], references: false });
  assert.equal(editOf("app", fields({ A: "${#B}" }), fields({ A: "1" }), []).replace_references, true);
  assert.throws(() => editOf("app", fields({ A: "1" }), fields({ A: "1" }), []), /Nothing was changed/);
});

test("a new name is the server's rename, and is never mixed with other changes", () => {
  assert.deepEqual(editOf("", fields({ A: "1" }), fields({ B: "1" }), ["A"]), { secret: "", action: "rename", key: "A", to: "B" });
  assert.throws(() => editOf("", fields({ A: "1" }), fields({ B: "2" }), ["A"]), /Rename A in a step of its own/);
});

test("a promotion that only adds keys has seen its target's version, unless that is deleted", () => {
  const row = { action: "promote", added: ["HIDDEN"], changed: [], base_version: 3 };
  const seen = seenIn([
    { ...row, path: "preview" },
    { ...row, path: "deleted", base_deleted: true },
  ] as unknown as ChangeRow[]);
  assert.deepEqual([seen.get("preview"), seen.get("deleted")], [{ version: 3 }, { version: 0 }]);
});

test("an edit names the versions of its target and its source, also an absent one", () => {
  const seen = new Map([
    ["prod/app", { version: 0 }],
    ["dev/app", { version: 7 }],
  ]);
  const batch = { environment: "prod", from: "dev", changes: [{ secret: "app" }, { secret: "unseen" }] };
  const { changes } = withSeen(batch, (path) => seen.get(path), String);
  assert.equal(JSON.stringify(changes), '[{"secret":"app","seen_version":0,"seen_from_version":7},{"secret":"unseen"}]');
});
