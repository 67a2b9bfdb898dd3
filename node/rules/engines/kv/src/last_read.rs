//! Records the hour in which each secret was last read. Nodes collect reads in memory and commit them now and
//! then, so that a read does not write to the log.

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
    pub path: String,
    /// The start of the hour of the read, in Unix milliseconds.
    pub hour_ms: u64,
}

/// Plans to record the reads that are newer than what the state has. Reads of a secret or mount that no
/// longer exists are dropped.
pub fn plan_note(ctx: &mut Context<'_>, table: &MountTable, reads: &[Read]) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    for read in reads {
        let mount = table.iter().find(|mount| mount.uuid() == read.mount_uuid);
        let (Some(mount), Ok(path)) = (mount, SecretPath::parse(&read.path)) else { continue };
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
