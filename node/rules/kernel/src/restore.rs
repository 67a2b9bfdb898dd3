//! How records merge when a backup is restored into a cluster that has gone on since.
//!
//! The *restored* state begins as the backup. Each record in which it differs from the *present* state is
//! merged by the rule of its type. Then comes the *switch*, from which on the restored state is served.
//! `node/docs/internals/record-classes.md` has the reasons.
//!
//! A merge function gets the restored state as its view, so it can use its engine's usual helpers for indexes
//! and due work. It is called again when its present record changes during the restore. A dry run calls the
//! same functions on a view of the file. An exact restore calls them only to report, except for the rows
//! marked `even_if_exact`, which mirror other systems. A row's `restore_warnings` compares both states once,
//! after the merge and also in a dry run.
//!
//! `Difference::is_present_newer` is false where the absence of a record from the present state proves
//! nothing.

use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::crypto::{Kind, plain_key};
use crate::error::Error;
use crate::mount::Mount;
use crate::stored::{self, Stored};
use crate::view::{Record, View};

/// Maximum time for which a restore keeps the settings that are needed to revoke the leases that it has ended.
/// These settings must expire, because the mount that would delete them may be gone.
pub const CARRIED_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;

/// What a restore does with the records of a type. Only [`Merge::With`] decrypts them.
#[derive(Clone, Copy)]
pub enum Merge {
    /// Keeps the records as the backup has them.
    Backup,
    /// Keeps the records of both states. Where both have a record, the newer one wins.
    Union,
    /// Keeps only the records that both states have, with the newer content. So a record that has ended stays
    /// ended, and a record that is newer than the backup is removed.
    Intersection,
    /// Lets a function merge each record.
    With(MergeFn),
}

/// Merges one record. `ctx.view` is the restored state with the writes of all earlier calls. The function may
/// write any record of that state. Preconditions, and writes to records that no backup contains, are ignored.
///
/// The function is called again if the present record changes before the switch, so it must be idempotent.
pub type MergeFn = fn(&mut Context<'_>, &mut Txn, &mut Difference<'_>) -> Result<(), Error>;

/// What a merge has done, for the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The backup has the item, but it stays revoked, used up, replaced or destroyed.
    StaysEnded,
    /// The item is newer than the backup, and is kept.
    Kept,
    /// The item is newer than the backup, and is removed.
    Removed,
    /// The item comes back, and the present state cannot tell whether it had ended.
    Unverified,
}

/// A record in which the restored and the present state differ. At least one has it; expired records count as absent.
pub struct Difference<'a> {
    pub key: &'a [u8],
    /// The record's mount, or `None` for one of the cluster's own records. The mount may be in the trash, or
    /// newer than the backup.
    pub mount: Option<&'a Mount>,
    pub restored: Option<&'a Record>,
    pub present: Option<&'a Record>,
    /// Whether `present` is not in use, because an earlier restore has removed it.
    pub is_rolled_back: bool,
    /// The deleted object as JSON, if the record held an object that went to the trash after the backup was
    /// made.
    pub trashed: Option<&'a [u8]>,
    /// The whole present state. A lookup by key also finds credentials that an earlier restore removed
    /// although they had not ended.
    pub present_view: &'a dyn View,
    /// Whether the present record, or its absence, is known to be newer than the restored record. If not, the
    /// backup is newer or the order is unknown. Then the backup's passwords win, and the absence of a present
    /// record does not prove that it was deleted. Keys and revocations are kept either way.
    pub is_present_newer: bool,
    /// Counts for the report: an outcome, a name in the plural, and a number.
    pub counts: Vec<(Outcome, &'static str, u64)>,
    /// Warnings that an operator must act on. They may name API paths, but no values.
    pub warnings: Vec<String>,
    /// The path of the secret whose resource policy is in this record, if the restored policy may allow more
    /// than the present one.
    pub loosened_secret: Option<String>,
}

