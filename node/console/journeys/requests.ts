//! Production on request: a developer asks, and a maintainer decides.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { button, CANARY, field, fill, follow, inspect, type Journey, press, see, submit, turnTo, visit } from "./browser.ts";
import { api, put, statusOf, stored } from "./cluster.ts";
import { loseAnswers } from "./faults.ts";
import { addUser, logIn } from "./seed.ts";

const SECRET = "/ui/secrets/secret/ledger/prod/app";
const FIRST = { DATABASE_URL: `postgres://ledger:${CANARY}@db`, STRIPE_KEY: `old-${CANARY}`, UNUSED: "1" };

async function setUp(): Promise<{ dana: string; mona: string }> {
  await put("ledger/prod/app", FIRST);
  await api("POST", "sys/projects/ledger", { mode: "adopt", environments: ["dev", "prod"], approve_changes: ["prod"] });
  const member = async (name: string, role: string) => {
    await addUser(name, "");
    await api("POST", `sys/projects/ledger/members/${name}`, { role });
    return logIn(name);
  };
  return { dana: await member("dana", "developer"), mona: await member("mona", "maintainer") };
}

let made: ReturnType<typeof setUp> | undefined;
const team = () => (made ??= setUp());

/** Returns the address of the developer's new proposal. */
async function proposed(secret: string): Promise<string> {
  const body = { environment: "prod", propose: true, reason: "A second thought", changes: [{ secret, set: { STRIPE_KEY: "other" } }] };
  const { data } = await api<{ request: { id: string } }>("POST", "sys/projects/ledger/changes", body, (await team()).dana);
  return `/ui/requests/${data.request.id}`;
}

async function open(page: Page, path: string): Promise<void> {
  await page.bringToFront();
  await turnTo(page, path);
}

async function access(): Promise<void> {
  const { dana, mona } = await team();
  const [asker, reason] = [await visit(SECRET, dana), "Refunds fail since <b>noon</b>"];
  await see(asker, "Your role shows no values of production");
  await inspect(asker, "production-secret");
  await press(asker, "Ask for access");
  assert.equal(await field(asker, "When").count(), 0, "an emergency is for maintainers");
  await submit(asker, "Ask", { Reason: reason });
  await see(asker, "This waits for mona");
  assert.equal(await button(asker, "Approve").count(), 0);
  const request = asker.url();

  const approver = await visit("/ui/requests", mona);
  await see(approver, reason);
  await inspect(approver, "requests");
  await follow(approver, "Access for 1 hour");
  await press(approver, "Approve");
  await see(approver, "Nothing so far");
  await turnTo(approver, "/ui/requests");

  await open(asker, SECRET);
  await see(asker, /Your access ends in (1 hour|5\d minutes)/);
  await press(asker, "Show STRIPE_KEY");
  await see(asker, FIRST.STRIPE_KEY);
  await open(approver, request);
  await see(approver.getByRole("table"), "secret/ledger/prod/app");
  await inspect(approver, "request-access");
  await press(approver, "Revoke the access now");
  await see(approver, /^ended$/);
  assert.equal(await statusOf("secret/data/ledger/prod/app", dana), 403);
}

async function change(): Promise<void> {
  const { dana, mona } = await team();
  const asker = await visit(SECRET, dana);
  await follow(asker, "Propose a change");
  await fill(asker, { "Value of STRIPE_KEY": `new-${CANARY}`, "Name of field 3": "RENAMED" });
  await press(asker, "Review and propose");
  await see(asker, "Give RENAMED a value");
  await press(asker, "Remove RENAMED");
  await press(asker, "Review and propose");
  await submit(asker, "Propose", { Reason: "The old key ends on Friday" });
  await see(asker, "This waits for mona");
  assert.deepEqual(await stored("ledger/prod/app"), FIRST);
  const rival = await proposed("app");

  const approver = await visit(asker.url(), mona);
  await see(approver, "STRIPE_KEY");
  assert(!(await approver.content()).includes(CANARY));
  await press(approver, "Show values");
  await see(approver.locator("del"), FIRST.STRIPE_KEY);
  await see(approver.locator("ins"), `new-${CANARY}`);
  await inspect(approver, "request-change");
  // The approval arrives and its answer is lost, as when the node dies.
  await loseAnswers(approver, "sys/projects/ledger/requests/*/approve", 1);
  await press(approver, "Approve and write");
  await see(approver, "The request is applied");
  await see(approver, "Written as version 2");
  assert.deepEqual(await stored("ledger/prod/app"), { DATABASE_URL: FIRST.DATABASE_URL, STRIPE_KEY: `new-${CANARY}` });

  await turnTo(approver, rival);
  await see(approver, "so it cannot be approved");
  assert.equal(await button(approver, "Approve and write").count(), 0);
  await fill(approver, { Comment: "Done already" });
  await press(approver, "Refuse");
  await see(approver.getByRole("definition"), "Done already");

  await turnTo(approver, `${SECRET}?tab=versions`);
  await press(approver, "Roll back to version 1");
  await field(approver, "When").selectOption("emergency");
  await submit(approver, "Propose", { Reason: "The new key is refused" });
  await see(approver, "This was an emergency");
  assert.deepEqual(await stored("ledger/prod/app"), FIRST);
}

/** Opens a proposal for its approver. Returns what approves it, for the journey that kills the leader in between. */
export async function prepareApproval(): Promise<() => Promise<void>> {
  const { mona } = await team();
  const page = await visit(await proposed("failover"), mona);
  await button(page, "Approve and write").waitFor();
  return async () => {
    await press(page, "Approve and write");
    await see(page, "Written as version 1");
    assert.equal((await api("GET", "secret/metadata/ledger/prod/failover")).data.current_version, 1);
  };
}

export const REQUESTS: Journey[] = [
  ["an approver grants access to production, sees what was read, and ends it", access],
  ["an approver has a proposed change written, refuses a stale one, and rolls back in an emergency", change],
];
