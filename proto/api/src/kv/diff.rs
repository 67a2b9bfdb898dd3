//! `sys/secrets/diff`.

use conclave_schema::{Deferred, Request, Response};

#[derive(Default, Request)]
#[api(client)]
pub struct SecretDiffRequest {
    /// The secret or folder to compare with. Default: two versions of this secret are compared.
    pub with: Option<String>,
    /// The first version. Default: the newest if `with` is given, else the one before `with_version`.
    pub version: Deferred<Option<u64>>,
    /// The second version. Default: the newest.
    pub with_version: Deferred<Option<u64>>,
    /// Compare two folders.
    #[api(default = false)]
    pub recursive: bool,
    /// With `recursive`: also list equal secrets and fields, secrets that may not be read, and a secret that has the folder's own path.
    pub all: Deferred<bool>,
    /// Compare the values that readers get, with references and inherited keys.
    pub expand: bool,
    /// List the versions that changed this key, the newest first.
    pub key: Option<String>,
}

#[derive(Response)]
pub struct SecretDiff {
    pub differences: Vec<SecretDifference>,
    /// The number of differences on all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last.
    pub next: Option<String>,
    /// The key whose history this is.
    #[api(omit_empty)]
    pub key: Option<String>,
    /// Whether the history lacks versions that are deleted, destroyed or no longer kept.
    #[api(omit_empty)]
    pub incomplete: bool,
}

#[derive(Default, Response)]
pub struct SecretDifference {
    /// The secret on the first side. Null if that side has no such secret, or it may not be read.
    pub from: Option<ComparedSecret>,
    pub to: Option<ComparedSecret>,
    #[api(flatten)]
    pub fields: Option<ChangedFields>,
    /// In a key's history: the rename that this version is. Earlier versions are listed with the key's former name.
    #[api(omit_empty)]
    pub renamed: Option<RenamedField>,
    /// The form in which the clouds' APIs return each side's value, if only that differs.
    #[api(omit_empty)]
    pub forms: Vec<String>,
    /// With `all`: the secret's path below the two folders.
    #[api(omit_empty)]
    pub name: Option<String>,
    #[api(omit_empty)]
    pub same: Option<bool>,
    #[api(omit_empty)]
    pub unchanged: Option<Vec<String>>,
    /// With `expand`: the names of unchanged fields whose values are long enough to be credentials.
    #[api(omit_empty)]
    pub unchanged_long: Vec<String>,
    /// With `expand`: whether the secrets were compared as they are written, because a reference could not be resolved.
    #[api(omit_empty)]
    pub unexpanded: bool,
    /// For each side, whether the caller may not read it. If so, no fields are named.
    #[api(omit_empty)]
    pub no_access: Vec<bool>,
}

#[derive(Response)]
pub struct ComparedSecret {
    pub path: String,
    /// The version that was compared. Null in a mount without versions.
    pub version: Option<u64>,
    pub written_by: Option<String>,
    /// When the version was written. Only in a key's history. It and `written_by` are unknown if the version before is gone.
    #[api(omit_empty)]
    pub written_time: Option<String>,
}

/// A key that has got another name, and has kept its value.
#[derive(Clone, Response)]
pub struct RenamedField {
    pub from: String,
    pub to: String,
}

#[derive(Default, Response)]
pub struct ChangedFields {
    pub added: Vec<String>,
    pub removed: Vec<String>,
    pub changed: Vec<String>,
}
