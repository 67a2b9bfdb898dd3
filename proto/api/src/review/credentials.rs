//! Credentials of any type, as offboarding and the report of a leak list them.

use std::collections::BTreeMap;

use conclave_schema::Response;

/// The number of credentials, by the name of their type.
pub type CredentialCounts = BTreeMap<String, u64>;

/// A list of credentials, with their counts.
#[derive(Default, Response)]
pub struct CredentialTally {
    pub total: u64,
    /// The number of credentials of each type.
    pub counts: CredentialCounts,
    /// The credentials. If there are thousands, only the first are listed.
    pub credentials: Vec<CredentialSummary>,
}

#[derive(Response)]
pub struct CredentialSummary {
    #[api(rename = "type")]
    pub kind: String,
    pub id: String,
    /// The credential's mount. Empty for the cluster's own types, such as tokens.
    pub mount: String,
    pub description: String,
    /// The ID of the entity that holds the credential. Empty if there is none.
    pub holder: String,
    /// Who has created the credential. Null if that is not recorded.
    pub maker: Option<CredentialMaker>,
    pub issue_time: Option<String>,
    /// When the credential expires. Null if it never does.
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
