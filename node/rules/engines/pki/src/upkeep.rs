//! The leader's background work for a mount: it publishes revocations, renews CRLs and issuers, and deletes
//! expired issuers.

use conclave_kernel::due::{Entry, Step};
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;

use crate::catalog::Authority;
use crate::crl::{self, Crl};
use crate::records::{ENGINE, confirmed_s};
use crate::{renewal, status};

/// Plans the next transaction of background work, if there is any. The work is derived from the records
/// alone, so it is also done after a restore and during a hold.
pub fn next_batch(ctx: &mut Context<'_>, table: &MountTable, mount: &Mount) -> Result<Option<Txn>, Error> {
    let mut txn = mount.guarded_txn(ctx);
    let authority = Authority::load(ctx, mount.uuid())?;

    for scope in crl::scopes(ctx, &authority)? {
        let crl = Crl::load(ctx, &authority, &scope)?;
        if crl.needs_renewal(ctx)? || crl.has_overdue_queue(ctx)? {
            crl.publish(ctx, &mut txn, &[], false)?;
            return Ok(Some(txn));
        }
    }

    // Wait while the clocks are in doubt. An issuer that is renewed by wrong clocks would not be valid yet.
    if ctx.view.clock_jump().is_pending() {
        return Ok(None);
    }

    // Bring the status for certificate logins up to date. Mounts in the trash are included, because they get
    // no background work of their own.
    let trashed =
        table.trashed.iter().map(|trashed| &trashed.record).filter(|record| record.engine_type == ENGINE);
    for record in std::iter::once(&mount.record).chain(trashed) {
        status::advance(ctx, &mut txn, table, &record.uuid)?;
        if !txn.is_empty() {
            return Ok(Some(txn));
        }
    }

    renewal::advance(ctx, &mut txn, table, &authority)?;
    let tidy = &authority.tidy.run.issuers;
    if txn.is_empty() && authority.tidy.enabled && tidy.tidy_expired_issuers {
        remove_expired_issuers(ctx, &mut txn, &authority, tidy.issuer_safety_buffer)?;
    }
    Ok(Some(txn).filter(|txn| !txn.is_empty()))
}

/// Deletes the issuers that expired more than `buffer_s` ago, except the default issuer.
pub fn remove_expired_issuers(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    authority: &Authority<'_>,
    buffer_s: u64,
) -> Result<(), Error> {
    let expired = authority.expired_issuers(confirmed_s(ctx), buffer_s);
    if expired.is_empty() {
        return Ok(());
    }

    let mut catalog = authority.edit();
    for id in &expired {
        catalog.remove_issuer(id);
    }
    let changed = authority.replace(ctx, txn, catalog)?;
    crl::refresh(ctx, txn, &changed)
}

/// Publishes the queued revocations of a scope. This runs as due work, and not in `next_batch`, where it might have to
/// wait for the background work of other mounts.
pub fn publish_queue(
    ctx: &mut Context<'_>,
    entry: &Entry,
    mount_uuid: &str,
    scope: &str,
) -> Result<Step, Error> {
    let mut txn = Txn::default();
    let table = MountTable::load(ctx.view, ctx.barrier)?;
    txn.require(MountTable::record_key(ctx.barrier), table.revision());
    // Require the due entry, because a revocation that this view lacks may have written it again. Deleting
    // it then would leave that revocation in the queue.
    txn.require(entry.key.clone(), ctx.view.stamp(&entry.key)?.map_or(0, |stamp| stamp.revision));

    let mut is_done = true;
    if table.iter().any(|mount| mount.uuid() == mount_uuid) {
        let authority = Authority::load(ctx, mount_uuid)?;
        let crl = Crl::load(ctx, &authority, scope)?;
        if crl.has_queue(ctx)? {
            is_done = crl.publish(ctx, &mut txn, &[], false)?;
        }
    }

    if is_done {
        txn.delete(entry.key.clone());
    }
    Ok(Step::Commit(txn))
}
