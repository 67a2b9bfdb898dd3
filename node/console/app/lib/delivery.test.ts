import assert from "node:assert/strict";
import { test } from "node:test";
import { deliver } from "./delivery.ts";
import { ApiError } from "./errors.ts";
import { Abandoned, Intention } from "./intention.ts";

const lost = new ApiError("unanswered", "a", "The node does not answer.");
const noLeader = new ApiError("unavailable", "a", "no leader", "no_leader");
const harmful = (...harms: string[]) => new ApiError("invalid", "a", ["add X-Conclave-Force", ...harms].join("\n"), "force_required");

/** A button whose writes meet `errors` in turn, and then succeed. */
function buttonMeeting(...errors: ApiError[]) {
  const intention = new Intention();
  const attempts: { key: string; isForced: boolean }[] = [];
  const write = (content: string) =>
    intention.write("a", content, (ticket) =>
      deliver({
        ticket,
        attempt: async (isForced) => {
          attempts.push({ key: ticket.key, isForced });
          const error = errors.shift();
          if (error) throw error;
        },
        accepts: (harms) => intention.accepts(harms),
        isRepeatable: true,
        pausesMs: [0, 0],
      }),
    );
  return {
    press: (content = "x", accepted: string[] = []) => intention.run(() => write(content), accepted),
    keys: () => new Set(attempts.map(({ key }) => key)).size,
    forces: () => attempts.map(({ isForced }) => isForced),
  };
}

test("a lost answer is resolved under the same key, also across an election", async () => {
  const button = buttonMeeting(lost, noLeader);
  await button.press();
  assert.equal(button.forces().length, 3);
  assert.equal(button.keys(), 1);
});

test("a refusal after a lost answer does not claim that nothing was changed", async () => {
  await assert.rejects(buttonMeeting(lost, noLeader, noLeader).press(), { kind: "unknown" });
  await assert.rejects(buttonMeeting(lost, new ApiError("denied", "a", "denied")).press(), { kind: "unknown" });
  await assert.rejects(buttonMeeting(noLeader).press(), { code: "no_leader" });
});

test("pressing again keeps the key until the outcome is known, and no longer", async () => {
  const button = buttonMeeting(lost, lost, lost);
  await assert.rejects(button.press(), { kind: "unknown" });
  await button.press();
  assert.equal(button.keys(), 1);
  await button.press();
  assert.equal(button.keys(), 2);
});

test("a change that is made again after another one gets a new key", async () => {
  const button = buttonMeeting(lost, lost, lost, lost, lost, lost);
  await assert.rejects(button.press("x"));
  await assert.rejects(button.press("y"));
  await button.press("x");
  assert.equal(button.keys(), 3);
});

test("only the harms that were accepted are forced", async () => {
  const same = buttonMeeting(harmful("one"));
  await same.press("x", ["one", "two"]);
  assert.deepEqual(same.forces(), [false, true]);

  const more = buttonMeeting(harmful("one", "three"));
  await assert.rejects(more.press("x", ["one", "two"]), { code: "force_required" });
  assert.deepEqual(more.forces(), [false]);
});

test("an accepted harm stays accepted while only its counts and times change", async () => {
  const inUse = (name: string, count: number, time: string) => `${name} has valid tokens (${count}) until 2027-01-10T${time}Z, or longer`;
  const intention = new Intention();
  await intention.run(() => null, [inUse("api-1", 4, "12:00:00.1")]);
  assert.equal(intention.accepts([inUse("api-1", 15, "12:02:39.398")]), true);
  assert.equal(intention.accepts([inUse("api-2", 4, "12:00:00.1")]), false);
});

test("abandoned work neither gets its late answer nor sends another write", async () => {
  const intention = new Intention();
  const answer = Promise.withResolvers<void>();
  const steps: string[] = [];
  const work = intention.run(async () => {
    await intention.write("a", "", () => answer.promise).catch(() => steps.push("ended"));
    await intention.write("b", "", async () => steps.push("second write"));
  });
  intention.abandon();
  answer.resolve();
  await assert.rejects(work, Abandoned);
  assert.deepEqual(steps, ["ended"]);
});
