//! `sys/leaked`.

use conclave_schema::{Request, Response};
use zeroize::Zeroizing;

use super::{CredentialCounts, CredentialSummary, CredentialTally};
use crate::system::{AuditProvenance, AuditSummaryRow, LackingNode, SearchedNode};

#[derive(Request)]
#[api(client)]
pub struct LeakRequest {
    /// A token, accessor, access key, secret ID or serial number, or a text that has one.
    #[api(required)]
    pub credential: Zeroizing<String>,
    /// Revoke the credential, and everything that was created with it.
    #[api(default = false)]
    pub revoke: bool,
}

#[derive(Response)]
pub struct LeakReport {
    /// The credentials that the given text stands for.
    pub credentials: Vec<LeakedCredential>,
    /// The credentials that were created with the leaked ones.
    pub created: CredentialTally,
    /// What to do, if the cluster cannot end the credential.
    pub advice: Option<String>,
    pub audit: AuditProvenance,
    #[api(flatten)]
    pub activity: LeakActivity,
    #[api(flatten)]
    pub status: LeakStatus,
}

#[derive(Response)]
pub struct LeakedCredential {
    #[api(flatten)]
    pub credential: CredentialSummary,
    pub holder_name: Option<String>,
    /// Whether the holder's entity is disabled or deleted.
    pub holder_disabled: bool,
}

/// What the credential and its descendants have done.
#[derive(Response)]
pub struct LeakActivity {
    /// What was read. It, `has_created` and `has_written` are null if no audit log could be searched.
    pub has_read: Option<Vec<AuditSummaryRow>>,
    pub has_created: Option<Vec<AuditSummaryRow>>,
    pub has_written: Option<Vec<AuditSummaryRow>>,
    pub nodes: Vec<SearchedNode>,
    /// The nodes that were not searched, or not completely.
    pub lacking: Vec<LackingNode>,
    pub truncated: bool,
}

#[derive(Response)]
pub struct LeakStatus {
    /// Whether the credential still works. Null if the cluster cannot know.
    pub active: Option<bool>,
    /// How many credentials of each type this request has ended. Null without `revoke`.
    pub ended: Option<CredentialCounts>,
    /// How many credentials are still valid, including those that were created with the leaked ones.
    pub remaining: u64,
}
