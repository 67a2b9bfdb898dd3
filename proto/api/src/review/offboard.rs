//! `identity/offboard`.

use std::collections::{BTreeMap, BTreeSet};

use conclave_schema::{Request, Response};

use super::{CredentialCounts, CredentialTally, PagePosition, PrincipalName, SharedSecret};

#[derive(Request)]
#[api(client)]
pub struct OffboardRequest {
    /// Report what would be revoked, and change nothing. For somebody who was offboarded, report the keys that are left to replace.
    #[api(default = false)]
    pub dry_run: bool,
    /// Also revoke the credentials that the person has created for others, and their grants in
    /// projects.
    pub revoke_created: bool,
    /// The auth mount of the user that is meant, if several have the name.
    pub mount: Option<String>,
    /// Also list the secrets to rotate. Without `dry_run`, those that the person could only read may be missing. Listing what the person has read needs the right to search the audit logs.
    pub to_rotate: bool,
    /// In a dry run: further secrets that the person has read, for which `keys` is wanted.
    #[api(paths)]
    pub read_secrets: Vec<String>,
}

#[derive(Response)]
pub struct OffboardReport {
    #[api(flatten)]
    pub belongings: Belongings,
    /// The secrets in KV that the person could read.
    pub could_read: Vec<String>,
    #[api(flatten)]
    pub page: PagePosition,
    /// The secrets outside KV that the person could read.
    pub could_read_other: Vec<SharedSecret>,
    /// By path, why the person knows a secret's value. Only on the first page.
    #[api(omit_empty)]
    pub knows: Option<BTreeMap<String, String>>,
    /// By path, the keys that still have a value which the person knows. Only on the first page.
    #[api(omit_empty)]
    pub keys: Option<BTreeMap<String, KnownKeys>>,
    /// When the person was offboarded, if that was before this request.
    #[api(omit_empty)]
    pub offboarded_time: Option<String>,
    /// The present paths of secrets, by their former path. Only in a dry run, or with `to_rotate`.
    #[api(omit_empty)]
    pub moved: Option<BTreeMap<String, Vec<String>>>,
    /// The present paths of secrets whose project or environment was renamed, by each former path that still leads to them.
    #[api(omit_empty)]
    pub renamed: Option<BTreeMap<String, String>>,
    /// The secrets to rotate, if they were asked for, the most urgent first. If a later page repeats a path, its first row counts.
    #[api(omit_empty)]
    pub to_rotate: Option<Vec<Exposure>>,
    pub dry_run: bool,
    pub revoke_created: bool,
}

/// What is left to replace in one secret.
#[derive(Default, Response)]
pub struct KnownKeys {
    pub reason: String,
    pub keys: Vec<String>,
    /// The keys that are left out because they look like settings, such as a log level.
    pub settings: Vec<String>,
    /// Whether the secret has no current version, so that the cluster cannot tell if its values are still in use.
    #[api(omit_empty)]
    pub deleted: bool,
}

/// A secret to rotate.
#[derive(Response)]
pub struct Exposure {
    pub path: String,
    /// `has read`, `could read`, or a reason from `knows`.
    pub reason: String,
    /// The keys that still have a value which the person knows. Absent if the cluster cannot tell, as outside KV.
    #[api(omit_empty)]
    pub keys: Vec<String>,
    /// The person's reads of the secret. Null if none was found.
    pub reads: Option<ExposureReads>,
    /// How to rotate a secret outside KV, or which keys of a secret are shared.
    pub advice: Option<String>,
}

#[derive(Default, Response)]
pub struct ExposureReads {
    pub versions: BTreeSet<u64>,
    /// The time of the last read.
    pub last: String,
    /// The secret's present paths, if it was moved.
    pub moved_to: Option<Vec<String>>,
}

/// A person, with the credentials that they hold and those that they have created for others.
#[derive(Response)]
pub struct Belongings {
    #[api(flatten)]
    pub person: PersonSummary,
    pub held: CredentialTally,
    /// The credentials that the person has created for others.
    pub created: CredentialTally,
    /// How many credentials of each type have no recorded holder or maker.
    pub without_maker: Option<CredentialCounts>,
}

#[derive(Response)]
pub struct PersonSummary {
    pub entity_id: Option<String>,
    /// The other IDs that the person has had.
    pub merged_entity_ids: BTreeSet<String>,
    pub entity_name: Option<String>,
    /// Whether the person's entity was deleted before this request.
    pub entity_deleted: bool,
    pub users: Vec<PrincipalName>,
    /// The auth mounts whose provider or roles would let the person in again.
    pub blocked_logins: Vec<String>,
    /// The disabled entity that blocks those logins. Absent in a dry run.
    #[api(omit_empty)]
    pub blocked_by: Option<Option<String>>,
    pub tokens: usize,
    /// Whether the person has more tokens than `tokens` counts.
    pub more_tokens: bool,
}
