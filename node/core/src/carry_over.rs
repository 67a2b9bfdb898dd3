//! Restoring a backup rolls back this cluster but not external systems: users created there since the backup still exist, and
//! rotated passwords stay in force. So the restored state takes from the previous state what it needs to log in and to revoke.
//! Leases that were revoked since the backup are ended again, because their secrets are gone.
//!
//! Each batch is idempotent: a record that has changed since the restore is left as it is.

use conclave_kernel::backend::Engines;
use conclave_kernel::catch_up::Pass;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::due::{self, Item};
use conclave_kernel::restore::PreRestoreState;
use conclave_kernel::scan::right_after;
use conclave_kernel::{Context, Error, MountTable, catch_up};
use conclave_proto::log::Txn;

use crate::lease::expiry;

/// A batch ends after this many entries were scanned, or after `WRITES_MAX` writes.
const ENTRIES_SCANNED_MAX: usize = 1_000;
const WRITES_MAX: usize = 256;

/// The position at which the next batch starts.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub enum Progress {
    #[default]
    Mounts,
    /// The engines' own records: of the mount with this uuid or the next one, and from this key of the pre-restore state.
    Records(Pass, String, Option<Vec<u8>>),
    /// From this key in the due index of the pre-restore state.
    Earlier(Vec<u8>),
    /// From this key in the due index of the restored state.
    Restored(Vec<u8>),
    Done,
}

/// The next batch, which may be empty, and the position after it.
///
/// # Errors
/// [`Error::Corrupt`]: the earlier state has other keys, as after the restore of another cluster's backup. [`Error::View`].
pub fn next_batch(
    ctx: &mut Context<'_>,
    engines: Engines,
    earlier: PreRestoreState<'_>,
    progress: &Progress,
) -> Result<(Txn, Progress), Error> {
    let mut txn = Txn::default();
    let (mut from, is_earlier) = match progress {
        // The old state is being deleted: the carry-over has finished, or the restore has abandoned it.
        Progress::Mounts if !earlier.is_whole()? => return Ok((txn, Progress::Done)),
        Progress::Mounts => {
            // Fail if the old state has other keys: it would seem to have no leases, and all restored ones
            // would count as revoked.
            MountTable::load(earlier.view, ctx.barrier)?;
            for mount in MountTable::load(ctx.view, ctx.barrier)?.iter() {
                if let Ok(engine) = engines.of(mount) {
                    engine.carry_over_mount(ctx, &mut txn, earlier, mount.uuid())?;
                }
            }
            return Ok((txn, Progress::Records(Pass::Revocations, String::new(), None)));
        }
        Progress::Records(pass, uuid, from) => {
            return next_records(ctx, engines, earlier, *pass, uuid, from.as_deref());
        }
        Progress::Earlier(from) => (from.clone(), true),
        // A lease of another cluster's backup was not revoked just because this one did not know it.
        Progress::Restored(from) if !earlier.is_foreign && earlier.is_whole()? => (from.clone(), false),
        Progress::Restored(_) | Progress::Done => return Ok((txn, Progress::Done)),
    };
    let view = if is_earlier { earlier.view } else { ctx.view };
    let mut cursor = view.cursor();
    for _ in 0..ENTRIES_SCANNED_MAX {
        if txn.writes.len() >= WRITES_MAX {
            break;
        }
        let found = cursor.seek(&from)?.filter(|(key, _)| key.starts_with(&plain_key(Kind::Due)));
        let Some((key, record)) = found else {
            let next = if is_earlier { Progress::Restored(plain_key(Kind::Due)) } else { Progress::Done };
            return Ok((txn, next));
        };
        from = right_after(&key);
        let is_relevant =
            if is_earlier { earlier.has(record.revision) } else { record.revision < earlier.restored_at };
        if !is_relevant {
            continue;
        }
        match due::item(ctx.barrier, &key, &record)? {
            Item::Lease(id) if is_earlier => expiry::carry_over(ctx, engines, &mut txn, earlier, &id)?,
            Item::Lease(id) => expiry::end_if_revoked(ctx, &mut txn, earlier, &id)?,
            _ if !is_earlier => {}
            Item::Record { engine, mount_uuid, name } => {
                if let Some(engine) = engines.schedule_of(&engine) {
                    engine.carry_over(ctx, &mut txn, earlier, &mount_uuid, &name)?;
                }
            }
            Item::Owner(_) => {}
        }
    }
    Ok((txn, if is_earlier { Progress::Earlier(from) } else { Progress::Restored(from) }))
}

/// Lets the mounts answer that still wait when the carry-over has ended: there is none after the restore into another cluster, and
/// none for a mount that comes back later. An empty transaction: none waits.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`]: the stored state is damaged or cannot be read.
pub fn release_waiting(ctx: &mut Context<'_>) -> Result<Txn, Error> {
    let (mut txn, table) = (Txn::default(), MountTable::load(ctx.view, ctx.barrier)?);
    for mount in table.iter() {
        if txn.writes.len() < WRITES_MAX && catch_up::is_pending(ctx, mount.uuid())? {
            catch_up::note(ctx, &mut txn, mount.uuid(), true)?;
        }
    }
    if !txn.is_empty() {
        txn.require(MountTable::record_key(ctx.barrier), table.revision());
    }
    Ok(txn)
}

/// The next batch of the engines' own records, mount by mount in the order of their uuids. Those in the trash may come back.
fn next_records(
    ctx: &mut Context<'_>,
    engines: Engines,
    earlier: PreRestoreState<'_>,
    pass: Pass,
    first_uuid: &str,
    from: Option<&[u8]>,
) -> Result<(Txn, Progress), Error> {
    let (mut txn, table) = (Txn::default(), MountTable::load(ctx.view, ctx.barrier)?);
    let complete = table.trashed.iter().filter(|trashed| !trashed.is_incomplete);
    let trashed: Vec<_> = complete.map(|trashed| table.mount_of(trashed.record.clone())).collect();
    let mut mounts: Vec<_> =
        table.iter().chain(&trashed).filter(|mount| mount.uuid() >= first_uuid).collect();
    mounts.sort_unstable_by_key(|mount| mount.uuid());
    let mut progress = match pass {
        Pass::Revocations => Progress::Records(Pass::Certificates, String::new(), None),
        Pass::Certificates => Progress::Earlier(plain_key(Kind::Due)),
    };
    for mount in mounts {
        let (Ok(engine), uuid) = (engines.of(mount), mount.uuid()) else { continue };
        if !txn.is_empty() {
            progress = Progress::Records(pass, uuid.to_owned(), None);
            break;
        }
        let from = from.filter(|_| uuid == first_uuid);
        if let Some(next) = engine.carry_over_records(ctx, &mut txn, earlier, uuid, pass, from)? {
            progress = Progress::Records(pass, uuid.to_owned(), Some(next));
            break;
        }
    }
    if !txn.is_empty() {
        // Nothing would ever delete the records of a mount that was purged meanwhile.
        txn.require(MountTable::record_key(ctx.barrier), table.revision());
    }
    Ok((txn, progress))
}
