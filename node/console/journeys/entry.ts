//! The ways in: a new cluster, passwords with a second factor, OIDC, tokens that end, and old bookmarks.

import assert from "node:assert/strict";
import { createSign, generateKeyPairSync } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { CANARY, clipboard, field, fill, follow, inspect, type Journey, press, see, visit } from "./browser.ts";
import { api, cluster, eventually, freePort, originOf, put, startNode, statusOf, stored } from "./cluster.ts";
import { passcode } from "./passcode.ts";
import { addUser, logIn, PASSWORD } from "./seed.ts";

async function newCluster(): Promise<void> {
  const address = await startNode("new");
  const page = await visit("/", "", await originOf(address));
  await fill(page, { "Key shares": "3", "Shares needed": "2" });
  await inspect(page, "initialise");
  await press(page, "Initialise");
  const keys: string[] = [];
  for (const name of ["key share 1", "key share 3", "root token"]) {
    await press(page, `Copy ${name}`);
    await eventually(async () => assert(![...keys, ""].includes(await clipboard(page))));
    keys.push(await clipboard(page));
  }
  await inspect(page, "keys");
  await page.getByRole("checkbox").check();
  await press(page, "Continue");
  for (const [given, key] of keys.slice(0, 2).entries()) {
    await see(page, `${given} of 2 given`);
    if (given > 0) await inspect(page, "unseal");
    await fill(page, { "Key share": key });
    await press(page, "Submit share");
  }
  await fill(page, { Token: keys[2] ?? "" });
  await press(page, "Log in");
  await follow(page, "Secrets");
  await see(page, "No store of secrets yet");
  await inspect(page, "stores");
  await press(page, "New store");
  await press(page, "Enable");
  await see(page, "with versions");
}

