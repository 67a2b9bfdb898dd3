//! The console with real programs around it: slapd, another cluster as the OpenID provider, and nginx with the file that Conclave ships.

import assert from "node:assert/strict";
import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { CANARY, fill, follow, type Journey, press, save, see, visit } from "./browser.ts";
import { api, cluster, eventually, folder, freePort, launch, put, startDevWithTls, stored, withOwnCluster } from "./cluster.ts";
import { kill } from "./faults.ts";
import { options } from "./options.ts";
import { addUser, PASSWORD } from "./seed.ts";

const REPOSITORY = join(import.meta.dirname, "../../..");
const NGINX_LOG = join(folder, "nginx.log");
/** Starts the wire tests' slapd, which ends with this script's standard input. */
const SLAPD = `
import json, sys, directories
print(json.dumps([directories.Slapd().settings, directories.PASSWORD]), flush=True)
sys.stdin.read()`;

async function ldap(): Promise<void> {
  const cwd = join(REPOSITORY, "node/tests/wire");
  const directory = spawn(join(options.venv, "bin/python"), ["-c", SLAPD], { cwd, stdio: ["pipe", "pipe", "inherit"] });
  try {
    const { value: line } = await createInterface(directory.stdout)[Symbol.asyncIterator]().next();
    assert(line, "slapd has not started");
    const [settings, password] = JSON.parse(line);
    await api("POST", "sys/auth/slapd", { type: "ldap" });
    await api("POST", "auth/slapd/config", settings);
    await api("POST", "sys/projects/canal", {});
    await api("POST", "sys/projects/canal/groups", { mount: "slapd", name: "developers", role: "developer" });

    const page = await visit("/ui/projects/canal");
    await press(page, "LDAP");
    await fill(page, { Username: "ann", Password: "wrong", "Login method's path": "slapd" });
    await press(page, "Log in");
    await page.getByRole("alert").waitFor();
    await fill(page, { Password: password });
    await press(page, "Log in");
    await see(page, /^developer$/);
    await press(page, "Log out");
    await see(page, "Login method's path");
    await api("DELETE", "sys/auth/slapd");
  } finally {
    directory.stdin.end();
  }
}

async function oidc(): Promise<void> {
  const own = { ...cluster };
  const callback = `${own.origin}/ui/vault/auth/company/oidc/callback`;
  await withOwnCluster("provider", 1, async () => {
    const provider = { ...cluster };
    await addUser("olga", "");
    await api("POST", "identity/oidc/scope/profile", { template: '{"name": "olga"}' });
    await api("POST", "identity/oidc/client/console", { redirect_uris: callback, assignments: "allow_all" });
    const { client_id, client_secret } = (await api("GET", "identity/oidc/client/console")).data;
    const issuer = provider.node.api_addr;
    await api("POST", "identity/oidc/provider/staff", { issuer, allowed_client_ids: client_id, scopes_supported: "profile" });

    Object.assign(cluster, own);
    await api("POST", "sys/auth/company", { type: "oidc" });
    await api("POST", "auth/company/config", {
      oidc_discovery_url: `${issuer}/v1/identity/oidc/provider/staff`,
      oidc_client_id: client_id,
      oidc_client_secret: client_secret,
      default_role: "staff",
    });
    const role = { user_claim: "name", oidc_scopes: "profile", allowed_redirect_uris: callback, token_policies: "shop" };
    await api("POST", "auth/company/role/staff", role);

    const page = await visit("/ui/secrets/secret/shop/staging/");
    await press(page, "OIDC");
    await fill(page, { "Login method's path": "company" });
    await press(page, "Go to your provider");
    await page.waitForURL(`${issuer}/**`);
    await fill(page, { "User name": "olga", Password: PASSWORD });
    await press(page, "Log in");
    await see(page, "payments");
    await see(page, /olga$/);
    assert.equal(page.url(), `${own.origin}/ui/secrets/secret/shop/staging/`);
    await api("DELETE", "sys/auth/company");
  });
}

/** Starts nginx with the shipped file, in which only addresses and paths are replaced. Returns its origin. */
async function startNginx(addresses: string[], caFile: string): Promise<string> {
  const port = await freePort();
  const certificate = "req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -out conclave.pem -keyout conclave.key";
  execFileSync("openssl", certificate.split(" "), { cwd: folder, stdio: "pipe" });
  const shipped = readFileSync(join(REPOSITORY, "deploy/load-balancer/nginx.conf"), "utf8")
    .replace(/n(\d)\.example:8200/g, (_, number) => new URL(addresses[number - 1] ?? "").host)
    .replace("listen 8200", `listen 127.0.0.1:${port}`)
    .replace("/etc/nginx/conclave-ca.pem", caFile)
    .replaceAll("/etc/nginx/", `${folder}/`);
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path temp;`).join(" ");
  writeFileSync(
    join(folder, "nginx.conf"),
    `daemon off; master_process off; pid nginx.pid; events {}\nhttp { access_log off; ${temporary}\n${shipped}}`,
  );
  launch(join(options.venv, "bin/nginx"), ["-p", `${folder}/`, "-c", "nginx.conf", "-e", NGINX_LOG]);
  await eventually(async () => {
    const socket = connect(port, "127.0.0.1");
    await once(socket, "connect");
    socket.end();
  });
  return `https://127.0.0.1:${port}`;
}

/** The page is the program's own, also with `--proxy`. */
async function behindNginx(): Promise<void> {
  const shared = { ...cluster };
  const { nodes, administrator, caFile, stop } = await startDevWithTls("tls", "--nodes=3", "--base-port=0");
  try {
    const [first, , last] = nodes;
    assert(first && last && caFile);
    Object.assign(cluster, { nodes, node: last, administrator });
    const policy = ["secret/*", "sys/events/subscribe/*"].map((path) => `path "${path}" { capabilities = ["read", "update", "list"] }`);
    await api("POST", "sys/policies/acl/all-secrets", { policy: policy.join("\n") });
    await addUser("tess", "all-secrets");
    await put("behind", { a: "1" });

    const origin = await startNginx(
      nodes.map(({ api_addr }) => api_addr),
      caFile,
    );
    const page = await visit("/ui/secrets/secret/behind", "", origin);
    await press(page, "Password");
    await fill(page, { Username: "tess", Password: PASSWORD });
    await press(page, "Log in");
    await see(page, /^v1$/);
    await put("behind", { a: "2" });
    await see(page, /^v2$/);

    await follow(page, "Edit");
    await fill(page, { "Value of a": CANARY });
    await kill(first);
    await save(page);
    await see(page, "Saved as version 3");
    assert.deepEqual(await stored("behind"), { a: CANARY });
    await press(page, "Log out");
    await see(page, "Login method's path");
  } catch (error) {
    if (existsSync(NGINX_LOG)) console.log(`  nginx has logged: ${readFileSync(NGINX_LOG, "utf8")}`);
    throw error;
  } finally {
    Object.assign(cluster, shared);
    stop();
  }
}

export const REAL_SERVERS: Journey[] = [
  ["a real directory logs a person in, and its group gives a role", ldap],
  ["a real OpenID provider logs a person in, and leads back to the page", oidc],
  ["over TLS behind nginx, a person logs in, sees a change, and saves while a node dies", behindNginx],
];
