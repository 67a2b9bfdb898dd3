//! Decides what to do about an entry in the index of due work. The code for the entry's kind of item, such as a
//! lease or an engine's record, chooses the step.

use std::collections::BTreeSet;

use conclave_access::token;
use conclave_kernel::backend::Engines;
use conclave_kernel::due::{self, Entry, Item, Step};
use conclave_kernel::effect::EffectResults;
use conclave_kernel::hold::Hold;
use conclave_kernel::lease::secret;
use conclave_kernel::{Context, Error, MountTable, stored};
use conclave_proto::log::Txn;

use crate::hold;
use crate::lease::expiry;

/// Decides the next step for an entry. `results` has the result of the effect that the last step asked for.
/// `revoked` names the leases whose secrets are known to be gone ([`crate::lease::bulk`]).
pub fn decide(
    ctx: &mut Context<'_>,
    engines: Engines,
    entry: &Entry,
    results: &EffectResults,
    revoked: &BTreeSet<String>,
) -> Result<Step, Error> {
    let schedule = |engine: &str| engines.schedule_of(engine).ok_or_else(stored::unknown);

    // Handle a response before looking for the entry. The entry is no longer at its key, because the intent that
    // was committed before the request has moved it to a later time.
    if let Some((request, outcome)) = results.responses.last()
        && let Item::Record { engine, mount_uuid, name } = &entry.item
    {
        return schedule(engine)?.on_response(ctx, mount_uuid, name, request, outcome);
    }

    let Some(stamp) = ctx.view.stamp(&entry.key)? else { return Ok(Step::Settled) };
    let changed = results.change.as_deref();
    // A restore may have put the cluster on hold since the entry was picked. But if a change in another system was
    // made already, its result is recorded in spite of the hold.
    if changed.is_none()
        && let Some(hold) = Hold::load(ctx.view, ctx.barrier)?
        && hold::applies_to(&hold, ctx, engines, &Entry { revision: stamp.revision, ..entry.clone() })?
    {
        return Ok(Step::Settled);
    }

    // The work of a mount in the trash is parked until the mount comes back.
    if changed.is_none()
        && let Item::Record { mount_uuid, .. } = &entry.item
    {
        let table = MountTable::load_shared(ctx.view, ctx.barrier)?;
        if table.is_trashed(mount_uuid) {
            let mut txn = Txn::default();
            txn.require(MountTable::record_key(ctx.barrier), table.revision());
            due::park(ctx, &mut txn, entry, mount_uuid)?;
            return Ok(Step::Commit(txn));
        }
    }

    match &entry.item {
        Item::Lease(id) => {
            let result = if revoked.contains(id) {
                Some(Ok(()))
            } else {
                changed.map(|changed| changed.result.clone())
            };
            expiry::fall_due(ctx, engines, entry, id, result)
        }
        Item::Owner(owner) => secret::end_some_of(ctx, entry, owner, revoked).map(Step::Commit),
        Item::Token(hash) => token::clear::fall_due(ctx, entry, hash).map(Step::Commit),
        Item::Record { engine, mount_uuid, name } => {
            schedule(engine)?.fall_due(ctx, engines, entry, mount_uuid, name, changed)
        }
    }
}
