//! `identity/offboard`.

use std::collections::{BTreeMap, BTreeSet};

use conclave_schema::{Request, Response};

use super::{CredentialCounts, CredentialTally, PagePosition, PrincipalName, SharedSecret};

#[derive(Request)]
#[api(client)]
pub struct OffboardRequest {
    /// Report what would end, and change nothing.
    #[api(default = false)]
    pub dry_run: bool,
    /// Also end the credentials that the person has made for others, and their grants in projects.
    pub revoke_created: bool,
    /// The auth mount of the user that is meant, if several have the name.
    pub mount: Option<String>,
}

#[derive(Response)]
pub struct OffboardReport {
    #[api(flatten)]
    pub belongings: Belongings,
    /// Secrets in KV.
    pub could_read: Vec<String>,
    #[api(flatten)]
    pub page: PagePosition,
    /// Secrets outside KV.
    pub could_read_other: Vec<SharedSecret>,
    /// By path, why the person knows a secret's value. Only on the first page.
    #[api(omit_empty)]
    pub knows: Option<BTreeMap<String, String>>,
    /// The present paths of secrets, by their former path. Only in a dry run.
    #[api(omit_empty)]
    pub moved: Option<BTreeMap<String, Vec<String>>>,
    pub dry_run: bool,
    pub revoke_created: bool,
}

#[derive(Response)]
pub struct Belongings {
    #[api(flatten)]
    pub person: PersonSummary,
    pub held: CredentialTally,
    /// What the person has made for others.
    pub created: CredentialTally,
    /// By type, how many credentials have no recorded holder or maker.
    pub without_maker: Option<CredentialCounts>,
}

#[derive(Response)]
pub struct PersonSummary {
    pub entity_id: Option<String>,
    /// The other IDs that the person has had.
    pub merged_entity_ids: BTreeSet<String>,
    pub entity_name: Option<String>,
    /// It was deleted before this request.
    pub entity_deleted: bool,
    pub users: Vec<PrincipalName>,
    /// The auth mounts whose provider or roles would let the person in again.
    pub blocked_logins: Vec<String>,
    /// The disabled entity that blocks those logins. Absent in a dry run.
    #[api(omit_empty)]
    pub blocked_by: Option<Option<String>>,
    pub tokens: usize,
    /// There are more than `tokens`.
    pub more_tokens: bool,
}
