import assert from "node:assert/strict";
import { test } from "node:test";
import { ApiError } from "./errors.ts";
import { afterFailure, dataOf } from "./knowledge.ts";

const known = { state: "known", data: ["a"], at: 5 } as const;
const outage = new ApiError("unanswered", "a", "");

test("an outage keeps the data with its time, marked as outdated", () => {
  assert.deepEqual(afterFailure(afterFailure(known, outage), outage), { ...known, state: "outdated", error: outage });
});

test("a denial drops the data, and an outage does not bring it back", () => {
  const denied = afterFailure(known, new ApiError("denied", "a", "", "not_allowed"));
  assert.equal(dataOf(denied), undefined);
  assert.equal(afterFailure(denied, outage).state, "failed");
});
