//! Values are stored and compared as they are: no bullets, no other form, no lost edit, and no guess about what cannot be read.

import assert from "node:assert/strict";
import type { Page } from "playwright-core";
import { button, CANARY, field, fill, follow, type Journey, press, save, see, submit, turnTo, visit } from "./browser.ts";
import { api, cluster, put, stored, tokenWith } from "./cluster.ts";
import { keeper } from "./seed.ts";

/** A request of a cloud's client that needs no signature. */
async function cloud(method: string, path: string, body?: object): Promise<{ payload: { data: string } }> {
  const headers = { Authorization: `Bearer ${cluster.administrator}`, "Content-Type": "application/json" };
  const response = await fetch(cluster.node.api_addr + path, { method, headers, ...(body && { body: JSON.stringify(body) }) });
  assert(response.ok, `${path}: ${response.status}`);
  return response.json();
}

/** A dialog closes when its work is done. Unlike a toast, that cannot be missed. */
const closed = (page: Page) => page.getByRole("dialog").waitFor({ state: "hidden" });

async function hiddenSide(): Promise<void> {
  await Promise.all([
    put("orders/dev/app", { KEY: "1" }),
    put("orders/staging/app", { KEY: "2", NEW: "2" }),
    put("orders/prod/app", { KEY: "3", NEW: "3" }),
    ...["dev/mail", "staging/mail", "staging/queue", "prod/queue"].map((name) => put(`orders/${name}`, { a: "b" })),
  ]);
  const token = await tokenWith("no-prod", {
    "secret/data/orders/dev/*": "read",
    "secret/data/orders/staging/*": "read",
    "secret/metadata/*": "list",
  });
  const address = (...folders: string[]) => `/ui/compare?${folders.map((folder) => `path=secret/orders/${folder}/`).join("&")}`;
  const page = await visit(address("dev", "staging", "prod"), token);
  const cells = async (name: string) =>
    (
      await page
        .getByRole("row", { name: new RegExp(`^${name}`) })
        .getByRole("cell")
        .allInnerTexts()
    ).join();
  await see(page, "3 not compared everywhere");
  for (const [name, expected] of Object.entries({
    KEY: "present,differs",
    NEW: "missing,present",
    mail: "present,same",
    queue: "missing,present",
  }))
    assert.equal(await cells(name), `${expected},no access`);
  await turnTo(page, address("prod", "dev"));
  await see(page, "1 missing somewhere, 0 different from secret/orders/prod/");
  assert.equal(await cells("app"), "no access,present");
}

async function pasting(): Promise<void> {
  await put("pasted", { OLD: CANARY, CUT: `cut-${CANARY}` });
  const page = await visit("/ui/secrets/secret/pasted?tab=edit", await keeper());
  for (const [from, key, to] of [
    ["OLD", "c", "NEW"],
    ["CUT", "x", "MOVED"],
  ] as const) {
    await field(page, `Value of ${from}`).selectText();
    await page.keyboard.press(`Control+${key}`);
    await press(page, "Add a field");
    await page.keyboard.type(to);
    await field(page, `Value of ${to}`).press("Control+v");
  }
  await page.evaluate(() => navigator.clipboard.writeText("A=1\nB=2"));
  await press(page, "Add a field");
  await page.keyboard.press("Control+v");
  await page
    .locator("input[type=file]")
    .setInputFiles(["tls.crt", "tls.key"].map((name) => ({ name, mimeType: "text/plain", buffer: Buffer.from(name) })));
  await field(page, "Value of tls.key").waitFor();
  await fill(page, { "Value of B": "•••••" });
  await press(page, "Review and save");
  await see(page, "is only bullets");
  await fill(page, { "Value of B": "2 ", "Name of field 5": "A " });
  await press(page, "Review and save");
  for (const part of ["name", "value"]) await see(page, `Its ${part} begins or ends with a space`);
  await submit(page, "Save");
  await closed(page);
  assert.deepEqual(await stored("pasted"), {
    OLD: CANARY,
    NEW: CANARY,
    CUT: "",
    MOVED: `cut-${CANARY}`,
    "A ": "1",
    B: "2 ",
    "tls.crt": "tls.crt",
    "tls.key": "tls.key",
  });
}

async function forms(): Promise<void> {
  const secret = "/v1/projects/secret/secrets/blob";
  const bytes = async () => (await cloud("GET", `${secret}/versions/latest:access`)).payload.data;
  await api("POST", "secret/metadata/blob", { max_versions: 10 });
  for (const data of ["AP8Q/g==", btoa("AP8Q/g==")]) await cloud("POST", `${secret}:addVersion`, { payload: { data } });
  const page = await visit("/ui/secrets/secret/blob?tab=versions", await keeper());
  await see(page.getByRole("row", { name: "AWSPREVIOUS" }), "binary, shown in Base64");
  await press(page, "Roll back to version 1");
  await submit(page, "Roll back");
  await closed(page);
  assert.equal(await bytes(), "AP8Q/g==");
  await follow(page, "Edit");
  await fill(page, { "Value of value": "no base64" });
  await press(page, "Review and save");
  await see(page, "a plain text instead of binary data");
  await submit(page, "Keep editing");
  await fill(page, { "Value of value": "/wA=" });
  await save(page);
  await closed(page);
  assert.equal(await bytes(), "/wA=");
  // Without the metadata, only the server's answer tells.
  const editor = await visit("/ui/secrets/secret/blob?tab=edit", await tokenWith("blob", { "secret/data/blob": "read update" }));
  await fill(editor, { "Name of field 1": "other" });
  await press(editor, "Review and save");
  await see(editor, "a JSON object instead of binary data");
  assert.equal(await bytes(), "/wA=");
  await editor.getByLabel("Force: do it although it does this harm").check();
  await submit(editor, "Save");
  await closed(editor);
  await cloud("DELETE", "/secrets/blob?api-version=7.4");
  await page.bringToFront();
  await page.reload();
  await see(page, "is scheduled for deletion");
  await button(page, "Undelete").waitFor();
  await api("POST", "sys/trash/purge/secret/blob", {});
}

async function labelling(): Promise<void> {
  const path = "secret/metadata/labelled";
  await api("POST", path, { custom_metadata: { gone: "0", both: "0" } });
  const page = await visit("/ui/secrets/secret/labelled", await keeper());
  await press(page, "More actions");
  await press(page, "Labels…");
  await fill(page, { "One name=value on each line": "tier=1\nboth=mine" });
  await api("POST", path, { custom_metadata: { gone: "0", both: "theirs", owner: "pay" } });
  await submit(page, "Save");
  await see(page, "Somebody else has set both=theirs");
  await submit(page, "Save");
  await closed(page);
  assert.deepEqual((await api("GET", path)).data.custom_metadata, { both: "mine", owner: "pay", tier: "1" });
}

export const VALUES: Journey[] = [
  ["a comparison guesses nothing about a folder that may not be read", hiddenSide],
  ["what is copied, pasted and dropped in the editor is stored as it was meant", pasting],
  ["binary values stay binary through a rollback and an edit", forms],
  ["two edits of labels are merged", labelling],
];
