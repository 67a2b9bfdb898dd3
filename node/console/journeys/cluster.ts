//! The servers of the journeys, all on loopback, and requests to them beside the browser's.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { startProxy } from "../scripts/proxy.js";
import { options } from "./options.ts";

export type Node = { id: string; api_addr: string; pid: number };

export const ROOT = "root-token-of-the-journeys";
export const folder = mkdtempSync(join(tmpdir(), "conclave-console-"));
/** `node` serves the browser, at `origin`. */
export const cluster = { nodes: [] as Node[], node: { id: "", api_addr: "", pid: 0 }, origin: "" };

const endings: (() => unknown)[] = [() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 })];
let portsGiven = 0;

process.on("exit", () => endings.toReversed().forEach((end) => end()));
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => process.exit(1));

/** By the range and the lock of `free_port` in tests/wire/basics.py, so that no other test gets it. */
export async function freePort(): Promise<number> {
  if (options.basePort) return options.basePort + 30 + portsGiven++;
  for (let attempt = 0; attempt < 1000; attempt++) {
    const port = 61_000 + 2 * randomInt(2268);
    const lock = createSocket("udp4").unref();
    try {
      await new Promise<void>((bound, failed) => lock.once("error", failed).bind(port, "127.0.0.1", bound));
      const trial = createServer().listen(port, "127.0.0.1");
      await once(trial, "listening");
      await once(trial.close(), "close");
      return port;
    } catch {
      lock.close();
    }
  }
  throw new Error("no port is free");
}

export async function originOf(address: string): Promise<string> {
  return options.proxy ? (await startProxy(address, await freePort())).origin : address;
}

export function launch(program: string, words: string[], env = process.env): void {
  const child = spawn(program, words, { cwd: folder, env, stdio: "ignore" });
  endings.push(() => child.kill("SIGKILL"));
}

export async function eventually<T>(work: () => Promise<T>): Promise<T> {
  for (const end = Date.now() + options.patienceMs; ; await sleep(100)) {
    try {
      return await work();
    } catch (error) {
      if (Date.now() > end) throw error;
    }
  }
}

export function request(method: string, path: string, body?: object | string, token = ROOT): Promise<Response> {
  const url = `${cluster.node.api_addr}/v1/${path.split("/").map(encodeURIComponent).join("/")}`;
  return fetch(url, {
    method,
    headers: { "X-Vault-Token": token },
    ...(body && { body: typeof body === "string" ? body : JSON.stringify(body) }),
  });
}

export async function api<T = Record<string, string>>(method: string, path: string, body?: object | string, token = ROOT) {
  const response = await request(method, path, body, token);
  const text = await response.text();
  assert(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return JSON.parse(text || "{}") as { data: T; auth: { client_token: string; entity_id: string } };
}

export const put = (name: string, data: object) => api("POST", `secret/data/${name}`, { data });
export const stored = async (name: string) => (await api<{ data: Record<string, unknown> }>("GET", `secret/data/${name}`)).data.data;
export const statusOf = async (path: string, token = ROOT) => (await request("GET", path, undefined, token)).status;

/** `rules` has the capabilities for each path, with spaces between them. */
export async function tokenWith(name: string, rules: Record<string, string>, more = {}): Promise<string> {
  const path = Object.fromEntries(Object.entries(rules).map(([one, granted]) => [one, { capabilities: granted.split(" ") }]));
  await api("POST", `sys/policies/acl/${name}`, { policy: JSON.stringify({ path }) });
  return (await api("POST", "auth/token/create", { policies: [name], ...more })).auth.client_token;
}

export async function leader(): Promise<Node> {
  const { members } = (await api<{ members: { id: string; role: string }[] }>("GET", "sys/cluster/members")).data;
  const found = cluster.nodes.find(({ id }) => members.some((member) => member.id === id && member.role === "leader"));
  assert(found, "there is no leader");
  return found;
}

export async function serveFrom(node: Node): Promise<void> {
  Object.assign(cluster, { node, origin: await originOf(node.api_addr) });
}

/** A node that belongs to no cluster. Returns its address. */
export async function startNode(name: string, ...more: string[]): Promise<string> {
  const [listen, peers] = [`127.0.0.1:${await freePort()}`, `127.0.0.1:${await freePort()}`];
  launch(options.program, [
    "server",
    "--node-name",
    name,
    "--data-dir",
    join(folder, name),
    "--api-listen",
    listen,
    "--cluster-listen",
    peers,
    "--tls-disable",
    "true",
    ...more,
  ]);
  await eventually(() => fetch(`http://${listen}/v1/sys/health`));
  return `http://${listen}`;
}

export function startDev(name: string, ...more: string[]): { nodes: Node[]; stop: () => void } {
  const dir = join(folder, name);
  execFileSync(options.program, ["dev", "--no-tls", "--detach", "--dir", dir, "--root-token", ROOT, ...more]);
  const stop = () => {
    endings.splice(endings.indexOf(stop), 1);
    execFileSync(options.program, ["dev", "--stop", dir]);
  };
  endings.push(stop);
  return { nodes: JSON.parse(readFileSync(join(dir, "cluster.json"), "utf8")).nodes, stop };
}

export async function startCluster(): Promise<void> {
  cluster.nodes = startDev("cluster", "--nodes", options.nodes, "--base-port", String(options.basePort)).nodes;
  assert(cluster.nodes[0]);
  await serveFrom(cluster.nodes[0]);
}
