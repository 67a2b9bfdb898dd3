//! Removes a secret at the time that its metadata names: when a scheduled deletion becomes final, or when the
//! secret expires.

use std::ops::ControlFlow;

use conclave_kernel::backend::Engine as _;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::due::{self, Entry, Item, Step};
use conclave_kernel::scan::scan;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use super::{Meta, Slot, whole};
use crate::V2;

/// Prefix of the names that removals have in the index of due work.
const PREFIX: &str = "removal/";
/// How long a secret is kept if it comes back from the trash or a backup after its removal time.
const REPRIEVE_MS: u64 = 7 * DAY_MS;

/// Whether an entry in the index of due work is a removal.
pub(crate) fn is_removal(name: &str) -> bool {
    name.starts_with(PREFIX)
}

/// Returns the item that stands for a secret's removal in the index of due work.
fn item(mount: &Mount, path: &SecretPath) -> Item {
    Item::Record {
        engine: V2.name().to_owned(),
        mount_uuid: mount.uuid().to_owned(),
        name: format!("{PREFIX}{}", path.as_str()),
    }
}

/// Calls `visit` with the mount's uuid and the path of each secret that has a removal time. This scans the
/// index of due work, which is shorter than all metadata.
pub(crate) fn each(
    ctx: &Context<'_>,
    visit: &mut dyn FnMut(&str, SecretPath) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(ctx.view, &plain_key(Kind::Due), None, |key, record| {
        if let Item::Record { mount_uuid, name, .. } = due::item(ctx.barrier, key, record)?
            && let Some(Ok(path)) = name.strip_prefix(PREFIX).map(SecretPath::parse)
        {
            visit(&mount_uuid, path)?;
        }
        Ok(ControlFlow::Continue(()))
    })
    .map(drop)
}

/// Moves a secret's entry in the index of due work from one time to another. `None` means no entry.
pub(crate) fn reschedule(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    from_ms: Option<u64>,
    to_ms: Option<u64>,
) -> Result<(), Error> {
    if from_ms == to_ms {
        return Ok(());
    }

    let item = item(mount, path);
    if let Some(from_ms) = from_ms {
        txn.delete(due::key(ctx.barrier, from_ms, &item));
    }
    if let Some(to_ms) = to_ms {
        due::put(ctx, txn, to_ms, &item)?;
    }
    Ok(())
}

/// Postpones a removal time that has passed, so that a restored secret is not removed before anybody can look
/// at it.
pub(super) fn reprieve(meta: &mut Meta, now_ms: u64) {
    for time_ms in [&mut meta.purge_ms, &mut meta.expires_ms] {
        if (1..=now_ms).contains(time_ms) {
            *time_ms = now_ms + REPRIEVE_MS;
        }
    }
}

/// Handles a removal that has fallen due: removes the secret if its metadata still says so, and deletes the
/// entry from the index.
pub(crate) fn fall_due(
    ctx: &mut Context<'_>,
    entry: &Entry,
    mount_uuid: &str,
    name: &str,
) -> Result<Step, Error> {
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    let mount = table.iter().find(|mount| mount.uuid() == mount_uuid);
    let path = name.strip_prefix(PREFIX).and_then(|path| SecretPath::parse(path).ok());
    let mut txn = Txn::default();
    txn.require(entry.key.clone(), entry.revision);

    if let (Some(mount), Some(path)) = (mount, &path) {
        let slot = Slot::load(ctx, mount, path)?;
        let removal_ms = slot.meta.as_ref().and_then(Meta::removal_ms);
        if removal_ms.is_some_and(|removal_ms| removal_ms <= ctx.now_ms) {
            if mount.check_deletable(path.as_str()).is_ok() {
                // The removal needs no approval, because it was scheduled before changes needed any.
                whole::remove(ctx, &mut txn, &mount.approved(), path)?;
            } else {
                // The secret was protected in the meantime. Check daily, and remove it once the protection is
                // lifted.
                let later_ms = ctx.now_ms + DAY_MS;
                due::put(ctx, &mut txn, later_ms, &item(mount, path))?;
            }
        }
    }

    // A removal has usually deleted the entry already, and a transaction may write each key only once.
    if !txn.writes.iter().any(|write| write.key == entry.key) {
        txn.delete(entry.key.clone());
    }
    Ok(Step::Commit(txn))
}
