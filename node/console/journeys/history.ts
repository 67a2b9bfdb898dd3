//! Undoing changes of configuration and keys.

import assert from "node:assert/strict";
import { field, follow, inspect, type Journey, press, see, submit, visit } from "./browser.ts";
import { api, cluster, request } from "./cluster.ts";

const POLICY = "sys/policies/acl/billing";
const rule = (capability: string) => `path "secret/data/billing/*" {\n  capabilities = ["${capability}"]\n}\n`;

async function undo(): Promise<void> {
  for (const capability of ["read", "delete"]) await api("POST", POLICY, { policy: rule(capability) });
  const { ciphertext } = (await api("POST", "transit/encrypt/billing", { plaintext: "aGk=" })).data;
  await api("POST", "transit/keys/billing/config", { deletion_allowed: true });
  await api("DELETE", "transit/keys/billing");

  const page = await visit("/ui/access/policies/billing", cluster.administrator);
  await follow(page, "History of billing");
  await see(page.locator("ins"), "delete");
  await see(page, /by .*alma/);
  await inspect(page, "history");
  await press(page, "Roll back to version 1");
  await see(page.getByRole("dialog").locator("ins"), "read");
  await inspect(page, "history-rollback");
  await submit(page, "Roll back");
  await see(page, "What version 3 changed");
  assert.equal((await api("GET", POLICY)).data.policy, rule("read"));

  const buffer = Buffer.from(await (await request("GET", "sys/storage/raft/snapshot")).arrayBuffer());
  await follow(page, "Trash");
  await press(page, "Restore transit/keys/billing");
  await submit(page, "Restore");
  await see(page, "Restored transit/keys/billing");
  assert.equal((await api("POST", "transit/decrypt/billing", { ciphertext })).data.plaintext, "aGk=");

  await api("DELETE", POLICY);
  await api("POST", `sys/trash/purge/${POLICY}`, {});
  await press(page, "From a backup");
  await field(page, "Backup of this cluster").setInputFiles({ name: "backup.snap", mimeType: "application/octet-stream", buffer });
  await inspect(page, "history-backup");
  await submit(page, "Check", { Path: POLICY });
  await submit(page, "Restore");
  await see(page, `Restored 1 object at ${POLICY}`);
  assert.equal((await api("GET", POLICY)).data.policy, rule("read"));
  // Later journeys find the lists as they were.
  await api("DELETE", "transit/keys/billing");
  await api("POST", "sys/trash/purge/transit/keys/billing", {});
}

export const HISTORY: Journey[] = [["a policy is rolled back, and objects come back from the trash and a backup", undo]];
