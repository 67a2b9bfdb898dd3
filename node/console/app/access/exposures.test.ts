import assert from "node:assert/strict";
import { test } from "node:test";
import { COULD_READ, mergeExposures } from "./exposures.ts";

const row = (path: string, reason: string) => ({ path, reason, reads: null, advice: null });

test("each secret is listed once, with its strongest reason, and the urgent ones first", () => {
  const last = [row("a", COULD_READ), row("b", "has written it")];
  const earlier = [row("a", "has read"), row("b", COULD_READ), row("c", COULD_READ)];
  assert.deepEqual(mergeExposures(last, earlier), [row("b", "has written it"), row("a", "has read"), row("c", COULD_READ)]);
});
