//! `sys/history`: the versions of policies, roles and other objects.

use conclave_schema::{Choice, OneOf, Request, Response, Value};
use serde::{Deserialize, Serialize};

#[derive(Request)]
#[api(client)]
pub struct HistoryRequest {
    /// Read this version. Default: list all that are kept.
    pub version: Option<u64>,
}

#[derive(Response)]
pub struct ObjectHistory {
    pub path: String,
    #[api(rename = "type")]
    pub kind: String,
    /// The object's current version. Null if the object is in the trash.
    pub current_version: Option<u64>,
    /// Who has deleted the object, and when. Null unless it is in the trash.
    pub deleted: Option<ObjectAuthorship>,
    /// The versions that are kept, the oldest first.
    pub versions: Vec<ObjectVersion>,
}

#[derive(Response)]
pub struct ObjectVersion {
    pub version: u64,
    /// The highest version number with this content. Writes that change nothing still raise the number.
    pub last_version: u64,
    /// The names of the fields that this version has changed.
    pub changed: Vec<String>,
    #[api(flatten)]
    pub authorship: ObjectAuthorship,
    /// The object as a read of this version showed it. A list of versions leaves it out.
    #[api(omit_empty)]
    pub data: Option<Value>,
}

/// Who has made a version of an object, when, and by which operation.
#[derive(Response)]
pub struct ObjectAuthorship {
    /// `write`, `delete`, `rollback` or `restore`; or `unknown`, without a time and an author.
    pub operation: OneOf<VersionCause>,
    pub time: Option<String>,
    pub by: Option<String>,
    pub entity_id: Option<String>,
}

/// The operation that has made a version of an object. Stored in the object's history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Choice, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VersionCause {
    #[default]
    Unknown,
    Write,
    Delete,
    Rollback,
    /// The object was restored from the trash, or from a backup.
    Restore,
}

#[derive(Request)]
#[api(client)]
pub struct HistoryDiffRequest {
    /// The first version. Default: the one before the second.
    pub from: Option<u64>,
    /// The second version. Default: the newest.
    pub to: Option<u64>,
}

#[derive(Response)]
pub struct HistoryDiff {
    pub path: String,
    pub from: u64,
    pub to: u64,
    pub changes: Vec<FieldChange>,
}

/// A field that differs between two versions. Its value is `null` in a version that lacks the field.
#[derive(Response)]
pub struct FieldChange {
    /// The fields of nested maps are named with dots.
    pub field: String,
    pub from: Value,
    pub to: Value,
}

#[derive(Request)]
#[api(client)]
pub struct HistoryRollbackRequest {
    /// The version to write again.
    #[api(required)]
    pub version: Option<u64>,
    /// Write only if this is the newest version.
    pub cas: Option<u64>,
    /// Report what would change, and change nothing.
    pub dry_run: bool,
}

#[derive(Response)]
pub struct HistoryRollback {
    pub path: String,
    #[api(rename = "type")]
    pub kind: String,
    /// The newest version before the rollback.
    pub replaces: u64,
    /// The newest version after the rollback.
    pub version: u64,
    pub changes: Vec<FieldChange>,
    pub dry_run: bool,
}

#[derive(Response)]
pub struct HistoryPurge {
    pub path: String,
    /// The number of versions that were purged.
    pub purged: u64,
}
