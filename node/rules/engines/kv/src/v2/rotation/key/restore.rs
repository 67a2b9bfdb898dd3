//! Merges the rotations of keys when a backup is restored.
//!
//! No restore brings back a key that a provider has deleted, or deletes one that it has made. So the present rotation
//! stays, and the restored secret gets the key's present value if a rotation has replaced the backup's.

use conclave_kernel::restore::{Difference, Outcome};
use conclave_kernel::{Context, Error, Mount, MountTable, Stored};
use conclave_proto::key_name::quoted;
use conclave_proto::log::Txn;

use super::place::{Place, PresentKey};
use super::put;
use crate::records;
use crate::v2::rotation::{Rotation, delete_record};

pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let (true, Some(mount)) = (difference.is_present_newer, difference.mount) else { return Ok(()) };
    let mount = &records::find_mount(&table, mount.uuid()).unwrap_or_else(|| mount.clone());
    let restored = difference.load_restored::<Rotation>(ctx)?;
    let earlier = restored.as_ref().and_then(|restored| restored.value.key.as_deref());

    let Some(Stored { value: mut rotation, .. }) = difference.load_present::<Rotation>(ctx)? else {
        // The rotation has ended, and stays so.
        if let (Some(restored), Some(key)) = (&restored, earlier) {
            let present = read_present(ctx, difference, &key.place)?;
            carry(ctx, txn, difference, (mount, &key.place), present)?;
            delete_record(ctx, txn, mount.uuid(), &key.record_name(), restored);
            difference.count(Outcome::StaysEnded, "rotations of keys", 1);
        }
        return Ok(());
    };
    let Some(key) = &mut rotation.key else { return Ok(()) };
    let present = read_present(ctx, difference, &key.place)?;

    // The secret and the key have their names of the backup again.
    key.indexed_path = earlier.map(|earlier| earlier.indexed_path.clone()).unwrap_or_default();
    if let Some(earlier) = earlier {
        key.place = earlier.place.clone();
    }

    if let Some(backed_up) = key.place.read(ctx, mount)? {
        let is_rotated_since = key.count > earlier.map_or(0, |earlier| earlier.count);
        let has_own_value = rotation.settings.is_random || key.made.is_some();
        let mut version = backed_up.version;
        if (is_rotated_since && has_own_value) || key.revoked.contains(&backed_up.digest) {
            version = carry(ctx, txn, difference, (mount, &key.place), present)?.unwrap_or(version);
        }

        // The numbers of versions begin again from the backup's.
        let newest = key.old.iter().map(|old| old.replaced_in).max().unwrap_or_default();
        rotation.consumers.renumber(|reported| if reported >= newest { version } else { 0 });
        key.old.iter_mut().for_each(|old| old.replaced_in = version);
    }

    key.review_ms = ctx.now_ms;
    rotation.due_ms = restored.as_ref().map_or(rotation.due_ms, |restored| restored.value.due_ms);
    // Only whether the revision is 0 matters, because a merge has no preconditions.
    put(ctx, txn, mount, Stored { revision: restored.is_some().into(), expires_at_ms: 0, value: rotation })
}

/// Reads the key from the state that the restore replaces.
fn read_present(
    ctx: &mut Context<'_>,
    difference: &Difference<'_>,
    place: &Place,
) -> Result<Option<PresentKey>, Error> {
    let present = &Context { view: difference.present_view, rng: &mut *ctx.rng, ..*ctx };
    let table = MountTable::load(present.view, present.barrier)?;
    match records::find_mount(&table, difference.mount_uuid()) {
        Some(mount) => place.read(present, &mount),
        None => Ok(None),
    }
}

/// Gives the restored key its `present` value, or warns if that is not possible. Returns the version, if one is written.
fn carry(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
    (mount, place): (&Mount, &Place),
    present: Option<PresentKey>,
) -> Result<Option<u64>, Error> {
    let Some(restored) = place.read(ctx, mount)? else { return Ok(None) };
    let written = match present {
        Some(present) if present.digest == restored.digest && present.previous == restored.previous => {
            return Ok(None);
        }
        // A guarded value is never written into a version. The guard's own merge keeps it.
        Some(PresentKey { guard: Some(_), .. }) if restored.guard.is_some() => return Ok(None),
        Some(PresentKey { guard: None, text, previous, .. }) => {
            place.write(ctx, txn, mount, &text, previous.as_ref().map(|text| text.as_str()))
        }
        _ => Err(Error::NotFound),
    };

    match written {
        Ok(version) => {
            difference.count(Outcome::Kept, "rotated values of keys", 1);
            Ok(Some(version))
        }
        Err(error @ (Error::Corrupt(_) | Error::View(_))) => Err(error),
        Err(_) => {
            difference.warnings.push(format!(
                "The value of {} in {}{} may have been revoked since the backup: replace it",
                quoted(&place.name),
                mount.path(),
                place.path
            ));
            Ok(None)
        }
    }
}
