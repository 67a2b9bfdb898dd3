//! A small company's secrets, people and policies.

import { CANARY } from "./browser.ts";
import { api, put } from "./cluster.ts";

export const PASSWORD = `correct-${CANARY}-horse`;

const rule = (path: string, ...capabilities: string[]) => `path "${path}" {\n  capabilities = ["${capabilities.join('", "')}"]\n}\n`;

export async function logIn(name: string): Promise<string> {
  return (await api("POST", `auth/userpass/login/${name}`, { password: PASSWORD }, "")).auth.client_token;
}

/** Returns the token of a person who works with all secrets of `secret/`, and administers nothing. */
export const keeper = (): Promise<string> => logIn("kim");

export async function addUser(name: string, policies: string): Promise<void> {
  await api("POST", `auth/userpass/users/${name}`, { password: PASSWORD, token_policies: policies });
}

/** Returns the token of a new user with this role. */
export async function member(project: string, name: string, role: string): Promise<string> {
  await addUser(name, "");
  await api("POST", `sys/projects/${project}/members/${name}`, { role });
  return logIn(name);
}

export async function seed(): Promise<void> {
  await api("POST", "sys/audit/file", { type: "file", options: { file_path: "audit.log" } });
  await api("POST", "sys/auth/approle", { type: "approle" });
  for (const type of ["transit", "totp", "database"]) await api("POST", `sys/mounts/${type}`, { type });
  const policies = {
    support:
      rule("secret/data/shop/production/mail", "read") +
      rule("secret/data/shop/staging/*", "read") +
      rule("secret/metadata/shop/staging/*", "list"),
    shop:
      rule("secret/data/shop/*", "read", "create", "update") +
      rule("secret/metadata/shop/*", "list", "read") +
      rule("secret/subkeys/shop/*", "read"),
    keeper: rule("secret/*", "create", "read", "update", "patch", "delete", "list"),
  };
  for (const [name, policy] of Object.entries(policies)) await api("POST", `sys/policies/acl/${name}`, { policy });
  await Promise.all([
    addUser("ann", "shop"),
    addUser("ben", "support"),
    addUser("kim", "keeper"),
    api("POST", "auth/approle/role/orders", { token_policies: "shop" }),
  ]);
  const { auth } = await api("POST", "auth/userpass/login/ann", { password: PASSWORD }, "");
  await api("POST", "identity/group", { name: "developers", policies: ["shop"], member_entity_ids: [auth.entity_id] });
  const database = (host: string, password: string) => ({ host, port: 5432, user: "shop", password: `${password}-${CANARY}` });
  for (const stage of ["staging", "production"]) {
    await put(`shop/${stage}/database`, database(`db.${stage}.example`, stage));
    await put(`shop/${stage}/mail`, { smtp_user: "shop", smtp_password: `mail-${CANARY}` });
    await put(`shop/${stage}/payments`, { api_key: `${stage}-${CANARY}`, ...(stage === "staging" && { webhook_key: `hook-${CANARY}` }) });
  }
  await put("shop/staging/search", { api_key: `search-${CANARY}` });
  await api("POST", "secret/data/shop/production/database", { data: database("db.production.example", "second") }, auth.client_token);
  await api("POST", "secret/metadata/shop/production/database", { custom_metadata: { owner: "payments" } });
  await api("GET", "secret/data/shop/production/database", undefined, auth.client_token);
}
