//! The login at an OpenID provider, within this tab, and at the address that providers have registered for Vault.

import type { Auth, OidcAuthUrl } from "../lib/api-types.ts";
import { call, encodePath } from "../lib/api.ts";
import { randomPassword } from "../lib/fields.ts";
import { go, route } from "../lib/router.ts";

type Pending = { mount: string; nonce: string; back: string };

export const isCallback = (path: string): boolean => /^vault\/auth\/.+\/oidc\/callback$/.test(path);

/** A login by the device flow. */
export type Device = OidcAuthUrl & { mount: string; nonce: string };

/** Leaves for the provider, unless the role has the device flow. */
export async function beginOidc(mount: string, role: string): Promise<Device | null> {
  const pending: Pending = { mount, nonce: randomPassword(), back: route.value.href };
  const redirect = `${location.origin}/ui/vault/auth/${encodePath(mount)}/oidc/callback`;
  const body = { role, redirect_uri: redirect, client_nonce: pending.nonce };
  const { data } = await call<OidcAuthUrl>("POST", `auth/${mount}/oidc/auth_url`, { body, token: "" });
  if (!/^https?:\/\//.test(data.auth_url)) {
    throw new Error(`The login cannot start. Check the role's name, and that its allowed_redirect_uris have ${redirect}`);
  }
  if (data.state) return { ...data, mount, nonce: pending.nonce };
  if (new URL(data.auth_url).searchParams.get("response_mode") === "form_post") {
    throw new Error("This login method has oidc_response_mode=form_post, which works only on the command line.");
  }
  sessionStorage.setItem("oidc", JSON.stringify(pending));
  location.assign(data.auth_url);
  return null;
}

/** Only the tab that has begun a login completes it, so nobody can be logged in as another by a link. */
export async function completeOidc(): Promise<Auth> {
  const { query } = route.value;
  const pending: Pending | null = JSON.parse(sessionStorage.getItem("oidc") ?? "null");
  sessionStorage.removeItem("oidc");
  go(pending?.back ?? "/ui/", true);
  if (!pending) throw new Error("This login was not started in this tab. Log in again.");
  if (query.has("error")) throw new Error(`The provider has refused the login: ${query.get("error_description") ?? query.get("error")}`);
  const returned = { state: query.get("state"), code: query.get("code"), client_nonce: pending.nonce };
  return (await call("GET", `auth/${pending.mount}/oidc/callback`, { query: returned, token: "" })).auth;
}

/** The login page of this cluster's own OpenID provider shares the callback. Returns whether the browser goes back there. */
export function returnToLoginPage(): boolean {
  const pending: { state: string; back: string } | null = JSON.parse(sessionStorage.getItem("provider login") ?? "null");
  if (!pending || !isCallback(route.value.path) || pending.state !== route.value.query.get("state")) return false;
  sessionStorage.setItem("provider login", JSON.stringify({ ...pending, returned: location.search }));
  location.replace(pending.back);
  return true;
}
