//! What needs no browser: the forms of a secret as text, and merging.

import assert from "node:assert/strict";
import { parseEnv } from "node:util";
import { envWarnings, type Fields, fromEnv, fromFile, fromJson, merge, notesOn, toEnv, toJson } from "../app/lib/fields.ts";
import { shownName, visibleText } from "../app/lib/key-name.ts";
import type { Journey } from "./browser.ts";

const SIGNS = ["a", " ", "\n", "\r", "\t", '"', "'", "`", "\\", "$", "#", "=", "n", "1", "é", "\u2028", "😀"];
const fields = (object: Record<string, string>): Fields => new Map(Object.entries(object));

async function forms(): Promise<void> {
  for (const text of SIGNS.flatMap((first) => SIGNS.flatMap((second) => SIGNS.map((third) => first + second + third)))) {
    const written = fields({ a: text, b: "" });
    assert.deepEqual(fromEnv(toEnv(written)), written);
    assert.deepEqual(fromJson(toJson(written)), written);
  }
  const file = '# comment\r\nexport A=b c # note\r\nB = \'x\ny\'\n\nC="q\\"\\n" # note\nD=\nE=a#b\nF= # note';
  assert.deepEqual(fromEnv(file), fields({ A: "b c", B: "x\ny", C: 'q"\n', D: "", E: "a#b", F: "" }));
  for (const wrong of ["A=1\nB", 'A=1\nB="open', "A=1\nA=2", "A=1\nB='x' y"]) assert.throws(() => fromEnv(wrong), /Line 2/);
  const typed = fromJson('{"__proto__": 12345678901234567890, "b": [1.50, -0, 1e400], "c": "1.50"}');
  assert.equal(
    toJson(fromEnv(toEnv(typed), typed)).replace(/\s/g, ""),
    '{"__proto__":12345678901234567890,"b":[1.50,-0,1e400],"c":"1.50"}',
  );
}

async function files(): Promise<void> {
  const file = '\ufeffA="l1\r\nl2"\r\nB=`it\'s` # note\r\nC=`a`b\r\nD=`a\r\n';
  const expected = fields({ A: "l1\nl2", B: "it's", C: "`a`b", D: "`a" });
  for (const bytes of [Buffer.from(file), Buffer.from(file, "utf16le"), Buffer.from(file, "utf16le").swap16()]) {
    assert.deepEqual(await fromFile(new File([bytes], ".env")), expected);
  }
  await assert.rejects(fromFile(new File([Buffer.from("A=é", "latin1")], ".env")), /Save it as UTF-8/);
  assert.equal(toEnv(fields({ A: "'`id`" })), 'A="\'\\`id\\`"\n', "a shell would run it");
  assert.throws(() => fromJson('{"a": {"b": 1, "\\u0062" : 2}}'), /“b” twice/);
  assert.equal(fromJson('{"a": {"a": "}"}, "b": [{"a": "a"}, {"a": "\\"a\\":"}]}').size, 2);
}

async function loaders(): Promise<void> {
  const portable = fields({ A: "it's", B: '{\n  "key": "a\\nb"\n}', C: "5$ #1", D: "it's\ntwo" });
  const read = new Map([...portable, ["E", "it's$5"]]);
  assert.deepEqual({ ...parseEnv(toEnv(read)) }, Object.fromEntries(read));
  assert.deepEqual(envWarnings(portable), []);
  assert.match(envWarnings(fields({ A: "it's$5", B: "a", C: `'"`, D: "a\r", E: "a\\\\b" })).join(), /read A, C, D, E\./);
  assert.match(envWarnings(fields({ A: "pa$word1", "b-c": "a" })).join(), /read A, b-c\./);
  assert.equal(toEnv(fields({ A: "'$(id)" })), 'A="\'\\$(id)"\n', "a shell would run it");
}

async function types(): Promise<void> {
  const edited = fromEnv("n=6\nb=false\nt=7\nm=many", fromJson('{"n": 5, "b": true, "t": "5", "m": 1}'));
  assert.deepEqual(edited, fromJson('{"n": 6, "b": false, "t": "7", "m": "many"}'));
  assert.deepEqual(notesOn({ name: "m", before: 1, after: "many" }), ["Was a number, and is now a text."]);
  const names = ["DB_URL", "DB\n", "  PW", "P\u200bW", "PW\u3164", ""];
  assert.deepEqual(names.map(shownName), ["DB_URL", '"DB\\n"', '"  PW"', '"P\\u{200b}W"', '"PW\\u{3164}"', '""']);
  assert.equal(visibleText("a\r\n\tb\u202e\0"), "a\r\n\tb\\u{202e}\\u{0}");
  assert.match(notesOn({ name: "k", before: "a\r\n", after: "a\n${b}" }).join(" "), /line breaks.*carriage returns.*not expanded/);
  assert.deepEqual(notesOn({ name: "p", before: "a", after: "b" }), []);
}

async function merging(): Promise<void> {
  const base = fields({ kept: "0", mine: "0", theirs: "0", both: "0", alike: "0", gone: "0" });
  const mine = fields({ kept: "0", mine: "1", theirs: "0", both: "1", alike: "3", added: "1" });
  const theirs = fields({ kept: "0", mine: "0", theirs: "2", both: "2", alike: "3", gone: "2" });
  const merged = fields({ kept: "0", mine: "1", theirs: "2", both: "1", alike: "3", added: "1" });
  assert.deepEqual(merge(base, mine, theirs), { merged, conflicts: ["both", "gone"] });
}

export const TEXTS: Journey[] = [
  ["any value comes back from .env and JSON as it was", forms],
  ["files are read as people save them, or refused with the cause", files],
  [".env is written as loaders read it, or with a warning", loaders],
  ["an edit keeps the type of a value, or says what else it changes", types],
  ["a merge keeps both edits, and names what both have changed", merging],
];