async function password(): Promise<void> {
  await addUser("cai", "shop");
  const { entity_id: entity } = (await api("POST", "auth/userpass/login/cai", { password: PASSWORD }, "")).auth;
  const { method_id: method } = (await api("POST", "identity/mfa/method/totp", { issuer: "Conclave" })).data;
  const { url = "" } = (await api("POST", "identity/mfa/method/totp/admin-generate", { method_id: method, entity_id: entity })).data;
  await api("POST", "identity/mfa/login-enforcement/cai", { mfa_method_ids: [method], identity_entity_ids: [entity] });
  const page = await visit("/ui/secrets/secret/shop/production/database?tab=versions");
  await press(page, "Password");
  await fill(page, { Username: "cai", Password: "wrong" });
  await press(page, "Log in");
  await see(page, "Invalid username or password");
  await inspect(page, "login");
  await fill(page, { Password: PASSWORD });
  await press(page, "Log in");
  await field(page, "Code").waitFor();
  await fill(page, { Code: "abcdef" });
  await press(page, "Verify");
  await see(page, /^The code is wrong\. Check your device's clock/);
  await inspect(page, "second-factor");
  await fill(page, { Code: passcode(new URL(url).searchParams.get("secret") ?? "") });
  await press(page, "Verify");
  await see(page, "Version 2");
  await page.reload();
  await see(page, "Version 2");
  const second = await visit(page.url());
  await see(second, "Version 2");
  await second.reload();
  await see(second, "Version 2");
  assert.equal(await second.evaluate(() => sessionStorage.length), 0);
  const token = await page.evaluate(() => sessionStorage.getItem("token") ?? "");
  assert.equal(await statusOf("auth/token/lookup-self", token), 200);
  await press(second, "Log out");
  await page.bringToFront();
  await field(page, "Username").waitFor();
  await eventually(async () => assert.equal(await statusOf("auth/token/lookup-self", token), 403));
  assert(!(await page.content()).includes("Version 2"));
}

/** An OpenID provider, and a GitHub, that knows one person, and asks nothing. */
export async function startProvider(): Promise<string> {
  const port = await freePort();
  const issuer = `http://127.0.0.1:${port}`;
  const { publicKey, privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  let nonce: string | null = null;
  const server = createServer((request, response) => {
    const { pathname, searchParams: query } = new URL(request.url ?? "", issuer);
    if (pathname === "/authorize") {
      nonce = query.get("nonce");
      return void response
        .writeHead(302, { location: `${query.get("redirect_uri")}?${new URLSearchParams({ code: "c", state: query.get("state") ?? "" })}` })
        .end();
    }
    const now = Math.floor(Date.now() / 1000);
    const signed = [{ alg: "RS256" }, { iss: issuer, aud: "conclave", sub: "dee", iat: now, exp: now + 300, nonce }]
      .map((part) => Buffer.from(JSON.stringify(part)).toString("base64url"))
      .join(".");
    const answers: Record<string, object> = {
      "/keys": { keys: [publicKey.export({ format: "jwk" })] },
      "/device": { device_code: "d", user_code: "ABCD", verification_uri: `${issuer}/enter` },
      "/user": { id: 1, login: "gil" },
      "/user/orgs": [{ id: 7, login: "shop" }],
      "/user/teams": [],
      "/token": {
        access_token: "a",
        token_type: "Bearer",
        id_token: `${signed}.${createSign("sha256").update(signed).sign(privateKey, "base64url")}`,
      },
    };
    const discovery = {
      issuer,
      authorization_endpoint: `${issuer}/authorize`,
      device_authorization_endpoint: `${issuer}/device`,
      token_endpoint: `${issuer}/token`,
      jwks_uri: `${issuer}/keys`,
    };
    response.writeHead(200, { "content-type": "application/json" }).end(JSON.stringify(answers[pathname] ?? discovery));
  });
  await once(server.listen(port, "127.0.0.1"), "listening");
  return issuer;
}

async function otherLogins(): Promise<void> {
  const provider = await startProvider();
  const mounts = {
    ldap: ["ldap", { url: "ldap://127.0.0.1:1", userdn: "o=shop" }],
    github: ["github", { organization: "shop", organization_id: 7, base_url: provider }],
    device: ["oidc", { oidc_discovery_url: provider, oidc_client_id: "conclave", oidc_client_secret: "s", default_role: "shell" }],
  } as const;
  for (const [path, [type, config]] of Object.entries(mounts)) {
    await api("POST", `sys/auth/${path}`, { type });
    await api("POST", `auth/${path}/config`, config);
  }
  await api("POST", "auth/device/role/shell", { user_claim: "aud", callback_mode: "device" });
  const page = await visit("/ui/");
  await press(page, "LDAP");
  await fill(page, { Username: "ann", Password: PASSWORD });
  await press(page, "Log in");
  await see(page, "no server could be used");
  await press(page, "GitHub");
  await fill(page, { "GitHub token": "ghp_gil" });
  await press(page, "Log in");
  await press(page, "Log out");
  await press(page, "OIDC");
  await fill(page, { "Login method's path": "device" });
  await press(page, "Go to your provider");
  await see(page, "ABCD");
  await press(page, "Continue");
  await press(page, "Log out");
  await page.evaluate(() => localStorage.clear());
}

async function oidc(): Promise<void> {
  const callback = `${cluster.origin}/ui/vault/auth/oidc/oidc/callback`;
  await api("POST", "sys/auth/oidc", { type: "oidc", config: { listing_visibility: "unauth" } });
  await api("POST", "auth/oidc/config", {
    oidc_discovery_url: await startProvider(),
    oidc_client_id: "conclave",
    oidc_client_secret: "s",
    default_role: "staff",
  });
  await api("POST", "auth/oidc/role/staff", { user_claim: "sub", allowed_redirect_uris: [callback], token_policies: "shop" });
  const page = await visit("/ui/secrets/secret/shop/staging/");
  await press(page, "Go to your provider");
  await see(page, "payments");
  await see(page, /^dee$/);
  assert.equal(page.url(), `${cluster.origin}/ui/secrets/secret/shop/staging/`);
  // A callback that this tab has not asked for changes nothing.
  await page.goto(`${callback}?code=c&state=s`);
  await see(page, /^dee$/);
}

async function endedToken(): Promise<void> {
  await put("shop/ended", { a: "1" });
  const token = await logIn("ann");
  const page = await visit("/ui/secrets/secret/shop/ended?tab=edit", token);
  await fill(page, { "Value of a": `typed-${CANARY}` });
  await press(page, "Review and save");
  await api("POST", "auth/token/revoke", { token });
  // The login may be in front of the button already.
  await page.locator("dialog [type=submit]").dispatchEvent("click");
  await see(page, "Your session has ended");
  await press(page, "Password");
  await fill(page, { Username: "ann", Password: PASSWORD });
  await press(page, "Log in");
  await see(page, "Review and save");
  await page.getByText(/invalid token/i).waitFor({ state: "hidden" });
  await press(page, "Save");
  await see(page, "Saved as version 2");
  assert.deepEqual(await stored("shop/ended"), { a: `typed-${CANARY}` });
}

async function bookmarks(): Promise<void> {
  const page = await visit("/ui/", cluster.administrator);
  const targets = {
    "secrets/secret/show/shop/staging/mail": "secrets/secret/shop/staging/mail",
    "secrets/secret/kv/shop%2Fproduction%2Fdatabase/details?version=1": "secrets/secret/shop/production/database?version=1",
    "secrets-engines/secret/kv/list/shop/staging/": "secrets/secret/shop/staging/",
    "secrets/secret/kv/list": "secrets/secret/",
    "policy/acl/shop": "access/policies/shop",
    "auth?with=token&redirect_to=%2Fvault%2Fsecrets%2Fsecret%2Fkv%2Fshop%252Fstaging%252Fmail%3Fversion%3D1":
      "secrets/secret/shop/staging/mail?version=1",
    "auth?redirect_to=%2Fvault%2Fsecrets%2Fsecret%2Fshow%2F..%2F..%2F..%2Fv1": "projects",
    "auth?redirect_to=%2Fv1%2Fsys%2Fhealth": "projects",
  };
  for (const [old, now] of Object.entries(targets)) {
    await page.goto(`${cluster.origin}/ui/vault/${old}`);
    await page.waitForURL(`${cluster.origin}/ui/${now}`);
  }
}

async function serving(): Promise<void> {
  const page = await fetch(`${cluster.origin}/ui/secrets/secret/a`);
  assert.match(page.headers.get("content-security-policy") ?? "", /^default-src 'none'; script-src 'self';.*frame-ancestors 'none'/);
  const script = await fetch(cluster.origin + /src="([^"]+)"/.exec(await page.text())?.[1]);
  const ofAnotherRelease = await fetch(`${cluster.origin}/ui/assets/console-0000000000000000.js`);
  assert.match(script.headers.get("cache-control") ?? "", /immutable/);
  assert.equal(ofAnotherRelease.headers.get("cache-control"), "no-store");
  assert.equal(await ofAnotherRelease.text(), await script.text());
}

export const ENTRY: Journey[] = [
  ["the page has a strict policy, and its script is cached by content", serving],
  ["a new cluster is initialised, unsealed and given a store", newCluster],
  ["a password and a code lead to the link that was asked for, and new tabs share the login and the logout", password],
  ["OIDC logs in within the tab", oidc],
  ["LDAP, GitHub and the device flow have their forms", otherLogins],
  ["a token that ends in an edit loses nothing", endedToken],
  ["Vault's bookmarks work", bookmarks],
];
