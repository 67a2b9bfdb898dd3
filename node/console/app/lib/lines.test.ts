import assert from "node:assert/strict";
import { test } from "node:test";
import { compareLines } from "./lines.ts";

const shown = (before: string, after: string) =>
  compareLines(before, after).map((line) => (line.kind === "skipped" ? line.count : `${line.kind} ${line.text}`));

test("one changed line of 80 is shown with two lines around it", () => {
  const lines = Array.from({ length: 80 }, (_, at) => String(at));
  const expected = [38, "same 38", "same 39", "removed 40", "added new", "same 41", "same 42", 37];
  assert.deepEqual(shown(lines.join("\n"), lines.with(40, "new").join("\n")), expected);
});

test("a line's ending is a difference", () => {
  assert.deepEqual(shown("a\r\nb", "a\nb\n"), ["removed a\r", "added a", "same b", "added "]);
});
