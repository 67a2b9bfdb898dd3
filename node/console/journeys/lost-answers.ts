//! A write whose answer is lost or late is made once, and the page says what has become of it.

import assert from "node:assert/strict";
import { answerQuestions, CANARY, field, fill, inspect, type Journey, press, save, see, submit, visit } from "./browser.ts";
import { api, put, stored } from "./cluster.ts";
import { loseAnswers, stallWrites } from "./faults.ts";
import { keeper } from "./seed.ts";

async function lostOnce(): Promise<void> {
  await put("lost/once", { a: "0" });
  const page = await visit("/ui/secrets/secret/lost/once?tab=edit", await keeper());
  const { keys } = await loseAnswers(page, "secret/data/lost/once", 1);
  await fill(page, { "Value of a": CANARY });
  await save(page);
  await see(page, "Saved as version 2");
  assert.deepEqual([keys.length, new Set(keys).size], [2, 1]);
  assert.equal((await api("GET", "secret/metadata/lost/once")).data.current_version, 2);
}

async function lateSave(): Promise<void> {
  await put("lost/late", { a: "0", b: "0" });
  const page = await visit("/ui/secrets/secret/lost/late?tab=edit", await keeper());
  const { sent, release } = await stallWrites(page, "secret/data/lost/late");
  await fill(page, { "Value of a": "first" });
  await save(page);
  await sent;
  const asked = answerQuestions(page, true);
  await submit(page, "Keep editing");
  assert.match(asked.join(), /cannot be called back/);

  await fill(page, { "Value of b": `typed on-${CANARY}` });
  release();
  await see(page, "“Save”, which you stopped waiting for, was carried out");
  assert.equal(await field(page, "Value of b").inputValue(), `typed on-${CANARY}`);
  await inspect(page, "late-answer");
  await press(page, "Dismiss");
  await save(page);
  await see(page, "Saved as version 3");
  assert.deepEqual(await stored("lost/late"), { a: "first", b: `typed on-${CANARY}` });
}

export const LOST_ANSWERS: Journey[] = [
  ["a save whose answer is lost is repeated, and made once", lostOnce],
  ["a late answer to a save takes nothing that was typed since", lateSave],
];
