//! Converts the records of an upgraded KV v1 mount to KV v2, in bounded batches for the leader's background
//! job.

use conclave_kernel::crypto::Kind;
use conclave_kernel::scan::right_after;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use crate::records::{self, Address};
use crate::v1::Secret;
use crate::v2::Meta;

/// A batch ends when it reaches this many writes. The writes for its last record may exceed the limit.
pub const BATCH_RECORDS_MAX: usize = 512;
/// A batch ends when it reaches this many bytes. Its last record may exceed the limit.
pub const BATCH_BYTES_MAX: usize = 1024 * 1024;

/// Converts the next batch of records of a mount that is being upgraded, or ends the upgrade if none is left.
/// The mount keeps serving requests meanwhile (`v2::Slot`).
///
/// No late KV v1 write can be lost: each requires the revision of the mount table, which the start of the
/// upgrade has changed.
pub fn next_batch(ctx: &mut Context<'_>, table: &MountTable, mount: &Mount) -> Result<Txn, Error> {
    let prefix = ctx.barrier.key(Kind::KvV1, [mount.uuid()]);
    let mut txn = mount.guarded_txn(ctx);
    let mut from = prefix.clone();
    let mut bytes = 0;
    while bytes < BATCH_BYTES_MAX && txn.writes.len() < BATCH_RECORDS_MAX {
        let found = ctx.view.cursor_below(&prefix).seek(&from)?;
        let Some((key, record)) = found.filter(|(key, _)| key.starts_with(&prefix)) else { break };
        bytes += record.sealed.len();
        txn.require(key.clone(), record.revision);

        let opened = ctx.barrier.open(&key, &record.sealed)?;
        let path = opened.path.split_once('/').and_then(|(_, path)| SecretPath::parse(path).ok());
        let path = path.ok_or_else(|| Error::Corrupt("a KV v1 record's path is malformed".to_owned()))?;
        upgrade_one(ctx, &mut txn, mount, &path, &Secret::decode(opened.payload)?)?;

        from = right_after(&key);
        txn.delete(key);
    }
    if !txn.is_empty() {
        return Ok(txn);
    }

    let mut table = table.clone();
    table.change(mount.uuid(), Mount::end_upgrade)?;
    table.into_txn(ctx)
}

/// Writes a KV v1 secret as version 1 of a KV v2 secret.
fn upgrade_one(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
    secret: &Secret,
) -> Result<(), Error> {
    let meta = Meta::for_upgraded_secret(mount.upgraded_ms());
    let meta_address = Address::new(ctx.barrier, Kind::KvMeta, mount.uuid(), path);
    records::put(ctx, txn, &meta_address, &meta.to_payload())?;
    let data_address = Address::for_version(ctx.barrier, mount.uuid(), path, Meta::FIRST);
    records::put(ctx, txn, &data_address, secret.json_text())
}
