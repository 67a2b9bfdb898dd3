//! Requests for access and for changes, which somebody else approves.

use std::collections::BTreeSet;

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};
use serde::{Deserialize, Serialize};

use super::ChangeRow;

#[derive(Request)]
#[api(client)]
pub struct AccessRequest {
    /// The production environment to read.
    #[api(required)]
    pub environment: String,
    /// Why the access is needed. The maintainers and the webhook get it.
    #[api(required)]
    pub reason: String,
    /// How long the access lasts after its approval, at most 24h. Default: 1h.
    #[api(duration)]
    pub ttl: Deferred<Option<u64>>,
    /// Break-glass: get access without approval, and raise an alert.
    #[api(default = false)]
    pub emergency: bool,
}

/// The body with which a request is approved, refused or cancelled.
#[derive(Request)]
#[api(client)]
pub struct DecisionRequest {
    /// A comment to store with the request.
    pub comment: String,
    /// Accept the harms of the change, as the header `X-Conclave-Force` does.
    pub force: bool,
}

#[derive(Request)]
#[api(client)]
pub struct ApprovalFilter {
    /// Only the requests in this state.
    pub state: OneOf<ApprovalState>,
}

/// The state of a request. Stored in the request's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ApprovalState {
    Pending,
    Active,
    Ended,
    Applied,
    Refused,
    Cancelled,
    Expired,
}

#[derive(Response)]
pub struct ApprovalList {
    /// The requests: first the pending ones, and then the newest.
    pub requests: Vec<ApprovalRow>,
    pub truncated: bool,
}

/// The part of a request that is the same for all its readers.
#[derive(Response)]
pub struct Approval {
    pub id: String,
    pub project: String,
    pub environment: String,
    /// `access` or `change`.
    pub kind: OneOf<ApprovalKind>,
    /// `pending`, `active`, `ended`, `applied`, `refused`, `cancelled` or `expired`.
    pub state: OneOf<ApprovalState>,
    pub reason: String,
    pub emergency: bool,
    pub requester: String,
    pub requester_id: String,
    pub creation_time: String,
    /// For a request for access: how long the access lasts, in seconds.
    pub ttl: Option<u32>,
    /// The secrets that the request changes.
    pub secrets: Vec<String>,
    #[api(omit_empty)]
    pub share: Option<RequestedShare>,
    /// For a request to add a sync: the destination that would get all values of the environment.
    #[api(omit_empty)]
    pub sync: Option<String>,
    /// Until when a pending request can be decided.
    pub expire_time: Option<String>,
    pub decided_by: Option<String>,
    pub decision_time: Option<String>,
    pub comment: String,
    /// When the access ends or has ended, if that is known.
    pub end_time: Option<String>,
    pub ended_by: Option<String>,
    pub end_comment: String,
}

/// What a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ApprovalKind {
    Access,
    /// A change of secrets or of a share, or a new sync.
    Change,
}

/// The share that a request would add or remove.
#[derive(Response)]
pub struct RequestedShare {
    pub path: String,
    pub remove: bool,
    /// A warning for the approver. Absent in lists, and once the request is closed.
    #[api(omit_empty)]
    pub warning: Option<Option<String>>,
}

/// A request, and what the caller can do with it.
#[derive(Response)]
pub struct ApprovalRow {
    #[api(flatten)]
    pub request: Approval,
    /// Whether the requested change conflicts with a later change.
    pub stale: bool,
    /// What the requested change does: the actions of its secrets, with `remove` for a patch that only removes keys. Absent if it has expired.
    #[api(omit_empty)]
    pub actions: Vec<String>,
    pub is_mine: bool,
    pub can_approve: bool,
    /// Why the caller cannot approve a pending request.
    pub cannot_approve: Option<String>,
    pub can_refuse: bool,
    pub can_cancel: bool,
}

/// A request with the details that a list leaves out.
#[derive(Response)]
pub struct ApprovalDetails {
    #[api(flatten)]
    pub row: ApprovalRow,
    /// The maintainers who can approve the request. Only while it is pending.
    #[api(omit_empty)]
    pub approvers: Option<Vec<String>>,
    #[api(omit_empty)]
    pub changes: Option<Vec<ChangeRow>>,
    /// The shared secrets and keys that pending or active access includes.
    #[api(omit_empty)]
    pub shared: Vec<String>,
    /// What was read with the access, the oldest first.
    #[api(omit_empty)]
    pub reads: Option<Vec<RecordedRead>>,
}

/// A secret that was read with the access that a request has granted.
#[derive(Response)]
pub struct RecordedRead {
    pub path: String,
    /// The shared keys that were read. Absent: the whole secret was read.
    #[api(omit_empty)]
    pub keys: Vec<String>,
    /// The version that was read. Null if the mount keeps no versions.
    pub version: Option<u64>,
    /// The time of the first read.
    pub time: String,
    /// The API path of the first read.
    pub via: String,
    #[api(omit_empty)]
    pub copied_to: Option<BTreeSet<String>>,
}
