//! When very many leases have ended at once, finds the changes that revoke their secrets. The secrets can then be
//! revoked before the leases' records are deleted.
//!
//! A database drops users faster than the cluster deletes leases, and access should end first. Nothing is written here: each
//! lease is still due, and a leader that does not know of its revocation repeats it.

use conclave_kernel::backend::Engines;
use conclave_kernel::due::{self, Entry, Item};
use conclave_kernel::external_change::ExternalChange;
use conclave_kernel::lease::secret::{self, BATCH, SecretLease, State};
use conclave_kernel::{Context, Error, hold};

use super::expiry;

/// One page of revocations that the other system can make together, in shared transactions.
pub struct Page {
    /// Each revocation with the id of its lease.
    pub revocations: Vec<(String, ExternalChange)>,
    /// Where the next page begins, or `None` if this is the last.
    pub next: Option<Vec<u8>>,
}

/// Returns the revocations for one page of leases: those of the owner that `entry` names, or else those that
/// are due after `entry`.
pub fn page(
    ctx: &mut Context<'_>,
    engines: Engines,
    entry: &Entry,
    from: Option<&[u8]>,
) -> Result<Page, Error> {
    if hold::is_cluster_held(ctx.view, ctx.barrier)? {
        // In a held cluster, each lease is judged on its own when its turn comes.
        return Ok(Page { revocations: Vec::new(), next: None });
    }

    let (ids, next) = match &entry.item {
        Item::Owner(owner) => secret::some_of(ctx, owner, from)?,
        _ => {
            let entries = due::entries(ctx, from.or(Some(&entry.key)), BATCH)?;
            let next = entries.get(BATCH - 1).map(|last| last.key.clone());
            let id = |entry: Entry| if let Item::Lease(id) = entry.item { Some(id) } else { None };
            (entries.into_iter().filter_map(id).collect(), next)
        }
    };

    let mut revocations = Vec::new();
    // If all leases fit on one page, they need no bulk revocation: they are revoked one by one in a moment.
    if from.is_none() && next.is_none() {
        return Ok(Page { revocations, next });
    }

    let hold = hold::Hold::load(ctx.view, ctx.barrier)?;
    for id in ids {
        if let Some(found) = secret::find(ctx.view, ctx.barrier, &id)?
            && !hold.as_ref().is_some_and(|hold| hold.keeps(&found))
            && has_ended(ctx, &found.lease)?
            // An error is ignored here. It is recorded when the lease is revoked on its own.
            && let Ok(Some(change)) = expiry::revocation(ctx, engines, &found.lease)
            && change.shares_transactions
        {
            revocations.push((id, change));
        }
    }
    Ok(Page { revocations, next })
}

/// Whether a lease's secret may be revoked now. A lease that is not active must be due first, because its secret
/// may still be being created.
fn has_ended(ctx: &Context<'_>, lease: &SecretLease) -> Result<bool, Error> {
    match lease.state {
        State::Active => Ok(expiry::remains_valid_until(ctx, lease)?.is_none()),
        State::Intended | State::Ending => Ok(lease.due_ms <= ctx.now_ms),
    }
}
