//! Credentials of any type, as offboarding and the report of a leak list them.

use std::collections::BTreeMap;

use conclave_schema::Response;

/// The number of credentials, by the name of their type.
pub type CredentialCounts = BTreeMap<String, u64>;

/// A list of credentials, with their counts.
#[derive(Default, Response)]
pub struct CredentialTally {
    pub total: u64,
    /// By type.
    pub counts: CredentialCounts,
    /// Only the first, if there are thousands.
    pub credentials: Vec<CredentialSummary>,
}

#[derive(Response)]
pub struct CredentialSummary {
    #[api(rename = "type")]
    pub kind: String,
    pub id: String,
    /// Empty for the cluster's own types, such as tokens.
    pub mount: String,
    pub description: String,
    /// The ID of an entity, or empty.
    pub holder: String,
    /// Null: not recorded.
    pub maker: Option<CredentialMaker>,
    pub issue_time: Option<String>,
    /// Null: never.
    pub expire_time: Option<String>,
    pub revoked: bool,
}

/// Who has created a credential.
#[derive(Response)]
pub struct CredentialMaker {
    pub entity_id: String,
    pub name: String,
    pub accessor: Option<String>,
}
