//! `sys/projects/NAME/leaks`: values that have leaked.

use conclave_schema::{Choice, OneOf, Request, Response};
use serde_json::Value;

use crate::kv::ValueMatch;

#[derive(Clone, Default, Request)]
#[api(client)]
pub struct LeakedValueRequest {
    /// The environment that has the key.
    pub environment: String,
    /// The secret of the environment that has the key. Default: `app`.
    pub secret: String,
    /// The key whose value has leaked.
    pub key: String,
    /// The version of the secret that has the value. Default: the current one.
    pub version: Option<u64>,
    /// The value that is to replace the leaked one. It is not stored: the request is only refused if the two are the same.
    #[api(secret)]
    pub replacement: Option<String>,
    /// List the copies and readers, and change nothing.
    #[api(default = false)]
    pub dry_run: bool,
}

#[derive(Response)]
pub struct LeakedValue {
    /// The ID by which an administrator can withdraw the declaration.
    pub id: String,
    /// The secret, as `kv get` takes it.
    pub path: String,
    pub key: String,
    pub version: u64,
    /// Whether readers still get the value from this key.
    pub current: bool,
    /// Whether the value is short or ordinary. It then counts only for this key of this environment.
    pub common: bool,
    /// Whether the declaration holds in all mounts with versions, as that of an administrator does.
    pub everywhere: bool,
    /// Otherwise, the projects in which it holds: those that the caller maintains.
    pub projects: Vec<String>,
    /// The versions that have or had the value, in the secrets that the caller may read.
    pub copies: Vec<ValueMatch>,
    /// Who and what can get the value from these secrets through a project.
    pub readers: Vec<ValueReader>,
    pub dry_run: bool,
}

#[derive(Response)]
pub struct ValueReader {
    /// The secret that the reader can get the value from.
    pub path: String,
    pub kind: OneOf<ReaderKind>,
    pub name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Choice)]
pub enum ReaderKind {
    Member,
    Service,
    /// A person who has read the secret with temporary access.
    Request,
    /// An environment that the secret or the key is shared with.
    Share,
    /// A secret that gets the value by a reference or by inheritance.
    Reference,
    /// A platform that has its own copy.
    Sync,
}

#[derive(Response)]
pub struct WithdrawnLeak {
    pub key: String,
    /// The value, which may be stored again. Null for a guarded key.
    pub value: Value,
}
