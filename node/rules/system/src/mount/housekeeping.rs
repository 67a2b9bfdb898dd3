//! Background work on mounts, in bounded batches for the leader: deletes the records of disabled mounts, and
//! runs the engines' own background work (`Engine::next_batch`).
//!
//! ```text
//! loop: load table at a view -> next_batch -> commit -> again, until it says None
//! ```
//!
//! A batch acts on behalf of no caller, so it takes no permit; it only carries on what a permitted
//! plan has decided and stored in the table. If a node fails in between, the next batch starts from
//! what is there.

use conclave_kernel::backend::Engines;
use conclave_kernel::crypto::{Kind, Owner};
use conclave_kernel::lease::secret;
use conclave_kernel::scan::delete_below;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;

/// Maximum number of records that one batch deletes. Seeking the first record skips over all earlier
/// deletions, so batches are kept few and large.
pub const BATCH_DELETES_MAX: usize = 2_048;

/// Returns the next batch of work as a transaction, or `None` if all is done. A conflict is not an error: ask
/// again with a newer view.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`]: the stored state is damaged or cannot be read.
pub fn next_batch(
    context: &mut Context<'_>,
    engines: Engines,
    table: &MountTable,
) -> Result<Option<Txn>, Error> {
    if let Some(txn) = super::trash::plan_expiry(context, table)? {
        return Ok(Some(txn));
    }

    for uuid in &table.dropped {
        // The mount's dynamic secrets are revoked first, because revocation needs its records.
        if !secret::has_any(context.view, context.barrier, uuid, None)? {
            return purge_batch(context, table, uuid).map(Some);
        }
    }

    for mount in table.iter().filter(|mount| !mount.is_auth()) {
        if let Some(piece) = engines.of(mount)?.next_batch(context, table, mount)? {
            return Ok(Some(piece));
        }
    }
    Ok(None)
}

/// Deletes some records of a mount that is gone. When there is none left, its uuid is forgotten.
fn purge_batch(context: &mut Context<'_>, table: &MountTable, uuid: &str) -> Result<Txn, Error> {
    let mut txn = Txn::default();
    let kinds = Kind::ALL.iter().filter(|kind| kind.lifecycle().owner == Owner::Mount);
    let below = kinds.map(|kind| context.barrier.key(*kind, [uuid]));
    delete_below(context.view, &mut txn, below, BATCH_DELETES_MAX)?;
    if !txn.is_empty() {
        return Ok(txn);
    }

    let mut table = table.clone();
    table.dropped.retain(|dropped| dropped != uuid);
    table.into_txn(context)
}
