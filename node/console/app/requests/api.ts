//! Requests for access and for changes, as the API has them.

import type { ApprovalDetails, ApprovalList, ChangeRow } from "../lib/api-types.ts";
import { read } from "../lib/api.ts";
import { link } from "../lib/router.ts";

export type State = "pending" | "active" | "ended" | "applied" | "refused" | "cancelled" | "expired";
export type Action = "patch" | "put" | "promote" | "rename" | "delete" | "rollback" | "destroy" | "rotate" | "confirm-rotation";
/** What a proposal does to one secret, without values. */
export type ChangedSecret = ChangeRow & { action: Action };
/** Lists lack `approvers`, `reads` and `changes`. */
export type Request = Omit<ApprovalDetails, "changes"> & { kind: "access" | "change"; state: State; changes?: ChangedSecret[] };

export const requestLink = (id: string): string => link(`requests/${id}`);
/** An ID begins with its project. */
export const requestPath = (id: string): string => `sys/projects/${id.replace(/-[^-]*$/, "")}/requests/${id}`;

export function listRequests(project?: string, state?: State): Promise<Omit<ApprovalList, "requests"> & { requests: Request[] }> {
  return read(project ? `sys/projects/${project}/requests` : "sys/requests", { state });
}
