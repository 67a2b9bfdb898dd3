//! Which due work waits while there is a [`Hold`], and the requests that show and end it.
//!
//! The hold is written in the transaction that makes another cluster's backup usable, so no leader sees the
//! restored leases without it. "Another cluster" goes by the cluster's id and not by its keys, because a copy
//! has the keys of its original. Records that are older than the hold's revision came with the backup. When a
//! held cluster restores a backup, it ends none of the other cluster's leases, because the databases went on
//! without it.
//!
//! A held cluster does not revoke the backup's leases with their token or mount either, and then postpones that token's
//! or mount's other leases too. It refuses to renew them, which could shorten what the other cluster has granted since.
//! It refuses `lease reconcile -revoke`, which would drop the other cluster's newer users. `rotate-role` and
//! `rotate-root` must be forced, because they would change its passwords. Restoring a backup into its own cluster
//! neither starts nor ends a hold.
//!
//! The same refusals hold for a single held mount, whose scheduled rotations of transit keys wait too. Its imported
//! leases are not revoked at their expiry, because the old server may have renewed them.

pub mod api;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;

use conclave_kernel::backend::Engines;
use conclave_kernel::due::{self, Entry, Item};
use conclave_kernel::hold::{Hold, Scope};
use conclave_kernel::lease::secret;
use conclave_kernel::{Context, Error};

/// Maximum number of entries of the index that one call looks at.
const LOOKS_MAX: usize = 10_000;

/// The work that is due by now.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The number of revocations that wait for the end of the hold. `rotations` counts the rotations that wait.
    pub revocations: u64,
    pub rotations: u64,
    /// Whether more work may be due than was counted.
    pub is_partial: bool,
    /// How long the oldest work that is not held has been due, in milliseconds.
    pub late_ms: u64,
}

/// Whether an entry of the index of due work must wait.
pub fn applies_to(hold: &Hold, ctx: &Context<'_>, engines: Engines, entry: &Entry) -> Result<bool, Error> {
    match (&entry.item, &hold.scope) {
        (Item::Record { mount_uuid, .. }, _) if !hold.covers(mount_uuid) => Ok(false),
        (Item::Record { engine, mount_uuid, name }, _) => {
            let Some(engine) = engines.schedule_of(engine) else { return Ok(true) };
            if hold.is_promotion && engine.is_check_due(ctx, mount_uuid, name)? {
                return Ok(false);
            }

            // A rotation that a client has requested does not wait, unless it came with the backup. It was then
            // requested from the cluster that made the backup.
            let is_restored = hold.scope == Scope::Cluster && entry.revision < hold.revision;
            Ok(is_restored || !engine.is_requested(ctx, mount_uuid, name)?)
        }
        (Item::Lease(id), _) => {
            Ok(secret::find(ctx.view, ctx.barrier, id)?.is_some_and(|found| hold.keeps(&found)))
        }
        // A token's entry revokes no secret itself. It only leads to entries for owners of leases, which are
        // judged below.
        (Item::Token(_), _) => Ok(false),
        // If only some mounts are held, the end of a token is not held. Clients use their imported tokens at this
        // cluster, and expect that revoking one ends its leases.
        (Item::Owner(owner), Scope::Mounts(held)) if !held.contains(owner) => Ok(false),
        // The end of a token or mount revokes its leases. That must wait if it would drop a user that the other
        // cluster still needs.
        (Item::Owner(owner), _) => {
            let mut keeps_any = false;
            secret::each_of(ctx.view, ctx.barrier, owner, |found| {
                keeps_any |= hold.keeps(&found);
                Ok(())
            })?;
            Ok(keeps_any)
        }
    }
}

/// Calls `visit` with each due entry after the key `after`, and with whether it must wait. Returns whether
/// the scan stopped before the last entry.
pub fn scan(
    hold: &Hold,
    ctx: &Context<'_>,
    engines: Engines,
    after: Option<&[u8]>,
    mut visit: impl FnMut(Entry, bool) -> ControlFlow<()>,
) -> Result<bool, Error> {
    let entries = due::entries(ctx, after, LOOKS_MAX)?;
    let is_partial = entries.len() == LOOKS_MAX;
    for entry in entries {
        let waits = applies_to(hold, ctx, engines, &entry)?;
        if visit(entry, waits).is_break() {
            return Ok(true);
        }
    }
    Ok(is_partial)
}

pub fn backlog(hold: &Hold, ctx: &Context<'_>, engines: Engines) -> Result<Backlog, Error> {
    let mut backlog = Backlog::default();
    backlog.is_partial = scan(hold, ctx, engines, None, |entry, waits| {
        match entry.item {
            _ if !waits => backlog.late_ms = backlog.late_ms.max(ctx.now_ms - entry.due_ms),
            Item::Record { .. } => backlog.rotations += 1,
            Item::Lease(_) | Item::Owner(_) | Item::Token(_) => backlog.revocations += 1,
        }
        ControlFlow::Continue(())
    })?;
    Ok(backlog)
}
