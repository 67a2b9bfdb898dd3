//! How records merge when a backup is restored into a cluster that has gone on since.
//!
//! The *restored* state begins as the backup. Before it is served, each record in which it differs from the *present* state is
//! merged by the rule of its type. `node/docs/internals/record-classes.md` has the reasons.

use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::context::Context;
use crate::crypto::{Kind, plain_key};
use crate::error::Error;
use crate::mount::Mount;
use crate::stored::{self, Stored};
use crate::time::time_text;
use crate::view::{Record, View};

/// How long settings are kept at most to revoke leases that a restore has ended, since their mount may be
/// gone.
pub const CARRIED_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;

/// What a restore does with the records of a type. Only [`Merge::With`] decrypts them.
#[derive(Clone, Copy)]
pub enum Merge {
    /// As the backup has them.
    Backup,
    /// Those of both states. Where both have one, the newer counts.
    Union,
    /// Those that both states have, with the newer content: what has ended stays ended, and what is newer than the backup goes.
    Intersection,
    With(MergeFn),
}

/// Merges one record. `ctx.view` is the restored state with the writes of all earlier calls. The rule may write any records of
/// it; preconditions, and records that no backup contains, are ignored.
/// It is called again if the present record changes before the switch, so it must be idempotent.
pub type MergeFn = fn(&mut Context<'_>, &mut Txn, &mut Difference<'_>) -> Result<(), Error>;

/// What a merge has done, for the report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The backup has it, and it stays revoked, used up, replaced or destroyed.
    StaysEnded,
    /// It is newer than the backup, and is kept.
    Kept,
    /// It is newer than the backup, and goes.
    Removed,
    /// It comes back, and the present state cannot say whether it had ended.
    Unverified,
}

/// A record in which the restored and the present state differ. At least one has it; expired records count as absent.
pub struct Difference<'a> {
    pub key: &'a [u8],
    /// `None`: it is a record of the cluster. The mount may be in the trash, or newer than the backup.
    pub mount: Option<&'a Mount>,
    pub restored: Option<&'a Record>,
    pub present: Option<&'a Record>,
    /// If the record of an object has ended: the object as JSON, if it went to the trash after the backup.
    pub trashed: Option<&'a [u8]>,
    /// The whole present state. By their keys, it also finds the credentials that an earlier restore removed without their having ended.
    pub present_view: &'a dyn View,
    /// The present record, or its absence, came after the restored one. If not, the backup is the newer of the two, or nobody
    /// knows: then its passwords count, and absence says nothing. Keys and revocations are kept either way.
    pub is_present_newer: bool,
    /// For the report: names in the plural, each with a count.
    pub counts: Vec<(Outcome, &'static str, u64)>,
    /// For what an operator must act on. They may name API paths, but no values.
    pub warnings: Vec<String>,
    /// The secret whose resource policy is in this record, if the restored one may admit more.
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

    /// For a record that is one object: its present value, or the one that it was deleted with.
    pub fn load_last_known<T: DeserializeOwned>(&self, ctx: &Context<'_>) -> Result<Option<T>, Error> {
        match self.trashed {
            Some(json) => serde_json::from_slice(json).map(Some).map_err(|_| stored::unknown()),
            None => Ok(self.load_present(ctx)?.map(|found| found.value)),
        }
    }

    /// Two keys have had one name in the mount's `area`. Reports that, and returns a name for the older, the same at every restore.
    pub fn name_aside(&mut self, ctx: &Context<'_>, area: &str, name: &str, fingerprint: &[u8]) -> String {
        let aside = format!("{name:.200}-restored-{:.8}", ctx.barrier.token_hash(fingerprint));
        let mount = self.mount.map_or("", Mount::path);
        self.warnings.push(format!(
            "{mount}{area}/{name} has named two keys. The newer one keeps the name. What the other has made needs \
             {mount}{area}/{aside}"
        ));
        aside
    }

    /// For the rules of an engine or login method, whose records all have a mount.
    pub fn mount_uuid(&self) -> &str {
        self.mount.map_or("", Mount::uuid)
    }

    /// The path that the record is sealed with.
    pub fn path(&self, ctx: &Context<'_>) -> Result<String, Error> {
        let record = self.restored.or(self.present).ok_or_else(stored::unknown)?;
        Ok(ctx.barrier.open(self.key, &record.sealed)?.path)
    }

    /// Makes the record as it is at present, which may be absent.
    pub fn take_present(&self, txn: &mut Txn) {
        match self.present {
            Some(record) => txn.put_until(self.key.to_vec(), record.sealed.clone(), record.expires_at_ms),
            None => txn.delete(self.key.to_vec()),
        }
    }

    /// Writes a merged value, with the record's path and expiry.
    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, value: &impl Serialize) -> Result<(), Error> {
        let (path, record) = (self.path(ctx)?, self.restored.or(self.present));
        stored::put(ctx, txn, self.key, &path, value, record.map_or(0, |record| record.expires_at_ms))
    }

    pub fn count(&mut self, outcome: Outcome, name: &'static str, count: u64) {
        self.counts.push((outcome, name, count));
    }
}

/// The opened record of a secret at a superseded site and in the present state. At least one has it.
pub struct SecretPair<'a> {
    pub kind: Kind,
    pub sealed_path: &'a str,
    pub old: Option<&'a [u8]>,
    pub present: Option<&'a [u8]>,
    /// Until then both had one history.
    pub cut_ms: u64,
}

/// What the engine says about a [`SecretPair`].
#[derive(Default)]
pub struct DivergedSecret {
    /// Below the mount.
    pub path: String,
    pub change: String,
    pub by: Option<String>,
    /// The old site has a value that the present secret lacks.
    pub has_lost_value: bool,
    /// The arguments of `conclave kv` that repeat its deletions, each without the path.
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

/// Names the last restore; 0: there was none. It changes at the switch, after the merge.
pub fn marker(ctx: &Context<'_>) -> Result<u64, Error> {
    Ok(ctx.view.stamp(&plain_key(Kind::RestoreMarker))?.map_or(0, |stamp| stamp.revision))
}

/// The key under which a restore remembers that it has removed the record `key`, which had not ended.
pub fn rolled_back_key(key: &[u8]) -> Vec<u8> {
    [&[Kind::RolledBack.byte()], key].concat()
}

/// For the revocation of a credential that has no record: if a restore has removed it, no undo brings it back.
pub fn end_rolled_back(view: &dyn View, txn: &mut Txn, key: &[u8]) -> Result<(), Error> {
    let key = rolled_back_key(key);
    if view.stamp(&key)?.is_some() {
        txn.delete(key);
    }
    Ok(())
}

/// While this record lasts, the state that the last restore replaced is kept.
pub fn kept_state_key() -> Vec<u8> {
    [&plain_key(Kind::RestoreMarker)[..], b"kept"].concat()
}

/// For those who destroy something: that the kept state may still have it.
pub fn kept_state_warning(ctx: &Context<'_>) -> Result<Option<String>, Error> {
    let kept = ctx.view.stamp(&kept_state_key())?.filter(|kept| kept.expires_at_ms > ctx.now_ms);
    Ok(kept.map(|kept| {
        format!(
            "The state from before the last restore is kept until {}, and may still hold this data. To delete it now: \
             conclave operator snapshot undo -drop",
            time_text(kept.expires_at_ms)
        )
    }))
}
