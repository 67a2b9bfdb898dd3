//! `sys/trash` and `sys/protected`.

use conclave_schema::{Deferred, Request, Response};

use super::BatchRequest;

#[derive(Request)]
#[api(client)]
pub struct TrashConfigRequest {
    /// At most 366 days. 0 turns the trash off.
    #[api(duration, required)]
    pub retention: Option<i64>,
}

#[derive(Response)]
pub struct TrashConfig {
    /// In seconds; 0: the trash is off.
    pub retention: u64,
}

#[derive(Response)]
pub struct TrashList {
    pub entries: Vec<TrashEntry>,
    /// In seconds; 0: the trash is off.
    pub retention: u64,
    /// The rows of all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last.
    pub next: Option<String>,
}

#[derive(Default, Response)]
pub struct TrashEntry {
    pub path: String,
    /// `secret`, `mount`, `incomplete mount`, or that of an object, such as `role`.
    #[api(rename = "type")]
    pub kind: String,
    pub id: String,
    pub deleted_by: String,
    pub deleted_time: String,
    pub purge_time: Option<String>,
    /// Of a secret: how many it has.
    #[api(omit_empty)]
    pub versions: Option<usize>,
    /// Of a mount.
    #[api(omit_empty)]
    pub engine: Option<String>,
    #[api(flatten)]
    pub object: Option<TrashedObject>,
}

/// The members of a trash entry that is neither a mount nor a secret, such as a role or a key.
#[derive(Response)]
pub struct TrashedObject {
    /// It is neither a mount nor a secret.
    pub object: bool,
    /// Null if the path ends in it.
    pub name: Option<String>,
    /// Its other paths.
    pub aliases: Vec<String>,
    /// The path of the request that has deleted it.
    pub request_path: String,
    /// It has key material.
    pub key: bool,
    /// The object has stayed, and has lost keys or a password.
    pub overwritten: bool,
}

/// What to restore or purge.
#[derive(Request)]
#[api(client)]
pub struct TrashSelection {
    /// The entry's ID in the trash, if the path was deleted several times.
    pub id: Option<String>,
    #[api(flatten)]
    pub batch: BatchRequest,
}

#[derive(Request)]
#[api(client)]
pub struct TrashRestoreRequest {
    /// Where to restore it. Default: at its old path.
    pub to: Option<String>,
    /// Replace another key at the same path, which goes to the trash.
    pub force: Deferred<bool>,
    #[api(flatten)]
    pub selection: TrashSelection,
}

/// What one request has restored or purged.
#[derive(Default, Response)]
pub struct TrashBatch {
    pub secrets: u64,
    /// How many stay in the trash, because their paths are in use.
    #[api(omit_empty)]
    pub in_use: Option<u64>,
    /// The path is that of a mount.
    #[api(omit_empty)]
    pub mount: bool,
    /// Left out if a mount was restored.
    #[api(omit_empty)]
    pub mounts: Option<u64>,
    /// Where a mount is restored.
    #[api(omit_empty)]
    pub to: Option<String>,
    #[api(omit_empty)]
    pub objects: Option<usize>,
    /// Those of the objects.
    #[api(omit_empty)]
    pub paths: Option<Vec<String>>,
    /// The value of `after` for the next batch; null after the last.
    pub next: Option<String>,
}

#[derive(Response)]
pub struct ProtectedPaths {
    pub paths: Vec<String>,
}
