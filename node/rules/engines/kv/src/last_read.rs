//! Records the hour in which each secret was last read. Nodes collect reads in memory and commit them now and
//! then, so that a read does not write to the log. The same way leads to a *mark*, which says that a folder was ever
//! read as a whole.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use crate::records::Address;

pub const HOUR_MS: u64 = 3_600_000;

/// A read that is not committed yet.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Read {
    pub mount_uuid: String,
    /// The secret's path below the mount, a [`mark`], or the name of a guarded key's use.
    pub path: String,
    /// The start of the hour of the read, in Unix milliseconds.
    pub hour_ms: u64,
}

/// Returns the path that stands for a folder as a whole. `folder_id` has no slash, and survives a rename. No secret's
/// path begins with a slash.
pub fn mark(folder_id: &str) -> String {
    format!("/{folder_id}")
}

pub fn is_marked(ctx: &Context<'_>, mount: &Mount, mark: &str) -> Result<bool, Error> {
    Ok(ctx.view.stamp(&mark_key(ctx, mount, mark))?.is_some())
}

/// Requires and rewrites a mark, so that two transactions which do so are decided one after the other. Returns whether
/// the mark exists.
pub fn claim_mark(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, mark: &str) -> Result<bool, Error> {
    let key = mark_key(ctx, mount, mark);
    let Some(found) = stored::load::<u64>(ctx.view, ctx.barrier, &key, 0)? else { return Ok(false) };
    txn.require(key.clone(), found.revision);
    stored::put(ctx, txn, &key, "", &found.value, 0)?;
    Ok(true)
}

fn mark_key(ctx: &Context<'_>, mount: &Mount, mark: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::KvLastRead, std::iter::once(mount.uuid()).chain(mark.split('/')))
}

/// Plans to record the reads that are newer than what the state has. Reads of a secret or mount that no
/// longer exists are dropped.
pub fn plan_note(ctx: &mut Context<'_>, table: &MountTable, reads: &[Read]) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    for read in reads {
        let Some(mount) = table.iter().find(|mount| mount.uuid() == read.mount_uuid) else { continue };
        if crate::guarded_value::note_use(ctx, &mut txn, mount, &read.path, read.hour_ms)? {
            continue;
        }
        if read.path.starts_with('/') {
            if !is_marked(ctx, mount, &read.path)? {
                let key = mark_key(ctx, mount, &read.path);
                stored::put(ctx, &mut txn, &key, "", &read.hour_ms, 0)?;
            }
            continue;
        }

        let Ok(path) = SecretPath::parse(&read.path) else { continue };
        let stamp = |kind| ctx.view.stamp(&Address::new(ctx.barrier, kind, mount.uuid(), &path).key);
        let exists = stamp(Kind::KvMeta)?.is_some() || stamp(Kind::KvV1)?.is_some();
        if exists && load(ctx, mount, &path)?.is_none_or(|known_ms| known_ms < read.hour_ms) {
            put(ctx, &mut txn, mount, &path, read.hour_ms)?;
        }
    }
    if txn.is_empty() {
        return Ok(txn);
    }

    txn.require(MountTable::record_key(ctx.barrier), table.revision());
    if noted_since_ms(ctx)?.is_none() {
        let now_ms = ctx.now_ms;
        stored::put(ctx, &mut txn, &plain_key(Kind::KvLastRead), "", &now_ms, 0)?;
    }
    Ok(txn)
}

/// Returns when the recording of reads began. Nothing is known about reads before then, because an earlier
/// release served them.
pub(crate) fn noted_since_ms(ctx: &Context<'_>) -> Result<Option<u64>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, &plain_key(Kind::KvLastRead), 0)?.map(|found| found.value))
}

/// Returns the start of the hour in which a secret was last read, if a read is recorded.
pub(crate) fn load(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Option<u64>, Error> {
    Ok(stored::load(ctx.view, ctx.barrier, &key(ctx, mount, path), 0)?.map(|found| found.value))
}

pub(crate) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
    hour_ms: u64,
) -> Result<(), Error> {
    stored::put(ctx, txn, &key(ctx, mount, path), "", &hour_ms, 0)
}

/// Deletes the record of a secret's last read, if there is one.
pub(crate) fn forget(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
) -> Result<(), Error> {
    let key = key(ctx, mount, path);
    if ctx.view.stamp(&key)?.is_some() {
        txn.delete(key);
    }
    Ok(())
}

fn key(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Vec<u8> {
    Address::new(ctx.barrier, Kind::KvLastRead, mount.uuid(), path).key
}
