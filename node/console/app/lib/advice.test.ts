import assert from "node:assert/strict";
import { test } from "node:test";
import { messageOf } from "./advice.ts";
import { ApiError } from "./errors.ts";

test("advice for the command line gives way to the console's, and the cause stays", () => {
  assert.equal(messageOf("secret/db is in use: restore it to another path, with -to"), "secret/db is in use. Choose another path.");
  assert.equal(
    messageOf("changes of values need approval in shop/prod: ask for it with 'conclave project propose'"),
    "Changes of values need approval in shop/prod. Propose the change on the page of the project or the secret.",
  );
  assert.equal(
    messageOf("The field A looks like a reference, but readers get it as text. To give them its target's value, write it with -references"),
    "The field A looks like a reference, but readers get it as text. To write a reference, tick “Expand references”.",
  );
});

test("a command that the console cannot replace stays, and so does a name with a dash", () => {
  for (const text of ["This cluster is held: run 'conclave operator activate'", "There is no secret at shop/how-to"])
    assert.equal(messageOf(text), text);
});

test("the code of a refused passcode decides the text, whatever the server's wording", () => {
  assert.match(messageOf(new ApiError("denied", "a", "code already used", "wrong_passcode")), /^The code is wrong/);
});

test("an error's code adds its advice", () => {
  assert.equal(messageOf(new ApiError("rate_limited", "a", "the quota is used up")), "The quota is used up. Wait a moment, and try again.");
});
