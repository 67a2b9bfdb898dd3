//! What the console says while nodes are stalled or dead.

import assert from "node:assert/strict";
import { CANARY, fill, follow, inspect, type Journey, press, save, see, visit, visitAsOther } from "./browser.ts";
import { api, cluster, eventually, leader, put, serveFrom, statusOf, stored, withOwnCluster } from "./cluster.ts";
import { kill, stallWrites, whileStalled } from "./faults.ts";
import { PASSWORD } from "./seed.ts";

/** A node notices a silent peer after four seconds, and the page asks every two. */
const NOTICED_MS = 9000;

async function nodeDown(): Promise<void> {
  const page = await visit("/ui/secrets/secret/shop/");
  await press(page, "Password");
  await fill(page, { Username: "ann", Password: PASSWORD });
  await press(page, "Log in");
  await see(page, "staging/");
  const token = await page.evaluate(() => sessionStorage.getItem("token") ?? "");

  await page.route("**/v1/**", (route) => route.abort());
  await page.keyboard.press("Control+k");
  await page.keyboard.type("database");
  await see(page, "The search has failed");
  assert.equal(await page.getByText("Nothing that you may list").count(), 0);
  await inspect(page, "search-failed");
  await page.unrouteAll();
  await page.keyboard.press("Enter");
  await see(page, "secret/shop/staging/database");
  await page.keyboard.press("Escape");

  await page.route("**/v1/**", (route) => route.abort());
  await press(page, "Log out");
  await see(page, "your token is still valid");
  await inspect(page, "logout-pending");
  assert.equal(await statusOf("auth/token/lookup-self", token), 200);
  await page.unrouteAll();
  await page.getByText("your token is still valid").waitFor({ state: "hidden" });
  assert.equal(await statusOf("auth/token/lookup-self", token), 403);
}

async function stalledNode(): Promise<void> {
  const page = await visit("/ui/cluster", cluster.administrator);
  await see(page, "3 of 3 nodes serving");
  await whileStalled([cluster.node], async () => {
    await page.getByText("The state of the 3 nodes is unknown").waitFor({ timeout: NOTICED_MS });
    await see(page, "Out of date");
    assert.equal(await page.getByText(/^serving$|Survives the loss/).count(), 0);
    await inspect(page, "nodes-unknown");
  });
  await see(page, "3 of 3 nodes serving");
}

async function failover(): Promise<void> {
  await api("POST", "sys/mounts/secret", { type: "kv-v2" }).catch(() => api("GET", "sys/mounts/secret"));
  await put("failover", { mine: "0", theirs: "0" });
  const first = await eventually(leader);
  const [own, third] = cluster.nodes.filter((node) => node !== first);
  assert(own && third);
  await serveFrom(third);
  const colleague = await visitAsOther("/ui/secrets/secret/failover?tab=edit", cluster.administrator);
  await serveFrom(own);
  const page = await visit("/ui/secrets/secret/failover?tab=edit", cluster.administrator);
  await fill(colleague, { "Value of theirs": "1" });
  await fill(page, { "Value of mine": CANARY });

  // The leader dies between the press of the button and the write's arrival.
  const { sent, release } = await stallWrites(page, "secret/data/failover");
  await save(page);
  await sent;
  await kill(first);
  release();
  await see(page, "Saved as version 2");
  await save(colleague);
  await see(colleague, "Saved as version 3");
  assert.deepEqual(await stored("failover"), { mine: CANARY, theirs: "1" });
  await follow(page, "Cluster");
  await see(page, "2 of 3 nodes serving");
}

async function followersKilled(): Promise<void> {
  const last = await eventually(leader);
  await serveFrom(last);
  const page = await visit("/ui/cluster", cluster.administrator);
  await see(page, "3 of 3 nodes serving");
  await see(page, "Survives the loss of");
  await Promise.all(cluster.nodes.filter((node) => node !== last).map(kill));
  await page
    .getByText(/nodes serving|Survives the loss/)
    .first()
    .waitFor({ state: "hidden", timeout: NOTICED_MS });
  await see(page, `${last.id} reaches no majority of the 3 nodes`);
  await see(page.getByRole("table"), "no reply");
  await inspect(page, "nodes-no-majority");
}

export const OUTAGES: Journey[] = [
  ["a search and a logout say that the node is down, and the token is revoked when it is back", nodeDown],
  ["two edits outlast a failover", () => withOwnCluster("failover", 3, failover)],
  [
    "the overview claims no health while its node stalls or both followers are dead",
    () => withOwnCluster("minority", 3, () => stalledNode().then(followersKilled)),
  ],
];
