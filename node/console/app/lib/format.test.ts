import assert from "node:assert/strict";
import { test } from "node:test";
import { duration, relative } from "./format.ts";

test("a duration has its two largest units", () => {
  const texts = [0, 59, 90, 3600, 5400, 86_399, 32 * 86_400, 9000 * 3600].map(duration);
  assert.equal(texts.join(", "), "0 seconds, 59 seconds, 1 minute 30 seconds, 1 hour, 1 hour 30 minutes, 1 day, 32 days, 1 year 10 days");
});

test("a time agrees with the duration that led to it", () => {
  const start = Date.parse("2030-01-01T00:00:00Z");
  assert.equal(relative("2030-01-01T01:30:00Z", start + 2000), `in ${duration(5400)}`);
  assert.equal(relative("2030-01-01T00:00:00Z", start + 125_000), "2 minutes ago");
});
