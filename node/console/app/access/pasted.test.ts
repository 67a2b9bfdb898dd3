import assert from "node:assert/strict";
import { test } from "node:test";
import { refuseToken } from "./pasted.ts";

test("a token is refused, and a name with a dot is not", () => {
  for (const prefix of ["s", " hvs", "b"]) assert.throws(() => refuseToken(`${prefix}.${"A".repeat(24)}`), /looks like a token/);
  for (const name of ["ann.smith", "s.miller", "A".repeat(24), undefined]) refuseToken(name);
});
