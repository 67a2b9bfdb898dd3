//! The servers of the journeys, all on loopback, and requests to them beside the browser's.

import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { setDefaultCACertificates } from "node:tls";
import { startProxy } from "../scripts/proxy.js";
import { options } from "./options.ts";
import { passcode } from "./passcode.ts";

export type Node = { id: string; api_addr: string; pid: number };

export const folder = mkdtempSync(join(tmpdir(), "conclave-console-"));
/** `node` serves the browser, at `origin`. `administrator` is the login token of Alma, whom the founder has invited. */
export const cluster = { nodes: [] as Node[], node: { id: "", api_addr: "", pid: 0 }, origin: "", administrator: "" };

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

export function launch(program: string, words: string[], env = process.env): ChildProcess {
  const child = spawn(program, words, { cwd: folder, env, stdio: "ignore" });
  endings.push(() => child.kill("SIGKILL"));
  return child;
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

export function request(method: string, path: string, body?: object | string, token = cluster.administrator): Promise<Response> {
  const url = `${cluster.node.api_addr}/v1/${path.split("/").map(encodeURIComponent).join("/")}`;
  return fetch(url, {
    method,
    headers: { "X-Vault-Token": token },
    ...(body && { body: typeof body === "string" ? body : JSON.stringify(body) }),
  });
}

export async function api<T = Record<string, string>>(method: string, path: string, body?: object | string, token = cluster.administrator) {
  const response = await request(method, path, body, token);
  const text = await response.text();
  assert(response.ok, `${method} ${path}: ${response.status} ${text}`);
  return JSON.parse(text || "{}") as { data: T; auth: { client_token: string; entity_id: string } };
}

export const put = (name: string, data: object) => api("POST", `secret/data/${name}`, { data });
export const stored = async (name: string) => (await api<{ data: Record<string, unknown> }>("GET", `secret/data/${name}`)).data.data;
export const statusOf = async (path: string, token = cluster.administrator) => (await request("GET", path, undefined, token)).status;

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

/** Does what the manual asks of a founder: invites an administrator, and revokes the root token. Returns the token of her login. */
async function handOver(node: Node, rootToken: string): Promise<string> {
  const post = async (path: string, body: object, token = "") => {
    const sent = { method: "POST", headers: { "X-Vault-Token": token }, body: JSON.stringify(body) };
    const response = await fetch(`${node.api_addr}/v1/${path}`, sent);
    const text = await response.text();
    assert(response.ok, `POST ${path}: ${response.status} ${text}`);
    return JSON.parse(text || "{}");
  };
  const [password, secret] = ["long enough to pass", "A".repeat(32)];
  const [{ code }] = (await post("sys/invitations", { names: "alma", administrator: true }, rootToken)).data.invitations;
  await post("sys/invitation/accept", { code, password, totp_secret: secret, passcode: passcode(secret) });
  await post("auth/token/revoke-self", {}, rootToken);

  const { mfa_request_id, mfa_constraints } = (await post("auth/userpass/login/alma", { password })).auth.mfa_requirement;
  const rules = Object.values<{ any: [{ id: string }] }>(mfa_constraints);
  const mfa_payload = Object.fromEntries(rules.map((rule) => [rule.any[0].id, [passcode(secret, 1)]]));
  return (await post("sys/mfa/validate", { mfa_request_id, mfa_payload })).auth.client_token;
}

type Dev = { nodes: Node[]; administrator: string; caFile: string | null; stop: () => void };

export const startDev = (name: string, ...more: string[]): Promise<Dev> => startDevWithTls(name, "--no-tls", ...more);

/** This process then trusts the cluster's CA. */
export async function startDevWithTls(name: string, ...more: string[]): Promise<Dev> {
  const dir = join(folder, name);
  execFileSync(options.program, ["dev", "--detach", "--dir", dir, ...more]);
  const stop = () => {
    endings.splice(endings.indexOf(stop), 1);
    execFileSync(options.program, ["dev", "--stop", dir]);
  };
  endings.push(stop);
  const { nodes, root_token, ca_cert: caFile } = JSON.parse(readFileSync(join(dir, "cluster.json"), "utf8"));
  if (caFile) setDefaultCACertificates([readFileSync(caFile, "utf8")]);
  return { nodes, administrator: await handOver(nodes[0], root_token), caFile, stop };
}

export async function startCluster(): Promise<void> {
  // The shared cluster allows stale reads, so that the console can be tried without a majority. Other clusters keep the default.
  process.env.CONCLAVE_STALE_MAX_S = "3600";
  const { nodes, administrator } = await startDev("cluster", "--nodes", options.nodes, "--base-port", String(options.basePort));
  delete process.env.CONCLAVE_STALE_MAX_S;
  Object.assign(cluster, { nodes, administrator });
  assert(nodes[0]);
  await serveFrom(nodes[0]);
}

/** Runs `work` on a new cluster without the seed's data, which it may break. Meanwhile `cluster` stands for the new one. */
export async function withOwnCluster(name: string, size: number, work: () => Promise<void>): Promise<void> {
  const shared = { ...cluster };
  const { nodes, administrator, stop } = await startDev(name, "--nodes", String(size), "--base-port=0");
  try {
    Object.assign(cluster, { nodes, administrator });
    assert(nodes[0]);
    await serveFrom(nodes[0]);
    await work();
  } finally {
    Object.assign(cluster, shared);
    stop();
  }
}
