//! Asking for access to an environment, or for a change in it.

import type { ChangeResult } from "../lib/api-types.ts";
import { call } from "../lib/api.ts";
import type { JsonObject } from "../lib/json.ts";
import type { Place } from "../lib/kv.ts";
import { environmentOf, environmentPath, manages, type Project } from "../lib/projects.ts";
import { go } from "../lib/router.ts";
import { prompt } from "../ui/dialog.tsx";
import type { Input } from "../ui/form.tsx";
import { type Action, type Request, requestLink } from "./api.ts";

/** `secret` is its path below the environment. */
export type Target = { project: Project; environment: string; secret: string };
export type Proposed = {
  secret: string;
  action?: Action;
  set?: JsonObject;
  remove?: string[];
  version?: number;
  base_version?: number | undefined;
  seen_version?: number | undefined;
  references?: boolean | undefined;
};
/** What was typed into `reasonInputs`. */
export type Grounds = { reason?: string; when?: string };

const WHEN: Input = {
  label: "When",
  options: [
    ["approved", "Once somebody else approves"],
    ["emergency", "Emergency: at once, with an alert"],
  ],
};

/** The reason, and the way round the approval for those who may take it. */
export function reasonInputs(project: Project, action?: Action | "read"): Record<string, Input> {
  const mayDevelopers = project.emergency === "developers" || (project.emergency === "developers-read" && action === "read");
  const mayHurry = manages(project) ? project.emergency !== "nobody" : project.role === "developer" && mayDevelopers;
  return {
    reason: { label: "Reason", hint: "The maintainers see it. Put no secret here." },
    ...(mayHurry && action !== "destroy" && { when: WHEN }),
  };
}

export function askForAccess(project: Project, environment: string): void {
  const options: Input["options"] = [
    ["15m", "15 minutes"],
    ["1h", "1 hour"],
    ["4h", "4 hours"],
    ["8h", "8 hours"],
    ["24h", "1 day"],
  ];
  prompt<string>(`Ask for access to ${project.name}/${environment}`, {
    text: "You can then read its secrets, until the access expires. The request keeps a list of what you read.",
    inputs: { ...reasonInputs(project, "read"), ttl: { label: "For", value: "1h", options } },
    verb: "Ask",
    submit: async ({ reason, when, ttl }) => {
      const body = { environment, reason, ttl, emergency: when === "emergency" };
      const { data } = await call<Request>("POST", `sys/projects/${project.name}/requests`, { body });
      go(requestLink(data.id));
    },
  });
}

/** Where a change of this secret must be proposed. `null`: it is written directly, if at all. */
export function proposalTarget({ path, isVersioned }: Place, mayWrite = true): Target | null {
  const found = isVersioned && environmentOf(path);
  if (!found || !found.project.role || (mayWrite && !found.environment.approve_changes)) return null;
  const [project, environment] = [found.project, found.environment.name];
  return { project, environment, secret: path.slice(environmentPath(project, environment).length + 1) };
}

/** Makes one request for all changes, and opens its page. */
export async function propose(
  { project, environment }: Omit<Target, "secret">,
  changes: Proposed[],
  { reason, when }: Grounds,
): Promise<void> {
  const body = { environment, changes, reason, [when === "emergency" ? "emergency" : "propose"]: true };
  const { data } = await call<ChangeResult & { request: Request | null }>("POST", `sys/projects/${project.name}/changes`, {
    body,
  });
  if (!data.request) throw new Error("This would change nothing, so no request was made.");
  go(requestLink(data.request.id));
}
