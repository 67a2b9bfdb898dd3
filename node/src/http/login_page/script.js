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

for (const way of document.getElementsByName("way")) {
  way.addEventListener("change", () => {
    by("by-password").hidden = way.value !== "password";
    by("by-token").hidden = way.value !== "token";
  });
}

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

// The token of somebody who has logged in; null: a code is needed first.
async function logIn() {
  let auth;
  if (waiting) {
    const payload = Object.fromEntries(waiting.methods.map((id) => [id, [by("code").value]]));
    ({ auth } = await ask("sys/mfa/validate", { body: { mfa_request_id: waiting.id, mfa_payload: payload } }));
  } else {
    const mount = by("mount").value.split("/").filter(Boolean).map(encodeURIComponent).join("/");
    const path = `auth/${mount}/login/${encodeURIComponent(by("user").value)}`;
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

by("login").addEventListener("submit", async (event) => {
  event.preventDefault();
  by("message").textContent = "";
  by("submit").disabled = true;
  try {
    const isOwn = by("by-password").hidden;
    const token = isOwn ? by("token").value.trim() : await logIn();
    if (token) return goBack(await authorize(token, isOwn));
  } catch (error) {
    waiting = null;
    by("second").hidden = true;
    by("code").value = "";
    by("message").textContent = error.message;
  }
  by("submit").disabled = false;
});

async function start() {
  const checked = await ask(`identity/oidc/provider/${provider}/check?${asked}`);
  redirectUri = checked.redirect_uri;
  if (checked.refusal) return goBack(checked.refusal);
  by("target").textContent = new URL(redirectUri).host || "the service";
  by("purpose").hidden = by("login").hidden = false;
}

start().catch((error) => {
  by("failure").textContent = error.message;
});
