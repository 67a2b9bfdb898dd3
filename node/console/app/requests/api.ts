//! Requests for access and for changes, as the API has them.

import type { ApprovalDetails, ApprovalList, ChangeRow } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { counted } from "../lib/format.ts";
import { link } from "../lib/router.ts";

export type State = "pending" | "active" | "ended" | "applied" | "refused" | "cancelled" | "expired";
export type Action =
  "patch" | "put" | "promote" | "rename" | "delete" | "rollback" | "destroy" | "rotate" | "confirm-rotation" | "stop-rotation";
/** What a proposal does to one secret, without values. */
export type ChangedSecret = ChangeRow & { action: Action };
/** Lists lack `approvers`, `reads` and `changes`. */
export type Request = Omit<ApprovalDetails, "changes"> & { kind: "access" | "change"; state: State; changes?: ChangedSecret[] };

export const requestLink = (id: string): string => link(`requests/${id}`);
/** An ID begins with its project. */
export const requestPath = (id: string): string => `sys/projects/${id.replace(/-[^-]*$/, "")}/requests/${id}`;

const NOUNS: Record<string, string> = {
  delete: "deletion of",
  destroy: "erasure of a version of",
  remove: "removal of keys from",
  rename: "rename of a key in",
  rollback: "rollback of",
  promote: "promotion to",
  rotate: "rotation of",
  "confirm-rotation": "confirmed rotation of",
  "stop-rotation": "end of a rotation in",
};

/** Names what a requested change of secrets does, such as “deletion of app”. */
export function describeChange({ actions = [], secrets }: Request): string {
  const nouns = new Set(actions.map((action) => NOUNS[action] ?? "change of"));
  return `${[...nouns].join(" and ") || "change of"} ${(secrets.length === 1 && secrets[0]) || counted(secrets.length, "secret")}`;
}

export function listRequests(project?: string, state?: State): Promise<Omit<ApprovalList, "requests"> & { requests: Request[] }> {
  return read(project ? `sys/projects/${project}/requests` : "sys/requests", { state });
}
