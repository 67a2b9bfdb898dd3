//! Decides when the lease of a secret ends, which also depends on the lease's token. Then asks the lease's engine
//! to revoke the secret.

use conclave_access::token;
use conclave_kernel::backend::Engines;
use conclave_kernel::due::{Entry, Step};
use conclave_kernel::external_change::ExternalChange;
use conclave_kernel::lease::secret::{SecretLease, State, StoredLease, change_due, find, finish_ending};
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;

/// Returns the time until which a lease stays valid, or `None` if it ends now. Even a due lease may stay
/// valid, because its token may have been renewed.
pub fn remains_valid_until(ctx: &Context<'_>, lease: &SecretLease) -> Result<Option<u64>, Error> {
    if lease.state != State::Active || lease.expires_ms <= ctx.now_ms {
        return Ok(None);
    }
    if lease.owner.is_empty() {
        return Ok(Some(lease.expires_ms));
    }

    let owner = token::find(ctx.view, ctx.barrier, &lease.owner, ctx.now_ms)?;
    // An imported lease lives as long as its token does on the other server, unless that token was revoked
    // here.
    if owner.is_none()
        && lease.absent_owner_ends_ms > ctx.now_ms
        && !token::imported::is_revoked(ctx.view, ctx.barrier, &lease.owner)?
    {
        return Ok(Some(lease.absent_owner_ends_ms.min(lease.expires_ms)));
    }
    Ok(owner.map(|owner| match owner.expires_at_ms {
        0 => lease.expires_ms,
        ends_ms => ends_ms.min(lease.expires_ms),
    }))
}

/// Decides the next step for a due lease. `result` is the result of its revocation, if one was attempted.
pub fn fall_due(
    ctx: &mut Context<'_>,
    engines: Engines,
    entry: &Entry,
    id: &str,
    result: Option<Result<(), String>>,
) -> Result<Step, Error> {
    let mut txn = Txn::default();
    let found = find(ctx.view, ctx.barrier, id)?;
    let Some(mut found) = found.filter(|found| found.lease.due_ms == entry.due_ms) else {
        txn.delete(entry.key.clone());
        return Ok(Step::Commit(txn));
    };

    let result = match result {
        Some(result) => result,
        None => {
            if let Some(until_ms) = remains_valid_until(ctx, &found.lease)? {
                change_due(ctx, &mut txn, &mut found, until_ms)?;
                return Ok(Step::Commit(txn));
            }
            match revocation(ctx, engines, &found.lease) {
                Ok(Some(change)) => return Ok(Step::change(Txn::default(), Box::new(change))),
                Ok(None) => Ok(revoke_within(ctx, engines, &mut txn, &found.lease)?),
                Err(error @ Error::View(_)) => return Err(error),
                Err(error) => Err(error.to_string()),
            }
        }
    };
    finish_ending(ctx, &mut txn, found, &result)?;
    Ok(Step::Commit(txn))
}

/// Returns the change in another system that revokes the secret, or `None` if none is needed.
pub fn revocation(
    ctx: &mut Context<'_>,
    engines: Engines,
    lease: &SecretLease,
) -> Result<Option<ExternalChange>, Error> {
    let engine = engines.leases_of(&lease.engine).ok_or_else(stored::unknown)?;
    engine.revocation(ctx, lease)
}

/// Adds to `txn` the writes that revoke a secret which exists only within this cluster.
pub fn revoke_within(
    ctx: &mut Context<'_>,
    engines: Engines,
    txn: &mut Txn,
    lease: &SecretLease,
) -> Result<(), Error> {
    engines.leases_of(&lease.engine).ok_or_else(stored::unknown)?.revoke_within(ctx, txn, lease)
}

/// Makes a lease last until `expires_ms`.
pub fn prolong(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    found: &mut StoredLease,
    expires_ms: u64,
) -> Result<(), Error> {
    found.lease.renewed_ms = ctx.now_ms;
    found.lease.expires_ms = expires_ms;
    // The lease's token may expire before the new end of the lease.
    let due_ms = remains_valid_until(ctx, &found.lease)?.ok_or(Error::Denied)?;
    change_due(ctx, txn, found, due_ms)
}
