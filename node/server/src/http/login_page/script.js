"use strict";
// The authorization endpoint of an OpenID provider, for people: logs in, gets a code, and takes it to the service that asked.
const asked = new URLSearchParams(location.search);
const provider = location.pathname.split("/").at(-2);
const by = (id) => document.getElementById(id);
// Errors that stay on the page: the redirect URI is no longer the client's, or a newer login is needed.
const SHOWN = ["invalid_client_id", "invalid_redirect_uri", "max_age_violation"];
let waiting = null;
// Set only when the server has confirmed that it belongs to the client.
let redirectUri = null;

// In the tab's storage while the user is at their own provider. The console reads it too.
const PENDING = "provider login";
const way = by("login").elements.way;
const encodePath = (path) => path.split("/").filter(Boolean).map(encodeURIComponent).join("/");

function showWay() {
  for (const { value, checked } of way) by(`by-${value}`).hidden = !checked;
}
by("ways").addEventListener("change", showWay);

async function ask(path, { token, body } = {}) {
  const headers = { "X-Vault-Request": "true" };
  if (token) headers["X-Vault-Token"] = token;
  if (body) headers["Content-Type"] = "application/json";
  const answer = await fetch(`/v1/${path}`, { method: body ? "POST" : "GET", headers, body: body && JSON.stringify(body) });
  const told = answer.status === 204 ? {} : await answer.json();
  if (answer.ok) return told;
  const message = told.error_description || (told.errors || []).join(" ") || `The server answered ${answer.status}.`;
  throw Object.assign(new Error(message), { status: answer.status, oauthError: told.error });
}

// Sends the user back to the client, with a code or an error.
function goBack(parameters) {
  const target = new URL(redirectUri);
  for (const [name, value] of Object.entries(parameters)) target.searchParams.set(name, value);
  if (asked.has("state")) target.searchParams.set("state", asked.get("state"));
  location.replace(target);
}

// The parameters for the client. Throws the errors that the user can mend by logging in again.
async function authorize(token, isOwn) {
  try {
    const { code } = await ask(`identity/oidc/provider/${provider}/authorize?${asked}`, { token });
    return { code };
  } catch (error) {
    if (error.oauthError && !SHOWN.includes(error.oauthError)) return { error: error.oauthError, error_description: error.message };
    // A token that was typed may be mistyped; that of a login is refused only by its policies.
    if (error.status === 403 && !isOwn) return { error: "access_denied", error_description: "the user's policies do not allow this provider" };
    throw error;
  } finally {
    // It was made for this page, and is of no use to anybody else.
    if (!isOwn) await ask("auth/token/revoke-self", { token, body: {} }).catch(() => {});
  }
}

// Leaves for the user's provider. It comes back at the address that is registered there for the console.
async function beginSso() {
  const mount = encodePath(by("sso-mount").value);
  const callback = `${location.origin}/ui/vault/auth/${mount}/oidc/callback`;
  const nonce = crypto.getRandomValues(new Uint32Array(4)).join("-");
  const body = { role: by("role").value.trim(), redirect_uri: callback, client_nonce: nonce };
  const { data } = await ask(`auth/${mount}/oidc/auth_url`, { body });
  if (!/^https?:\/\//.test(data.auth_url)) throw new Error(`Check the role's name, and that its allowed_redirect_uris have ${callback}`);
  const sent = new URL(data.auth_url).searchParams;
  if (data.state || sent.get("response_mode") === "form_post") throw new Error("This page supports neither the device flow nor form_post.");
  localStorage.setItem("sso", JSON.stringify({ mount: by("sso-mount").value, role: body.role }));
  sessionStorage.setItem(PENDING, JSON.stringify({ mount, nonce, state: sent.get("state"), back: location.href }));
  location.assign(data.auth_url);
}

async function completeSso({ mount, nonce, state, returned }) {
  const query = new URLSearchParams(returned);
  if (query.has("error")) throw new Error(`The provider has refused the login: ${query.get("error_description") ?? query.get("error")}`);
  return ask(`auth/${mount}/oidc/callback?${new URLSearchParams({ state, code: query.get("code"), client_nonce: nonce })}`);
}

// The token of somebody who has logged in; null: a code or their provider is needed first.
async function logIn(pending) {
  let auth;
  if (waiting) {
    const payload = Object.fromEntries(waiting.methods.map((id) => [id, [by("code").value]]));
    ({ auth } = await ask("sys/mfa/validate", { body: { mfa_request_id: waiting.id, mfa_payload: payload } }));
  } else if (pending) {
    ({ auth } = await completeSso(pending));
  } else if (way.value === "sso") {
    await beginSso();
    return null;
  } else {
    const path = `auth/${encodePath(by("mount").value)}/login/${encodeURIComponent(by("user").value)}`;
    ({ auth } = await ask(path, { body: { password: by("password").value } }));
  }
  const needed = auth.mfa_requirement;
  if (!needed) return auth.client_token;
  const anyOf = Object.values(needed.mfa_constraints).map((constraint) => constraint.any[0].id);
  waiting = { id: needed.mfa_request_id, methods: [...new Set(anyOf)] };
  by("second").hidden = false;
  by("code").focus();
  return null;
}

async function submit(pending) {
  by("message").textContent = "";
  by("submit").disabled = true;
  try {
    const isOwn = way.value === "token";
    const token = isOwn ? by("token").value.trim() : await logIn(pending);
    if (token) return goBack(await authorize(token, isOwn));
  } catch (error) {
    waiting = null;
    by("second").hidden = true;
    by("code").value = "";
    by("message").textContent = error.message;
  }
  by("submit").disabled = false;
}

by("login").addEventListener("submit", (event) => {
  event.preventDefault();
  submit(null);
});

// Offers single sign-on first if it was used before, or a mount of it is listed for login pages.
async function chooseWay() {
  const listed = (await ask("sys/internal/ui/mounts").catch(() => null))?.data.auth ?? {};
  const { mount, role = "" } = JSON.parse(localStorage.getItem("sso")) ?? { mount: Object.keys(listed).find((path) => listed[path].type === "oidc") };
  if (mount) {
    way.value = "sso";
    by("sso-mount").value = mount;
    by("role").value = role;
  }
  showWay();
}

async function start() {
  const pending = JSON.parse(sessionStorage.getItem(PENDING));
  sessionStorage.removeItem(PENDING);
  if (location.pathname.endsWith("/oidc/callback")) {
    if (pending?.state !== asked.get("state")) throw new Error("This login was not begun in this tab. Log in again.");
    sessionStorage.setItem(PENDING, JSON.stringify({ ...pending, returned: location.search }));
    return location.replace(pending.back);
  }
  const checked = await ask(`identity/oidc/provider/${provider}/check?${asked}`);
  redirectUri = checked.redirect_uri;
  if (checked.refusal) return goBack(checked.refusal);
  by("target").textContent = new URL(redirectUri).host || "the service";
  await chooseWay();
  by("purpose").hidden = by("login").hidden = false;
  if (pending?.returned && pending.back === location.href) await submit(pending);
}

start().catch((error) => {
  by("failure").textContent = error.message;
});
