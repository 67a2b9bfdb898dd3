import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { claim, dismiss, leaveView, notices, notify } from "./notices.ts";

const shown = () => notices.value.map(({ text }) => text);
beforeEach(() => notices.set([]));

test("a warning that a view shows itself is not shown twice", () => {
  notify(["one", "two"]);
  const release = claim(["one"]);
  notify(["one"]);
  release();
  assert.deepEqual(shown(), ["two"]);
});

test("a read's warning ends with its next answer or its view, and a write's stays until it can have been read", () => {
  notify(["written"]);
  notify(["old"], "sys/trash");
  notify(["new"], "sys/trash");
  assert.deepEqual(shown(), ["written", "new"]);
  leaveView();
  assert.deepEqual(shown(), ["written"]);
  leaveView(Date.now() + 60_000);
  assert.deepEqual(shown(), []);
});

test("a poll does not bring a dismissed warning back", () => {
  notify(["polled"], "sys/trash");
  notices.value.forEach(dismiss);
  notify(["polled"], "sys/trash");
  assert.deepEqual(shown(), []);
});
