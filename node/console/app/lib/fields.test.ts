import assert from "node:assert/strict";
import { test } from "node:test";
import { type Fields, fromJson, merge, notesOn, toJson, withTypesOf } from "./fields.ts";
import { parseStrict } from "./json.ts";
import { shownName, visibleText } from "./key-name.ts";

const fields = (object: Record<string, string>): Fields => new Map(Object.entries(object));

test("JSON comes back with its digits, and a name that it has twice is refused", () => {
  const text = '{"__proto__":12345678901234567890,"b":[1.50,-0,1e400],"c":"1.50"}';
  assert.equal(toJson(fromJson(text)).replace(/\s/g, ""), text);
  assert.throws(() => parseStrict('{"k":1,"k":2}'), /“k” twice/);
  assert.throws(() => fromJson('{"a": {"b": 1, "\\u0062" : 2}}'), /“b” twice/);
  assert.equal(fromJson('{"a": {"a": "}"}, "b": [{"a": "a"}, {"a": "\\"a\\":"}]}').size, 2);
});

test("an edit as text keeps the type of a value, or says what else it changes", () => {
  const edited = withTypesOf(fromJson('{"n": 5, "b": true, "t": "5", "m": 1}'), fields({ n: "6", b: "false", t: "7", m: "many" }));
  assert.deepEqual(edited, fromJson('{"n": 6, "b": false, "t": "7", "m": "many"}'));
  assert.deepEqual(notesOn({ name: "m", before: 1, after: "many" }), ["Was a number, and is now a text."]);
  assert.match(notesOn({ name: "k", before: "a\r\n", after: "a\n${b}" }, false).join(" "), /line breaks.*carriage returns.*not expanded/);
  assert.deepEqual(notesOn({ name: "p", before: "a", after: "b" }), []);
});

test("only the server says whether a value is expanded", () => {
  const change = { name: "k", before: undefined, after: "${#A}" };
  assert.deepEqual(notesOn(change), []);
  assert.match(notesOn({ ...change, after: undefined }, true).join(), /is expanded for readers/);
});

test("names and values hide nothing", () => {
  const names = ["DB_URL", "DB\n", "  PW", "P\u200bW", "PW\u3164", ""];
  assert.deepEqual(names.map(shownName), ["DB_URL", '"DB\\n"', '"  PW"', '"P\\u{200b}W"', '"PW\\u{3164}"', '""']);
  assert.equal(visibleText("a\r\n\tb\u202e\0"), "a\r\n\tb\\u{202e}\\u{0}");
});

test("a merge keeps both edits, and names what both have changed", () => {
  const base = fields({ kept: "0", mine: "0", theirs: "0", both: "0", alike: "0", gone: "0" });
  const mine = fields({ kept: "0", mine: "1", theirs: "0", both: "1", alike: "3", added: "1" });
  const theirs = fields({ kept: "0", mine: "0", theirs: "2", both: "2", alike: "3", gone: "2" });
  const merged = fields({ kept: "0", mine: "1", theirs: "2", both: "1", alike: "3", added: "1" });
  assert.deepEqual(merge(base, mine, theirs), { merged, conflicts: ["both", "gone"] });
});
