//! Who is logged in, and what they may do.

import { endAccess } from "./access-end.ts";
import type { ProjectList, ProjectSummary, PublicMount, ReadSysInternalUiMountsResponse, ResultantAcl, TokenLookup } from "./api-types.ts";
import { call, read, token, trouble } from "./api.ts";
import { drafts, hasDrafts } from "./drafts.ts";
import { hasReason, unless } from "./errors.ts";
import type { Data, With } from "./derived.ts";
import { revoke } from "./revocation.ts";
import { type Rights, rightsOn } from "./rights.ts";
import { Store } from "./store.ts";
import { announceLogout, currentLogin, forgetLogin, joinTabs, keepLogin } from "./tabs.ts";

export type Mount = PublicMount & { path: string };
export type Self = With<Partial<TokenLookup>, "display_name" | "entity_id" | "policies" | "ttl"> & {
  /** Numbers the logins with a token that may not look itself up, since nothing tells whose it is. */
  unknownToken?: number;
};
/** A rule of the caller's policies. A path that ends in `*` stands for all that begin so. */
export type Rule = { path: string; capabilities: string[] };
export type Project = ProjectSummary & {
  emergency: "maintainers" | "developers-read" | "developers" | "nobody" | null;
  role: "viewer" | "developer" | "maintainer" | "administrator" | null;
};
type Projects = { projects: Project[]; isAdministrator: boolean };
export type Session = Projects & { self: Self; engines: Mount[]; logins: Mount[]; rules: Rule[]; may: Rights };

type Mounts = Data<ReadSysInternalUiMountsResponse>;

/** The paths by which the navigation and the pages decide what to offer. */
const OFFERED = `sys/trash sys/mounts/* sys/auth/* sys/wrapping/wrap sys/secrets/search sys/secrets/report sys/secrets/diff/*
  sys/events/subscribe/* identity/entity/id/ identity/group/id/ identity/offboard/* auth/token/search auth/token/create auth/token/roles/
  auth/token/revoke-accessor sys/policies/acl/ sys/policies/acl/* sys/policies/explain sys/access/of/* sys/leases/search sys/leases/revoke
  sys/leases/renew sys/failing sys/cluster/members sys/cluster/join-token sys/storage/raft/autopilot/state sys/storage/raft/remove-peer
  sys/step-down sys/metrics sys/hold sys/doctor sys/storage/raft/snapshot sys/storage/raft/snapshot-auto/config/
  sys/storage/raft/snapshot-auto/config/* sys/alerts sys/alerts/silences/* sys/audit-query sys/internal/specs/openapi
  sys/history/versions/* sys/storage/raft/snapshot-part/*`.split(/\s+/);
const UNKNOWN: Self = { display_name: "token", entity_id: "", policies: [], ttl: 0, renewable: false };

export const session = new Store<Session | null>(null);
/** The session's token has ended. Its views stay, behind the login, so that nothing typed is lost. */
export const expired = new Store(false);
let logins = 0;
let renewAt = Infinity;
/** The newest session, while it waits for the drafts to go: with fewer rights, it could take away the view that they are in. */
let waiting: Session | null = null;

/** Returns what tells the session's person from others. A token without an entity has only its name and its policies. */
export function personOf(of: Session | null): string {
  if (!of) return "";
  return of.self.entity_id || [of.self.display_name, ...of.self.policies, of.self.unknownToken].join();
}

/** For the views, which exist only in a session. */
export function me(): Session {
  if (!session.value) throw new Error("Log in first.");
  return session.value;
}

/** The tab has a token from before a reload or from another tab, and its session is not loaded yet. */
export const isResuming = (): boolean => token.value !== "" && token.value === currentLogin()?.token;

export async function visibleMounts(sent = token.value): Promise<Pick<Session, "engines" | "logins">> {
  const { data } = await call<Mounts>("GET", "sys/internal/ui/mounts", { token: sent, query: sent ? {} : { userpass: true } });
  const listed = (kind: keyof Mounts) => Object.entries(data[kind]).map(([path, mount]) => Object.assign(mount, { path }));
  return { engines: listed("secret"), logins: listed("auth") };
}

export async function visibleProjects(): Promise<Projects> {
  const listed = await read<Omit<ProjectList, "key_info"> & { key_info: Record<string, Project> }>("sys/projects");
  return { projects: Object.values(listed.key_info), isAdministrator: listed.can_create };
}