impl Difference<'_> {
    /// Whether the record was deleted or has expired since the backup.
    pub fn has_ended(&self) -> bool {
        self.present.is_none() && self.is_present_newer
    }

    pub fn load_restored<T: DeserializeOwned>(&self, ctx: &Context<'_>) -> Result<Option<Stored<T>>, Error> {
        stored::load(ctx.view, ctx.barrier, self.key, ctx.now_ms)
    }

    pub fn load_present<T: DeserializeOwned>(&self, ctx: &Context<'_>) -> Result<Option<Stored<T>>, Error> {
        stored::load(self.present_view, ctx.barrier, self.key, ctx.now_ms)
    }

    /// Loads the latest known value of a record that is one object: the value that went to the trash if the
    /// object was deleted, or else the present value.
    pub fn load_last_known<T: DeserializeOwned>(&self, ctx: &Context<'_>) -> Result<Option<T>, Error> {
        match self.trashed {
            Some(json) => serde_json::from_slice(json).map(Some).map_err(|_| stored::unknown()),
            None => Ok(self.load_present(ctx)?.map(|found| found.value)),
        }
    }

    /// For two different keys with the same name in the mount's `area`: returns a new name for the older key,
    /// and adds a warning about the renaming. Every restore chooses the same name.
    pub fn name_aside(&mut self, ctx: &Context<'_>, area: &str, name: &str, fingerprint: &[u8]) -> String {
        let aside = format!("{name:.200}-restored-{:.8}", ctx.barrier.token_hash(fingerprint));
        let mount = self.mount.map_or("", Mount::path);
        self.warnings.push(format!(
            "{mount}{area}/{name} has named two keys. The newer one keeps the name. For anything that depends \
             on the older key, use {mount}{area}/{aside}"
        ));
        aside
    }

    /// Returns the uuid of the record's mount. Meant for engines and login methods, whose records all have a
    /// mount.
    pub fn mount_uuid(&self) -> &str {
        self.mount.map_or("", Mount::uuid)
    }

    /// Returns the path that the record is sealed with.
    pub fn path(&self, ctx: &Context<'_>) -> Result<String, Error> {
        let record = self.restored.or(self.present).ok_or_else(stored::unknown)?;
        Ok(ctx.barrier.open(self.key, &record.sealed)?.path)
    }

    /// Replaces the restored record with the present one, or deletes it if the present state has none.
    pub fn take_present(&self, txn: &mut Txn) {
        match self.present {
            Some(record) => txn.put_until(self.key.to_vec(), record.sealed.clone(), record.expires_at_ms),
            None => txn.delete(self.key.to_vec()),
        }
    }

    /// Writes a merged value, with the record's path and expiry.
    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, value: &impl Serialize) -> Result<(), Error> {
        let path = self.path(ctx)?;
        let expires_at_ms = self.restored.or(self.present).map_or(0, |record| record.expires_at_ms);
        stored::put(ctx, txn, self.key, &path, value, expires_at_ms)
    }

    pub fn count(&mut self, outcome: Outcome, name: &'static str, count: u64) {
        self.counts.push((outcome, name, count));
    }
}

/// The decrypted record of one secret in two states: the present state, and that of the old site which a
/// promotion has replaced. At least one of them has the record.
pub struct SecretPair<'a> {
    pub kind: Kind,
    pub sealed_path: &'a str,
    pub old: Option<&'a [u8]>,
    pub present: Option<&'a [u8]>,
    /// The time until which both sites had the same history.
    pub cut_ms: u64,
}

/// The engine's description of how the two sides of a [`SecretPair`] differ.
#[derive(Default)]
pub struct DivergedSecret {
    /// The secret's path below the mount.
    pub path: String,
    pub change: String,
    pub by: Option<String>,
    /// Whether the old site has a value that the present secret lacks.
    pub has_lost_value: bool,
    /// The arguments of `conclave kv` that repeat the old site's deletions, each without the path.
    pub deletions: Vec<String>,
}

/// Joins names for a warning, and counts those that do not fit.
pub fn listed(mut names: Vec<String>) -> String {
    const NAMES_MAX: usize = 100;
    names.sort_unstable();
    match names.len().saturating_sub(NAMES_MAX) {
        0 => names.join(", "),
        more => format!("{} and {more} more", names[..NAMES_MAX].join(", ")),
    }
}

/// Returns a number that identifies the last restore, or 0 if there was none. The number changes at the
/// switch, after the merge.
pub fn marker(ctx: &Context<'_>) -> Result<u64, Error> {
    Ok(ctx.view.stamp(&plain_key(Kind::RestoreMarker))?.map_or(0, |stamp| stamp.revision))
}

/// Returns the key under which a restore remembers that it removed the record `key` although that record had
/// not ended.
pub fn rolled_back_key(key: &[u8]) -> Vec<u8> {
    [&[Kind::RolledBack.byte()], key].concat()
}

/// Ensures that undoing a restore does not bring back the record `key`, if that restore removed it. Call this
/// when revoking a credential that has no record.
pub fn end_rolled_back(view: &dyn View, txn: &mut Txn, key: &[u8]) -> Result<(), Error> {
    let key = rolled_back_key(key);
    if view.stamp(&key)?.is_some() {
        txn.delete(key);
    }
    Ok(())
}

/// Returns the key of the record that a restore writes with its switch. The replaced state stays in the spare slot
/// for as long as this record lasts. Once that state is in a backup, the record moves to [`undo_key`].
pub fn unsaved_state_key() -> Vec<u8> {
    [&plain_key(Kind::RestoreMarker)[..], b"kept"].concat()
}

pub fn undo_key() -> Vec<u8> {
    [&plain_key(Kind::RestoreMarker)[..], b"undo"].concat()
}

/// Returns the record at either key while the last restore can be undone.
pub fn undo_record(view: &dyn View, now_ms: u64) -> Result<Option<Record>, Error> {
    let record = view.get(&unsaved_state_key())?.or(view.get(&undo_key())?);
    Ok(record.filter(|record| record.expires_at_ms > now_ms))
}

/// Returns the time of the last restore, from the `content` of its [`undo_record`].
pub fn restored_ms(content: &[u8]) -> u64 {
    content.first_chunk().map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

pub fn can_be_undone(ctx: &Context<'_>) -> Result<bool, Error> {
    Ok(undo_record(ctx.view, ctx.now_ms)?.is_some())
}
