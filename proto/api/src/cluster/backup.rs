//! Scheduled backups, and restores.

use std::collections::BTreeMap;

use conclave_schema::{Request, Response};

use crate::review::PagePosition;
use crate::teams::ChangeHarm;

/// The status of a backup schedule. It has the members that Vault sends, and further ones for operators.
#[derive(Response)]
pub struct BackupScheduleStatus {
    /// When the running backup began. Empty if none is being made.
    pub snapshot_start: String,
    pub snapshot_url: String,
    pub snapshot_node: String,
    pub last_snapshot_start: String,
    pub last_snapshot_end: String,
    /// Where the last good backup is. A `file://` URL is a file on `last_snapshot_node`.
    pub last_snapshot_url: String,
    pub last_snapshot_node: String,
    /// The size of the last backup, in bytes.
    pub last_snapshot_size: u64,
    pub last_snapshot_index: u64,
    /// The current failure. Empty if the last backup was good.
    pub last_snapshot_error: String,
    pub last_snapshot_error_node: String,
    pub failing_since: String,
    pub consecutive_errors: u32,
    /// Why older backups were not deleted.
    pub last_rotation_error: String,
    /// When the next backup begins. Empty while a backup is being made.
    pub next_snapshot_start: String,
    /// Seconds since the last good backup began, or else since the schedule was created.
    pub age: u64,
}

/// The backups that the nodes keep by themselves, the newest first.
#[derive(Response)]
pub struct LocalBackupList {
    pub backups: Vec<LocalBackupRow>,
    /// The nodes whose backups are missing from the list, each with the reason.
    pub unanswered: Vec<String>,
}

#[derive(Response)]
pub struct LocalBackupRow {
    pub name: String,
    pub time: String,
    /// In bytes.
    pub size: u64,
    /// The nodes that have a backup of this name.
    pub nodes: Vec<String>,
}

/// The options for restoring a backup, and for undoing a restore.
#[derive(Request)]
#[api(client)]
pub struct RestoreOptions {
    /// Also bring back what was revoked since, and remove newer keys.
    pub exact: bool,
    /// Report what would happen, and change nothing.
    pub dry_run: bool,
}

#[derive(Request)]
#[api(client)]
pub struct RestoreQuery {
    #[api(flatten)]
    pub options: RestoreOptions,
    /// Answer with what was kept, removed and left revoked, instead of 204.
    pub report: bool,
}

#[derive(Request)]
#[api(client)]
pub struct RestoreDryRunQuery {
    /// Also bring back what was revoked since, and remove newer keys.
    pub exact: bool,
    /// Also accept a backup with other keys.
    pub force: bool,
}

#[derive(Response)]
pub struct RestoreReport {
    #[api(flatten)]
    pub merge: MergeReport,
    pub dry_run: bool,
    pub exact: bool,
    /// Whether the backup is merged with the present state. If it has other keys, it is not, and nothing of the present state is kept.
    pub merged: bool,
    /// Until when the restore can be undone. Null if the backup has other keys.
    pub undo_until: Option<String>,
}

/// How a restore combines the backup with the present state.
#[derive(Response)]
pub struct MergeReport {
    /// Counts by type of what was revoked, replaced or deleted since the backup, and does not come back.
    pub stay_ended: BTreeMap<String, u64>,
    /// Counts by type of what had ended since the backup, and comes back in an exact restore.
    pub revived: BTreeMap<String, u64>,
    /// Counts by type of what comes back, although it is not known to be still valid.
    pub unverified: BTreeMap<String, u64>,
    /// Counts by type of what is newer than the backup, and stays.
    pub kept: BTreeMap<String, u64>,
    pub kept_mounts: Vec<String>,
    /// What is kept from the present state, so that an administrator remains.
    pub kept_for_administrator: Vec<String>,
    /// Counts by type of what is newer than the backup, and is removed.
    pub removed: BTreeMap<String, u64>,
    pub removed_mounts: Vec<String>,
    pub warnings: Vec<String>,
}

/// The response to deleting the state that was kept for undoing a restore.
#[derive(Response)]
pub struct KeptStateDeletion {
    /// Whether there was a kept state to delete.
    pub dropped: bool,
}

#[derive(Request)]
#[api(client)]
pub struct PartRestoreQuery {
    /// Where to restore the data. Default: at the same path.
    pub to: String,
    /// Report what would be restored, and change nothing.
    pub dry_run: bool,
    /// Also bring back values that were purged or destroyed since, and a purged mount's credentials that may have been
    /// revoked.
    pub exact: bool,
}

#[derive(Default, Response)]
pub struct RestoredPart {
    pub path: String,
    pub to: String,
    pub dry_run: bool,
    pub secrets: u64,
    pub versions: u64,
    pub objects: usize,
    /// The paths of the first objects that are restored.
    pub paths: Vec<String>,
    /// The number of secrets and objects that were there already.
    pub unchanged: u64,
    /// Counts by type of a mount's credentials that do not come back.
    pub stay_ended: BTreeMap<String, usize>,
    /// Whether the mount itself is restored.
    #[api(rename = "mount")]
    pub is_mount: bool,
    /// In a dry run, the harms of the restore. If there is any, it needs force.
    #[api(omit_empty)]
    pub harms: Vec<ChangeHarm>,
    /// The warnings to send in the response's envelope.
    #[api(skip)]
    pub warnings: Vec<String>,
}

/// The backup files of all schedules and of the nodes' data directories, the newest first.
#[derive(Response)]
pub struct BackupFiles {
    pub backups: Vec<BackupFile>,
    #[api(flatten)]
    pub page: PagePosition,
    /// The nodes, folders and buckets whose files are missing from the list, each with the reason.
    pub unanswered: Vec<String>,
}

#[derive(Response)]
pub struct BackupFile {
    pub name: String,
    /// When the backup began.
    pub time: String,
    /// In bytes. Null for a file in a bucket.
    pub size: Option<u64>,
    /// The schedule that has made the file. Null for a backup that the nodes keep by themselves.
    pub schedule: Option<String>,
    /// Where a schedule's file is.
    pub url: Option<String>,
    /// The nodes that have the file. Empty for a file in a bucket.
    pub nodes: Vec<String>,
}
