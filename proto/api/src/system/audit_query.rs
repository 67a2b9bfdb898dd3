//! `sys/audit-query`: searches of the audit logs.

use std::collections::{BTreeMap, BTreeSet};

use conclave_schema::{Choice, Invalid, Object, OneOf, Request, Response};
use serde::Deserialize as _;

/// The largest `limit`. This many rows fit into a message between nodes.
pub const AUDIT_ROWS_MAX: u64 = 50_000;

#[derive(Default, Request)]
#[api(client)]
pub struct AuditQueryRequest {
    /// Only requests about these secrets or API paths. A final `*` means all below.
    #[api(paths)]
    pub paths: Vec<String>,
    /// Only these versions: for each secret's path, a list of numbers.
    #[api(with = versions, kind = Object)]
    pub versions: BTreeMap<String, BTreeSet<u64>>,
    /// Only requests of this user, role, entity or credential.
    pub by: Option<String>,
    /// Only requests of this kind.
    pub operation: Option<OneOf<AuditOperation>>,
    /// Only requests from this time on.
    ///
    /// It is text, since records have nanoseconds.
    #[api(kind = Time)]
    pub since: Option<String>,
    /// Only requests before this time.
    #[api(kind = Time)]
    pub until: Option<String>,
    /// For the next page: the value of `next` in the answer to the same query.
    pub after: Option<String>,
    /// Only requests that were refused.
    pub refused: bool,
    /// Only requests that have read a secret.
    pub reads: bool,
    /// Count the requests by caller and path, instead of listing them.
    pub summary: bool,
    /// The most rows to return. Default: 1000.
    pub limit: Option<u64>,
}

/// The kinds of requests that a search can select.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum AuditOperation {
    Create,
    Read,
    Update,
    /// Both `Create` and `Update`.
    Write,
    Delete,
    List,
    Patch,
    Scan,
}

/// Reads the field `versions`. Its numbers must be JSON numbers.
fn versions(body: &Object, name: &str) -> Result<BTreeMap<String, BTreeSet<u64>>, Invalid> {
    let Some(given) = body.get(name) else { return Ok(BTreeMap::new()) };
    BTreeMap::deserialize(given).map_err(|_| {
        Invalid::new("versions must have a list of numbers for each secret, such as {\"secret/a\": [3]}")
    })
}

#[derive(Default, Response)]
pub struct AuditQueryResponse {
    #[api(flatten)]
    pub found: AuditRows,
    /// The nodes that were searched, each with the period that its files cover.
    pub nodes: Vec<SearchedNode>,
    /// The nodes that were not searched, or not completely. Without a file device, all nodes are listed.
    pub lacking: Vec<LackingNode>,
    /// The paths that the secrets were moved from, which were searched too.
    pub former_paths: Vec<String>,
    /// The paths that replication keeps equal to the secrets, which were searched too.
    pub replica_paths: Vec<String>,
}

/// The result of a search in audit files, which the command line makes without a cluster.
#[derive(Response)]
pub struct AuditFileSearch {
    #[api(flatten)]
    pub found: AuditRows,
    /// Lines that are not audit records.
    pub invalid_lines: u64,
    /// Whether `by` could be followed to child tokens. That is impossible if the input is a pipe, which cannot be read twice.
    pub followed: bool,
}

#[derive(Default, Response)]
pub struct AuditRows {
    /// The requests, the oldest first. Absent if a summary was asked for.
    #[api(omit_empty)]
    pub requests: Option<Vec<AuditRequestRow>>,
    /// The summary, if one was asked for. It has a row for each secret, version and caller, with the path that `kv get` takes.
    #[api(omit_empty)]
    pub summary: Option<Vec<AuditSummaryRow>>,
    /// Whether there are more rows than `limit`.
    pub truncated: bool,
    /// If there are more rows: the value of `after` for older requests, or for the rest of the summary.
    #[api(omit_empty)]
    pub next: Option<String>,
    /// The IDs of the entities that `by` stands for.
    pub entity_ids: BTreeSet<String>,
    /// Whether the cluster or an audit log knows the name in `by`. Null without `by`.
    pub by_known: Option<bool>,
}

impl AuditRows {
    pub fn requests(&self) -> &[AuditRequestRow] {
        self.requests.as_deref().unwrap_or_default()
    }

    pub fn summary(&self) -> &[AuditSummaryRow] {
        self.summary.as_deref().unwrap_or_default()
    }
}

#[derive(Response)]
pub struct AuditRequestRow {
    #[api(flatten)]
    pub access: AuditAccess,
    pub time: String,
    pub node: Option<String>,
    pub request_id: String,
    pub operation: String,
    /// The client's address.
    pub from: String,
    /// `done`, `no answer`, or the error.
    pub result: String,
}

#[derive(Clone, Response)]
pub struct AuditSummaryRow {
    #[api(flatten)]
    pub access: AuditAccess,
    pub count: u64,
    /// The time of the first request.
    pub first: String,
    /// The time of the last request.
    pub last: String,
}

/// The caller and the path of a request in the audit log.
#[derive(Clone, Response)]
pub struct AuditAccess {
    pub path: String,
    pub version: Option<u64>,
    /// The display name of the caller's token.
    pub who: String,
    pub entity_id: Option<String>,
    /// Who holds the token, if it is a child token.
    pub owner: Option<String>,
    /// The token's accessor as the log has it, hashed. Null unless the row is about one token with an accessor.
    pub accessor_hash: Option<String>,
    /// The token's accessor, only for callers who may list accessors. Null if it can no longer be found.
    #[api(omit_empty)]
    pub accessor: Option<Option<String>>,
    /// What to do about the credential that was handed out, if the cluster cannot revoke it.
    #[api(omit_empty)]
    pub advice: Option<String>,
    /// In the report of a leak: `read`, `created` or `wrote`.
    #[api(omit_empty)]
    pub effect: Option<OneOf<AuditEffect>>,
}

/// What a successful request has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum AuditEffect {
    /// It has read a secret.
    Read,
    /// It has created a credential.
    Created,
    Wrote,
}

#[derive(Response)]
pub struct SearchedNode {
    pub name: String,
    /// The start of the period that the node's files cover. Null if it has no records.
    pub from: Option<String>,
    pub to: String,
    pub files: u64,
    pub bytes: u64,
}

/// A node whose audit log was not searched, or not completely.
#[derive(Response)]
pub struct LackingNode {
    pub name: String,
    pub reason: String,
}

/// What the audit logs show of a credential.
#[derive(Default, Response)]
pub struct AuditProvenance {
    pub issued: Option<AuditSighting>,
    pub last_used: Option<AuditSighting>,
    /// The first addresses that it was used from.
    pub addresses: BTreeSet<String>,
}

/// One request in the audit log that has issued or used a credential.
#[derive(Response)]
pub struct AuditSighting {
    pub time: String,
    pub path: String,
    /// The display name of the caller's token.
    pub who: String,
    pub entity_id: Option<String>,
}
