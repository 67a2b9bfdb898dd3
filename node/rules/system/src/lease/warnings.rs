//! Warns of revocations that do less than the caller expects, or more. Of many leases, only the first batch is examined.

use std::collections::BTreeSet;

use conclave_kernel::backend::Engines;
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::due::Item;
use conclave_kernel::hold::{Hold, Scope};
use conclave_kernel::lease::secret::{self, SecretLease};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use super::expiry;

const HELD: &str = "The hold does not stop this revocation: credentials that the original cluster issued are revoked \
    in the real system. If applications still use them, they must get new ones now";

/// Returns the warnings for a transaction that revokes leases. `is_forced` says that the revocation forgets
/// held leases, and leaves their secrets alone.
pub fn of_leases(
    ctx: &mut Context<'_>,
    engines: Engines,
    txn: &Txn,
    is_forced: bool,
) -> Result<Vec<String>, Error> {
    let hold = Hold::load(ctx.view, ctx.barrier)?;
    let mut warnings = BTreeSet::<String>::new();
    for write in txn.writes.iter().filter(|write| Kind::Lease.matches(&write.key)) {
        let Some(record) = ctx.view.get(&write.key)? else { continue };
        let id = ctx.barrier.open(&write.key, &record.sealed)?.path;
        let Some(found) = secret::find(ctx.view, ctx.barrier, &id)? else { continue };
        warnings.extend(outliving_warning(engines, &found.lease));
        if !is_forced
            && let Some(hold) = &hold
            && !warnings.contains(HELD)
            && harms_original(ctx, engines, hold, &found.lease)
        {
            warnings.insert(HELD.to_owned());
        }
    }
    Ok(warnings.into_iter().collect())
}

/// Returns the warning for a transaction that revokes a token. The hold of a whole cluster keeps the token's
/// leases, but the hold of single mounts does not.
pub fn of_token(ctx: &mut Context<'_>, engines: Engines, txn: &Txn) -> Result<Option<String>, Error> {
    let hold = Hold::load(ctx.view, ctx.barrier)?;
    let Some(hold) = hold.filter(|hold| hold.scope != Scope::Cluster) else { return Ok(None) };

    for write in txn.writes.iter().filter(|write| Kind::Due.matches(&write.key)) {
        let Some(sealed) = &write.value else { continue };
        let name = ctx.barrier.open(&write.key, sealed)?.path;
        let Item::Owner(owner) = Item::parse(&name)? else { continue };
        let (ids, _) = secret::some_of(ctx, &owner, None)?;
        for id in ids {
            let Some(found) = secret::find(ctx.view, ctx.barrier, &id)? else { continue };
            if harms_original(ctx, engines, &hold, &found.lease) {
                return Ok(Some(HELD.to_owned()));
            }
        }
    }
    Ok(None)
}

fn outliving_warning(engines: Engines, lease: &SecretLease) -> Option<String> {
    if lease.data["outlives_lease"] != true {
        return None;
    }
    let engine = engines.of_type(&lease.engine).ok()?;
    let advice = engine.credential_types().iter().find_map(CredentialType::advice)?;
    Some(format!("Only the lease is revoked, not its credential ({advice})"))
}

/// Whether revoking a lease removes a credential that the original cluster issued. Unlike [`Hold::keeps`],
/// this is also true of a lease that an earlier step of the request has begun to end.
fn harms_original(ctx: &mut Context<'_>, engines: Engines, hold: &Hold, lease: &SecretLease) -> bool {
    let is_restored = hold.scope == Scope::Cluster && lease.issued_ms <= hold.since_ms;
    let is_imported = lease.is_imported && hold.covers(&lease.mount_uuid);
    (is_restored || is_imported) && matches!(expiry::revocation(ctx, engines, lease), Ok(Some(_)))
}
