//! Merges rotations when a backup is restored. Services have the values that were made after the backup, so
//! these values must be kept.

use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, MountTable, Stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use super::steps::Target;
use super::{Rotation, put};
use crate::records;
use crate::v2::{Author, Slot, data, whole};

/// Keeps the present progress of a rotation, and adds the value that its last rotation made as a new version
/// of the restored secret.
pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let restored = difference.load_restored::<Rotation>(ctx)?;
    let present = difference.load_present::<Rotation>(ctx)?;
    if !difference.is_present_newer {
        return Ok(());
    }
    let (Some(Stored { value: mut rotation, .. }), Some(mount)) = (present, difference.mount) else {
        return Ok(());
    };

    let restored = restored.map(|found| found.value);
    // A secret that follows a static role needs no merge here. The merge of that role makes the secret fall due.
    if rotation.follows.is_some() || restored.as_ref().is_some_and(|restored| restored.follows.is_some()) {
        return Ok(());
    }

    // The present record may itself have come from an older backup. Then the restored record stays.
    let last_ms = |rotation: &Rotation| rotation.history.last().map(|past| past.at_ms);
    let is_restored_later = restored.as_ref().is_some_and(|restored| last_ms(restored) > last_ms(&rotation));
    if is_restored_later && rotation.run.is_none() {
        return Ok(());
    }

    let sealed_path = difference.path(ctx)?;
    let target = Target::new(mount, sealed_path.split_once('/').unwrap_or_default().1);
    if let Some(path) = &target.path {
        let known = restored.as_ref().and_then(|restored| restored.completed.clone());
        let is_new = |(token, _): &&mut (String, u64)| known.as_ref().is_none_or(|(known, _)| known != token);
        let mut current = target.meta(ctx)?.filter(|meta| meta.primary.is_none()).map(|meta| meta.current());

        // If a rotation was completed after the backup, the restored secret must get its value.
        match rotation.completed.as_mut().filter(is_new) {
            None => rotation.completed = known,
            Some((_, number)) => match keep_value(ctx, difference, (&target, path), *number) {
                Ok((version_txn, kept)) => {
                    txn.append(version_txn);
                    // The version gets a new number, which continues from the backup's versions.
                    *number = kept;
                    current = Some(kept);
                    difference.count(Outcome::Kept, "rotated values of secrets", 1);
                }
                Err(error @ (Error::Corrupt(_) | Error::View(_))) => return Err(error),
                Err(_) => difference.warnings.push(format!(
                    "{}{} was rotated since the backup, and that value cannot be kept: rotate it again",
                    mount.path(),
                    path.as_str()
                )),
            },
        }

        let Some(current) = current else { return Ok(()) };
        if let Some(run) = &mut rotation.run {
            run.version = current;
        }
    }

    rotation.due_ms = restored.as_ref().map_or(rotation.due_ms, |restored| restored.due_ms);
    // Only whether the revision is 0 matters, because a merge has no preconditions.
    let revision = u64::from(restored.is_some());
    put(ctx, txn, mount.uuid(), target.name, Stored { revision, expires_at_ms: 0, value: rotation })
}

/// Copies version `number` of the present secret into the restored state, or the whole secret if the restored
/// state lacks it. Returns the transaction, and the number of the current version after it.
fn keep_value(
    ctx: &mut Context<'_>,
    difference: &Difference<'_>,
    (target, path): (&Target<'_>, &SecretPath),
    number: u64,
) -> Result<(Txn, u64), Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mount = records::find_mount(&table, target.mount.uuid())
        .filter(|mount| mount.is_versioned())
        .ok_or(Error::NotFound)?;
    let is_restored = target.meta(ctx)?.is_some();

    let present = Context { view: difference.present_view, rng: &mut *ctx.rng, ..*ctx };
    let slot = Slot::load(&present, &mount, path)?;
    let meta =
        slot.meta.as_ref().filter(|meta| meta.is_readable(number, present.now_ms)).ok_or(Error::NotFound)?;

    let mut txn = Txn::default();
    if is_restored {
        let value = data::read_value(&present, &slot, number)?;
        let id = meta.details()?.versions.remove(&number).map(|version| version.id);
        let kept = target.put_version(ctx, &mut txn, &value, id)?;
        return Ok((txn, kept));
    }

    let secret = whole::export(&present, &mount, path)?.ok_or(Error::NotFound)?;
    // A resource policy would need a flag in the mount table, which no merge may write.
    if !meta.resource_policy.is_empty() && !mount.record.has_resource_policies {
        return Err(Error::NotFound);
    }
    whole::create(ctx, &mut txn, (&mount, path), &secret, &Author::rotation())?;
    Ok((txn, meta.current()))
}