function rulesOf(acl: ResultantAcl | null): Rule[] {
  if (!acl || acl.root) return [{ path: "*", capabilities: ["root"] }];
  const rules = (paths: ResultantAcl["exact_paths"], end: string) =>
    Object.entries(paths ?? {}).map(([path, { capabilities }]) => ({ path: path + end, capabilities }));
  return [...rules(acl.exact_paths, ""), ...rules(acl.glob_paths, "*")].filter((rule) => !rule.capabilities.includes("deny"));
}

/** A valid token may lack the right to look itself up. */
function unlessOnlyDenied(error: unknown): Self {
  if (hasReason(error, "denied") && !hasReason(error, "invalid_token")) return { ...UNKNOWN, unknownToken: logins };
  throw error;
}

/** Whether `before` has a right that `after` lacks. */
function losesRights(before: Session, after: Session): boolean {
  const kept = new Map(after.rules.map(({ path, capabilities }) => [path, capabilities]));
  return before.rules.some(({ path, capabilities }) => capabilities.some((one) => !kept.get(path)?.includes(one)));
}

/** `sparesDrafts`: the user has not caused the change, so the views keep their session while they have drafts. */
export async function refreshSession({ sparesDrafts = false } = {}): Promise<void> {
  const sent = token.value;
  const [self, mounts, acl, may, projects] = await Promise.all([
    read<Self>("auth/token/lookup-self").catch(unlessOnlyDenied),
    visibleMounts(),
    read<ResultantAcl>("sys/internal/ui/resultant-acl").catch(unless(null, "denied")),
    rightsOn(OFFERED),
    // A damaged project must not lock operators out. The page of the projects shows the error.
    visibleProjects().catch(unless({ projects: [], isAdministrator: false }, "invalid", "denied", "missing", "failed")),
  ]);
  if (sent !== token.value) return;
  if (renewAt === Infinity && self.renewable) renewAt = Date.now() + self.ttl * 500;

  const before = waiting ?? session.value;
  const next = { self, ...mounts, ...projects, rules: rulesOf(acl), may };
  waiting = sparesDrafts && hasDrafts() && personOf(before) === personOf(next) ? next : null;
  if (!waiting) session.set(next);
  if (before && losesRights(before, next)) endAccess();
  expired.set(false);
}

/** `isOwn`: the console's login has made the token, so logging out revokes it. */
export async function logIn(value: string, isOwn: boolean): Promise<void> {
  token.set(value);
  renewAt = Infinity;
  logins++;
  await refreshSession({ sparesDrafts: true }).catch((error: unknown) => {
    token.set("");
    throw error;
  });
  keepLogin(value, isOwn);
}

export function mayLogOut(): boolean {
  const { isOwn, hasChildren } = currentLogin() ?? {};
  return !isOwn || !hasChildren || confirm("Logging out also revokes the tokens that you created in this session. Log out?");
}

function clearSession(): void {
  forgetLogin();
  sessionStorage.clear();
  token.set("");
  waiting = null;
  session.set(null);
  expired.set(false);
}

/** Puts the login in front of the views, which keep their drafts for the same person. */
function coverSession(): void {
  forgetLogin();
  token.set("");
  endAccess();
  expired.set(session.value !== null);
}

/** Empties the screen at once, and has the login's token revoked. */
export function logOut(): void {
  const login = currentLogin();
  if (login?.isOwn) void revoke(login.token);
  announceLogout();
  clearSession();
}

/** `mayAskTabs`: without a login of its own, this tab uses that of another. */
export function resumeSession(mayAskTabs: boolean): void {
  const followLogout = () => (hasDrafts() ? coverSession() : clearSession());
  joinTabs(mayAskTabs, (value) => token.set(value), followLogout);
  trouble.subscribe((kind) => kind === "token" && coverSession());
  drafts.subscribe(() => {
    if (!waiting || hasDrafts()) return;
    const next = waiting;
    waiting = null;
    session.set(next);
  });
  // Only while somebody works: the token of a forgotten tab expires.
  const renew = async () => {
    if (!token.value || Date.now() < renewAt) return;
    renewAt = Date.now() + 60_000;
    const renewed = await call("POST", "auth/token/renew-self", { body: {}, isBackground: true }).catch(() => null);
    if (renewed) renewAt = Date.now() + renewed.auth.lease_duration * 500;
  };
  for (const type of ["pointerdown", "keydown"]) addEventListener(type, renew);
}
