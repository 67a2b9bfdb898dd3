//! A restored backup turns back this cluster, not the other systems: users that were made there since then exist, and passwords
//! that were replaced hold. So the state takes over from the one before the restore what it needs to revoke and to log in. And
//! leases that were revoked since are not brought back: what they were for is gone.
//!
//! Each piece can be made again: a record that has changed since the restore is left as it is.

use conclave_proto::log::Txn;
use conclave_kernel::crypto::{Barrier, Kind, plain_key};
use conclave_kernel::due::{Item, self};
use conclave_kernel::mount::MountTable;
use conclave_kernel::error::Error;
use conclave_kernel::lease::secret;
use conclave_kernel::context::Context;
use conclave_kernel::scan::right_after;
use conclave_kernel::view::View;
use conclave_kernel::backend::engine;
use conclave_kernel::stored;
use serde::de::DeserializeOwned;

/// How long settings are kept at most for leases that a restore has brought to their end: their mount may be gone.
pub const CARRIED_MS_MAX: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Entries that are looked at for one piece, and writes after which it ends.
const LOOKS_MAX: usize = 1_000;
const WRITES_MAX: usize = 256;

/// The state before the restore, and when that took effect.
#[derive(Clone, Copy)]
pub struct Earlier<'a> {
    pub view: &'a dyn View,
    /// Records of the present state with a lower revision are as the backup had them.
    pub restored_at: u64,
    /// Another cluster made the backup.
    pub is_foreign: bool,
}

impl Earlier<'_> {
    /// Whether a record of this view is from before the restore: the others are the remains of another backup, whose restore was
    /// given up. Transactions in the restore's own log entry have its revision, and came before it.
    fn has(&self, revision: u64) -> bool {
        revision <= self.restored_at
    }

    /// # Errors
    /// [`Error::Corrupt`], [`Error::View`].
    pub fn load<T: DeserializeOwned>(&self, barrier: &Barrier, key: &[u8]) -> Result<Option<T>, Error> {
        let found = stored::load::<T>(self.view, barrier, key, 0)?;
        Ok(found.filter(|found| self.has(found.revision)).map(|found| found.value))
    }

    /// Whether nothing of it was deleted yet: what is not there was not there before the restore either. It is deleted in the order of
    /// its keys, of which the table of mounts has the first.
    fn is_whole(&self) -> Result<bool, Error> {
        let stamp = self.view.stamp(&plain_key(Kind::Mounts))?;
        Ok(stamp.is_some_and(|stamp| self.has(stamp.revision)))
    }
}

/// How far it has come.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub enum Progress {
    #[default]
    Mounts,
    /// From this key of the earlier state's index of what falls due.
    Earlier(Vec<u8>),
    /// The same of the restored state.
    Restored(Vec<u8>),
    Done,
}

/// The next piece, and how far it comes. It may be empty.
///
/// # Errors
/// [`Error::Corrupt`]: the earlier state has other keys, as after the restore of another cluster's backup. [`Error::View`].
pub fn next_piece(
    ctx: &mut Context<'_>,
    earlier: Earlier<'_>,
    progress: &Progress,
) -> Result<(Txn, Progress), Error> {
    let mut txn = Txn::default();
    let (mut from, is_earlier) = match progress {
        // It was taken over before its deletion began, or the restore has given it up.
        Progress::Mounts if !earlier.is_whole()? => return Ok((txn, Progress::Done)),
        Progress::Mounts => {
            // With other keys it would seem to have no leases, and all restored ones would count as revoked.
            MountTable::load(earlier.view, ctx.barrier)?;
            for mount in MountTable::load(ctx.view, ctx.barrier)?.iter() {
                if let Ok(engine) = engine::of(mount) {
                    engine.carry_over_mount(ctx, &mut txn, earlier, mount.uuid())?;
                }
            }
            return Ok((txn, Progress::Earlier(plain_key(Kind::Due))));
        }
        Progress::Earlier(from) => (from.clone(), true),
        // A lease of another cluster's backup was not revoked just because this one did not know it.
        Progress::Restored(from) if !earlier.is_foreign && earlier.is_whole()? => (from.clone(), false),
        Progress::Restored(_) | Progress::Done => return Ok((txn, Progress::Done)),
    };
    let view = if is_earlier { earlier.view } else { ctx.view };
    let mut cursor = view.cursor();
    for _ in 0..LOOKS_MAX {
        if txn.writes.len() >= WRITES_MAX {
            break;
        }
        let found = cursor.seek(&from)?.filter(|(key, _)| key.starts_with(&plain_key(Kind::Due)));
        let Some((key, record)) = found else {
            let next = if is_earlier { Progress::Restored(plain_key(Kind::Due)) } else { Progress::Done };
            return Ok((txn, next));
        };
        from = right_after(&key);
        let is_meant =
            if is_earlier { earlier.has(record.revision) } else { record.revision < earlier.restored_at };
        if !is_meant {
            continue;
        }
        match due::item(ctx.barrier, &key, &record)? {
            Item::Lease(id) if is_earlier => secret::carry_over(ctx, &mut txn, earlier, &id)?,
            Item::Lease(id) => secret::end_if_revoked(ctx, &mut txn, earlier, &id)?,
            _ if !is_earlier => {}
            Item::Record { engine, mount_uuid, name } => {
                if let Some(engine) = engine::named(&engine) {
                    engine.carry_over_record(ctx, &mut txn, earlier, &mount_uuid, &name)?;
                }
            }
            Item::Owner(_) => {}
        }
    }
    Ok((txn, if is_earlier { Progress::Earlier(from) } else { Progress::Restored(from) }))
}
