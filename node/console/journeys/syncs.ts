//! The states of a sync, against a stand-in for Heroku on this machine.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { join } from "node:path";
import { json } from "node:stream/consumers";
import type { Page } from "playwright-core";
import { CANARY, choose, inspect, type Journey, see, submit, visit } from "./browser.ts";
import { api, cluster, eventually, folder, freePort, put, withOwnCluster } from "./cluster.ts";
import { closed } from "./keys.ts";

type Platform = { url: string; variables: Record<string, unknown>; refuses: boolean };

async function withPlatform(work: (platform: Platform) => Promise<void>): Promise<void> {
  const subject = "-subj /CN=platform -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE";
  const command = `req -x509 -newkey rsa:2048 -nodes ${subject} -out platform.pem -keyout platform.key`;
  execFileSync("openssl", command.split(" "), { cwd: folder, stdio: "pipe" });
  const [cert, key] = ["pem", "key"].map((ending) => readFileSync(join(folder, `platform.${ending}`), "utf8"));
  await api("POST", "sys/config/outbound", { allowed_networks: "127.0.0.1/32", ca_cert: cert });

  const port = await freePort();
  const platform: Platform = { url: `https://127.0.0.1:${port}`, variables: {}, refuses: false };
  const server = createServer({ cert, key }, async (request, response) => {
    if (request.method === "PATCH" && !platform.refuses) Object.assign(platform.variables, await json(request));
    response.writeHead(platform.refuses ? 401 : 200, { "Content-Type": "application/json" });
    response.end(JSON.stringify(platform.refuses ? { id: "unauthorized", message: "Invalid credentials provided." } : platform.variables));
  });
  await once(server.listen(port, "127.0.0.1"), "listening");
  try {
    await work(platform);
  } finally {
    server.close().closeAllConnections();
  }
}

const shows = (page: Page, text: string) =>
  eventually(async () => {
    await page.reload();
    await page.getByRole("table").waitFor();
    assert((await page.getByRole("table").innerText()).includes(text), `the sync is not ${text}`);
  });

async function states(platform: Platform): Promise<void> {
  await api("POST", "sys/projects/shop", {});
  await put("shop/prod/app", { DB: `db-${CANARY}`, PORT: "80" });
  const page = await visit("/ui/projects/shop/syncs", cluster.administrator);
  await see(page, "No syncs");
  await inspect(page, "syncs-none");

  const destination = { platform: "heroku", target: "shop-web", token: `heroku-${CANARY}`, api_url: platform.url };
  await api("POST", "sys/projects/shop/syncs/prod/heroku", destination);
  await shows(page, "synced");
  await see(page, "2 keys");

  // A change of one key makes the sync look at the others.
  platform.variables.DB = "changed there";
  await put("shop/prod/app", { DB: `db-${CANARY}`, PORT: "81" });
  await shows(page, "Changed at the platform: DB");
  await inspect(page, "syncs-drifted");
  await choose(page, "heroku of prod", "Sync now…");
  await submit(page, "Sync");
  await closed(page);
  await shows(page, "synced");
  assert.equal(platform.variables.DB, `db-${CANARY}`);

  platform.refuses = true;
  await put("shop/prod/app", { DB: `db-${CANARY}`, PORT: "82" });
  await shows(page, "failing");
  await see(page, "Next attempt");
  await inspect(page, "syncs-failing");

  await choose(page, "heroku of prod", "Remove…");
  await submit(page, "Remove");
  await see(page, "No syncs");
}

export const SYNCS: Journey[] = [
  ["a maintainer sees a sync succeed, drift and fail", () => withOwnCluster("syncs", 1, () => withPlatform(states))],
];
