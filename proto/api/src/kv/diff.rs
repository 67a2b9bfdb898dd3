//! `sys/secrets/diff`.

use conclave_schema::{Deferred, Request, Response};

#[derive(Default, Request)]
#[api(client)]
pub struct SecretDiffRequest {
    /// Another secret or folder. Default: two versions of this secret are compared.
    pub with: Option<String>,
    /// The first version. Default: the one before the second, or with `with` the newest.
    pub version: Deferred<Option<u64>>,
    /// The second version. Default: the newest.
    pub with_version: Deferred<Option<u64>>,
    /// Compare two folders.
    #[api(default = false)]
    pub recursive: bool,
    /// With `recursive`: also list equal secrets and fields, secrets that may not be read, and the one at the path itself.
    pub all: Deferred<bool>,
    /// Compare the values that readers get, with references and inherited keys.
    pub expand: bool,
    /// List the versions that changed this key, the newest first.
    pub key: Option<String>,
}

#[derive(Response)]
pub struct SecretDiff {
    pub differences: Vec<SecretDifference>,
    /// The rows of all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last.
    pub next: Option<String>,
    /// The key whose history this is.
    #[api(omit_empty)]
    pub key: Option<String>,
    /// The history lacks versions that are deleted, destroyed or no longer kept.
    #[api(omit_empty)]
    pub incomplete: bool,
}

#[derive(Default, Response)]
pub struct SecretDifference {
    /// Null: this side has no such secret, or it may not be read.
    pub from: Option<ComparedSecret>,
    pub to: Option<ComparedSecret>,
    #[api(flatten)]
    pub fields: Option<ChangedFields>,
    /// What the clouds' clients get at each side, if only that differs.
    #[api(omit_empty)]
    pub forms: Vec<String>,
    /// With `all`: its path below the folders.
    #[api(omit_empty)]
    pub name: Option<String>,
    #[api(omit_empty)]
    pub same: Option<bool>,
    #[api(omit_empty)]
    pub unchanged: Option<Vec<String>>,
    /// With `expand`: the unchanged texts that are long enough to be credentials.
    #[api(omit_empty)]
    pub unchanged_long: Vec<String>,
    /// With `expand`: a reference could not be resolved, so the secrets were compared as they are written.
    #[api(omit_empty)]
    pub unexpanded: bool,
    /// For each side, whether it may not be read. Then no fields are named.
    #[api(omit_empty)]
    pub no_access: Vec<bool>,
}

#[derive(Response)]
pub struct ComparedSecret {
    pub path: String,
    /// Null in a mount without versions.
    pub version: Option<u64>,
    pub written_by: Option<String>,
    /// In the history of a key. Time and author are unknown if the version before is gone.
    #[api(omit_empty)]
    pub written_time: Option<String>,
}

#[derive(Default, Response)]
pub struct ChangedFields {
    pub added: Vec<String>,
    pub removed: Vec<String>,
    pub changed: Vec<String>,
}
