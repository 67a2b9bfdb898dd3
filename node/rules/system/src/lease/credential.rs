//! The leases of secrets as credentials. This one type stands for all credential types that engines declare
//! as leased.

use conclave_kernel::credential::{Credential, CredentialType, Tracking, Visit};
use conclave_kernel::lease::secret::{self, State, StoredLease};
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;

/// The start of a lease's description if the credential keeps working after its lease is revoked.
pub const ONLY_THE_LEASE: &str = "only the lease";

pub const LEASE: CredentialType = CredentialType {
    name: "lease",
    issued_at: &[],
    tracking: Tracking::Stored {
        each: |ctx, _, selection, visit| {
            each(ctx, &|found| selection.wants(&found.lease.holder, &found.lease.maker), visit)
        },
        find,
        end,
    },
};

/// Visits the leases that have not ended and that `is_wanted` accepts. Mounts in the trash are skipped,
/// because their leases have ended.
fn each(ctx: &Context<'_>, is_wanted: &dyn Fn(&StoredLease) -> bool, visit: Visit<'_>) -> Result<(), Error> {
    for mount in MountTable::load(ctx.view, ctx.barrier)?.iter() {
        secret::each_of(ctx.view, ctx.barrier, mount.uuid(), |found| {
            if found.lease.state == State::Ending || !is_wanted(&found) {
                return Ok(());
            }

            let StoredLease { id, lease, .. } = found;
            let description = match lease.data["username"].as_str() {
                _ if lease.data["outlives_lease"] == true => {
                    format!("{ONLY_THE_LEASE}: the {} credential works until it expires", lease.engine)
                }
                Some(name) => format!("{} user {name}", lease.engine),
                None => lease.engine,
            };
            visit(Credential {
                id,
                description,
                holder: lease.holder,
                maker: lease.maker,
                issued_ms: lease.issued_ms,
                expires_ms: lease.expires_ms,
                handle: lease.owner,
                ..Credential::default()
            })
        })?;
    }
    Ok(())
}

/// Finds a lease by its ID, or by the name or the password of its user.
fn find(ctx: &Context<'_>, _: &Mount, text: &str, visit: Visit<'_>) -> Result<(), Error> {
    let mac = ctx.barrier.token_hash(text.trim().as_bytes());
    let is_wanted = |StoredLease { id, lease, .. }: &StoredLease| {
        id == text || lease.data["username"] == text || lease.data["secret_mac"] == mac
    };
    each(ctx, &is_wanted, visit)
}

fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, leases: &[Credential]) -> Result<(), Error> {
    for lease in leases {
        if let Some(found) = secret::find(ctx.view, ctx.barrier, &lease.id)? {
            secret::end(ctx, txn, found)?;
        }
    }
    Ok(())
}
