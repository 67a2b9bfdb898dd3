//! Keeps a value that somebody has purged from coming back with a backup. What merely expires in the trash may come back,
//! since nobody has asked to erase it.
//!
//! ```text
//! EngineRecord [mount, "purged", path, hash]  a tombstone, with a keyed hash of the value
//! EngineRecord [mount, "moved", path]         the paths that the secret was moved from, where a backup may have it
//! ```

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::{Context, Error, Mount, MountTable, View, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::{Deserialize, Serialize};

use crate::records::{FORMER_PATHS_MAX, TOMBSTONE_MS};
use crate::trashed;
use crate::whole::WholeSecret;

pub(crate) const RECORDS: RecordType =
    RecordType::engine(&["purged"], "tombstones of purged values", Class::Revocation(Merge::With(merge)));
pub(crate) const MOVES: RecordType =
    RecordType::engine(&["moved"], "former paths of secrets without versions", Class::Derived(Merge::Backup));

#[derive(Serialize, Deserialize)]
struct Tombstone {
    path: String,
    hash: String,
}

/// Returns `None` for a secret with versions.
fn hash(ctx: &Context<'_>, secret: &WholeSecret) -> Option<String> {
    let text = secret.versions.values().next().filter(|_| secret.metadata.is_none())?;
    Some(ctx.barrier.token_hash(text))
}

fn former_paths(ctx: &Context<'_>, (mount, path): (&Mount, &SecretPath)) -> Result<Vec<String>, Error> {
    let key = MOVES.key(ctx.barrier, mount.uuid(), &[path.as_str()]);
    Ok(stored::load(ctx.view, ctx.barrier, &key, ctx.now_ms)?.map(|found| found.value).unwrap_or_default())
}

pub(crate) fn note_move(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    from: (&Mount, &SecretPath),
    (mount, path): (&Mount, &SecretPath),
) -> Result<(), Error> {
    let mut former = former_paths(ctx, from)?;
    former.push([from.0.path(), from.1.as_str()].concat());
    former.drain(..former.len().saturating_sub(FORMER_PATHS_MAX));
    let key = MOVES.key(ctx.barrier, mount.uuid(), &[path.as_str()]);
    stored::put(ctx, txn, &key, "", &former, ctx.now_ms + TOMBSTONE_MS)
}

/// Adds the tombstones of a purged value to `txn`: at its path, and at those that it was moved from.
pub(crate) fn note(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    secret: &WholeSecret,
) -> Result<(), Error> {
    let Some(hash) = hash(ctx, secret) else { return Ok(()) };
    let former = former_paths(ctx, (mount, path))?;
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let places = former.iter().filter_map(|former| table.resolve(former)).filter(|(mount, _)| mount.is_kv());
    for (mount, path) in places.chain([(mount, path.as_str())]) {
        let key = RECORDS.key(ctx.barrier, mount.uuid(), &[path, &hash]);
        let tombstone = Tombstone { path: path.to_owned(), hash: hash.clone() };
        stored::put(ctx, txn, &key, "", &tombstone, ctx.now_ms + TOMBSTONE_MS)?;
    }
    Ok(())
}

/// Like [`note`], for the value that is at the path now, and the one that its last write has replaced.
pub(super) fn note_present(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    place: (&Mount, &SecretPath),
) -> Result<(), Error> {
    let (mount, path) = place;
    let mut values = Vec::from_iter(super::export(ctx, mount, path)?);
    for entry in trashed::entries_at(ctx, mount, path)?.iter().filter(|entry| entry.value.is_replaced_value())
    {
        values.push(entry.value.load(ctx, mount)?);
    }
    values.iter().try_for_each(|value| note(ctx, txn, place, value))
}

/// Whether `secret`, which is from `backup`, has been purged at its path since.
pub(crate) fn is_purged(
    ctx: &Context<'_>,
    backup: &dyn View,
    (mount, path): (&Mount, &SecretPath),
    secret: &WholeSecret,
) -> Result<bool, Error> {
    let Some(hash) = hash(ctx, secret) else { return Ok(false) };
    let key = RECORDS.key(ctx.barrier, mount.uuid(), &[path.as_str(), &hash]);
    let end_in = |view: &dyn View| view.get(&key).map(|record| record.map(|record| record.expires_at_ms));
    Ok(end_in(ctx.view)? > end_in(backup)?)
}

/// During a restore, copies a tombstone of the present state into the restored state, and removes its value there. The
/// secret stays as it is at present.
fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let (Some(found), Some(mount)) = (difference.load_present::<Tombstone>(ctx)?, difference.mount) else {
        return Ok(());
    };
    difference.take_present(txn);
    let path = SecretPath::parse(&found.value.path).map_err(|_| stored::unknown())?;
    let is_meant = |secret: &WholeSecret| hash(ctx, secret).as_ref() == Some(&found.value.hash);

    let mut count = 0;
    if super::export(ctx, mount, &path)?.is_some_and(|secret| is_meant(&secret)) {
        let key = super::address(ctx, mount, &path).key;
        match difference.present_view.get(&key)? {
            Some(present) => txn.put_until(key, present.sealed, present.expires_at_ms),
            None => txn.delete(key),
        }
        count += 1;
    }
    for entry in trashed::entries_at(ctx, mount, &path)? {
        if entry.value.metadata(ctx, mount)?.is_none() && is_meant(&entry.value.load(ctx, mount)?) {
            trashed::remove(ctx, txn, mount, &path, &entry);
            count += 1;
        }
    }
    difference.count(Outcome::StaysEnded, "purged secrets", count);
    Ok(())
}
