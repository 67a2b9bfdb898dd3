//! Requests for access and for changes, as the API has them.

import { read } from "../lib/api.ts";
import { link } from "../lib/router.ts";

export type State = "pending" | "active" | "ended" | "applied" | "refused" | "cancelled" | "expired";
export type Action = "patch" | "put" | "promote" | "delete" | "rollback" | "destroy" | "rotate" | "confirm-rotation";
/** What a proposal does to one secret, without values. */
export type ChangedSecret = {
  secret: string;
  path: string;
  action: Action;
  base_version: number;
  from: string | null;
  from_version: number | null;
  version: number | null;
  written_version: number | null;
  added: string[];
  changed: string[];
  removed: string[];
  references: boolean;
  /** If not, its author could not read the secret, and a changed key may get the value that it has. */
  compared: boolean;
  /** What its references lead to, and can be changed without approval. */
  unguarded_targets: string[];
  /** About targets that are not shared with the environment, and production values that get more readers. */
  warnings: string[];
  stale: boolean;
};
export type Request = {
  id: string;
  project: string;
  environment: string;
  kind: "access" | "change";
  state: State;
  reason: string;
  emergency: boolean;
  requester: string;
  creation_time: string;
  ttl: number | null;
  secrets: string[];
  /** A change of what is shared with the environment, and not of its secrets. */
  share?: { path: string; remove: boolean; warning?: string | null };
  expire_time: string | null;
  decided_by: string | null;
  decision_time: string | null;
  comment: string;
  end_time: string | null;
  ended_by: string | null;
  is_mine: boolean;
  can_approve: boolean;
  cannot_approve: string | null;
  can_refuse: boolean;
  can_cancel: boolean;
  /** Lists lack these. */
  approvers?: string[];
  reads?: { path: string; version: number | null; time: string; copied_to?: string[] }[];
  changes?: ChangedSecret[];
};

export const requestLink = (id: string): string => link(`requests/${id}`);
/** An ID begins with its project. */
export const requestPath = (id: string): string => `sys/projects/${id.replace(/-[^-]*$/, "")}/requests/${id}`;

export function listRequests(project?: string, state?: State): Promise<{ requests: Request[]; truncated: boolean }> {
  return read(project ? `sys/projects/${project}/requests` : "sys/requests", { state });
}
