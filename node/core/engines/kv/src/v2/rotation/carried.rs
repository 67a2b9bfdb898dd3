//! After a restored backup: services have the values that were made since then, and not those of the backup.

use conclave_kernel::restore::PreRestoreState;
use conclave_kernel::{Context, Error, MountTable, Stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use zeroize::Zeroizing;

use super::{AREA, Rotation, load, put, record_key};
use crate::v2::{Slot, data};

/// Takes over how far a rotation was, and the value that the last one has made, as a new version of the secret.
pub fn carry_over(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    earlier: PreRestoreState<'_>,
    mount_uuid: &str,
    name: &str,
) -> Result<(), Error> {
    let found = load(ctx, mount_uuid, name)?;
    let (revision, restored) = found.map_or((0, None), |found| (found.revision, Some(found.value)));
    if revision >= earlier.restored_at {
        return Ok(());
    }
    let before = earlier.load::<Rotation>(ctx.barrier, &record_key(ctx.barrier, mount_uuid, name))?;
    // The static role that a secret follows is carried over, and has it fall due.
    let follows =
        |rotation: &Option<Rotation>| rotation.as_ref().is_some_and(|rotation| rotation.follows.is_some());
    if follows(&before) || follows(&restored) {
        return Ok(());
    }
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mount = table.iter().find(|mount| mount.uuid() == mount_uuid);
    let (Some(mut before), Some(mount)) = (before, mount) else { return Ok(()) };
    if let Some(path) = name.strip_prefix(AREA).and_then(|path| SecretPath::parse(path.get(1..)?).ok()) {
        let slot = Slot::load(ctx, mount, &path)?;
        let Some(meta) = slot.meta.as_ref().filter(|meta| meta.primary.is_none()) else { return Ok(()) };
        let (mut version, newest) = (meta.current(), meta.current_version);
        if before.completed != restored.as_ref().and_then(|restored| restored.completed.clone())
            && let Some(value) = completed_value(ctx, earlier, mount_uuid, &path, &before)?
        {
            txn.append(data::put_version(ctx, slot, &value, &crate::v2::Author::rotation())?.txn);
            version = newest + 1;
        }
        // Versions are counted from the backup's.
        if let Some((_, completed)) = &mut before.completed {
            *completed = version;
        }
        if let Some(run) = &mut before.run {
            run.version = version;
        }
    }
    if let Some(restored) = restored {
        before.due_ms = restored.due_ms;
    }
    put(ctx, txn, mount_uuid, name, Stored { revision, expires_at_ms: 0, value: before })
}

/// The value that the last completed rotation has made; `None`: it was not kept so long.
fn completed_value(
    ctx: &mut Context<'_>,
    earlier: PreRestoreState<'_>,
    mount_uuid: &str,
    path: &SecretPath,
    before: &Rotation,
) -> Result<Option<Zeroizing<Vec<u8>>>, Error> {
    let Some((_, version)) = before.completed else { return Ok(None) };
    let table = MountTable::load(earlier.view, ctx.barrier)?;
    let Some(mount) = table.iter().find(|mount| mount.uuid() == mount_uuid) else { return Ok(None) };
    let ctx = Context { view: earlier.view, rng: &mut *ctx.rng, ..*ctx };
    let slot = Slot::load(&ctx, mount, path)?;
    let version = slot.meta.as_ref().and_then(|meta| meta.version(version));
    match version.filter(|version| version.is_readable(ctx.now_ms)) {
        Some(version) => Ok(Some(data::read_version(&ctx, &slot, version.number)?.payload)),
        None => Ok(None),
    }
}
