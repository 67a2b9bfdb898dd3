//! `sys/trash` and `sys/protected`.

use conclave_schema::{Deferred, Request, Response};

use super::BatchRequest;

#[derive(Request)]
#[api(client)]
pub struct TrashConfigRequest {
    /// How long the trash keeps what is deleted, at most 366 days. 0 turns the trash off.
    #[api(duration, required)]
    pub retention: Option<i64>,
}

#[derive(Response)]
pub struct TrashConfig {
    /// How long the trash keeps what is deleted, in seconds. 0 if the trash is off.
    pub retention: u64,
}

#[derive(Response)]
pub struct TrashList {
    pub entries: Vec<TrashEntry>,
    /// How long the trash keeps what is deleted, in seconds. 0 if the trash is off.
    pub retention: u64,
    /// The number of entries on all pages.
    pub total: u64,
    /// The value of `after` for the next page; null on the last.
    pub next: Option<String>,
}

#[derive(Default, Response)]
pub struct TrashEntry {
    pub path: String,
    /// `secret`, `mount`, `incomplete mount`, or the kind of an object, such as `role`.
    #[api(rename = "type")]
    pub kind: String,
    pub id: String,
    pub deleted_by: String,
    pub deleted_time: String,
    pub purge_time: Option<String>,
    /// For a secret: the number of its versions.
    #[api(omit_empty)]
    pub versions: Option<usize>,
    /// For a mount: its type.
    #[api(omit_empty)]
    pub engine: Option<String>,
    #[api(flatten)]
    pub object: Option<TrashedObject>,
}

/// The members of a trash entry that is neither a mount nor a secret, such as a role or a key.
#[derive(Response)]
pub struct TrashedObject {
    /// Whether the entry is an object, which is neither a mount nor a secret.
    pub object: bool,
    /// The object's name. Null if its path ends in that name.
    pub name: Option<String>,
    /// The object's other paths.
    pub aliases: Vec<String>,
    /// The path of the request that has deleted the object.
    pub request_path: String,
    /// Whether the object has key material.
    pub key: bool,
    /// Whether the object still exists, and the entry holds keys or a password that it has lost.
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
    /// Where to restore the entry. Default: at its old path.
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
    /// How many entries stay in the trash, because their paths are in use.
    #[api(omit_empty)]
    pub in_use: Option<u64>,
    /// Whether the request's path names a mount.
    #[api(omit_empty)]
    pub mount: bool,
    /// The number of mounts. Absent if a mount was restored.
    #[api(omit_empty)]
    pub mounts: Option<u64>,
    /// The path at which a mount is restored.
    #[api(omit_empty)]
    pub to: Option<String>,
    #[api(omit_empty)]
    pub objects: Option<usize>,
    /// The paths of the objects.
    #[api(omit_empty)]
    pub paths: Option<Vec<String>>,
    /// The value of `after` for the next batch; null after the last.
    pub next: Option<String>,
}

#[derive(Response)]
pub struct ProtectedPaths {
    pub paths: Vec<String>,
}
