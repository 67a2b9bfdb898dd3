//! `sys/import/leases`: takes over the lease of a secret from Vault or OpenBao. No other system is contacted.

use conclave_access::policy::Right;
use conclave_access::token::{self, Identified};
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::Engines;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::lease::foreign::{self, ForeignLease};
use conclave_kernel::lease::record;
use conclave_kernel::lease::secret::{self, SecretLease, State, StoredLease};
use conclave_kernel::{Context, Error, MountTable, Plan, Reply};
use conclave_proto::log::Txn;
use serde::Deserialize;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::expiry;

const MS_PER_S: u64 = 1_000;

/// The fields of an imported item: a lease as the other server has it.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Foreign {
    lease_id: String,
    /// The token whose end also ends the lease. Empty if there is none.
    token: Zeroizing<String>,
    /// When that token expires on the other server. This counts only if the token is not here.
    token_expires_ms: u64,
    issued_ms: u64,
    renewed_ms: u64,
    expires_ms: u64,
    ttl_ms: u64,
    max_ttl_ms: u64,
    renewable: bool,
    internal_data: Map<String, Value>,
    data: Map<String, Value>,
}

/// Who imports leases, and where to.
#[derive(Clone, Copy)]
pub struct LeaseImport<'a> {
    pub caller: &'a Identified,
    pub mounts: &'a MountTable,
    pub engines: Engines,
}

impl LeaseImport<'_> {
    /// Plans the import of one lease. A lease that has expired is imported too, since its secret must still
    /// be revoked.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the lease cannot be imported. [`Error::Refused`]: the caller may not manage the
    /// mount's secrets.
    pub fn plan(self, ctx: &mut Context<'_>, txn: &mut Txn, item: &Item<'_>) -> Result<Outcome, Error> {
        let mut given = Foreign::deserialize(item.fields).map_err(|_| foreign::malformed())?;
        let Foreign { issued_ms, renewed_ms, expires_ms, token_expires_ms, .. } = &mut given;
        foreign::to_cluster_time(ctx, &mut [issued_ms, renewed_ms, expires_ms, token_expires_ms]);
        foreign::check_times(&[given.expires_ms, given.ttl_ms, given.max_ttl_ms])?;
        let (path, _) = foreign::split_id(&given.lease_id)?;
        self.check_rights(path)?;

        // An active lease from an earlier import is updated, but a lease that has ended here never comes
        // back.
        let here = secret::find(ctx.view, ctx.barrier, &given.lease_id)?;
        let is_new = here.is_none();
        let mut found = match here {
            Some(here) if !here.lease.is_imported => return Ok(Outcome::Differs),
            Some(here) if here.lease.state != State::Active => return Ok(Outcome::Ended),
            Some(here) => here,
            None if item.is_known => return Ok(Outcome::Ended),
            None if foreign::revision(ctx, txn, record::key(ctx.barrier, &given.lease_id))? != 0 => {
                return Ok(Outcome::Differs);
            }
            None => StoredLease {
                id: given.lease_id.clone(),
                revision: 0,
                lease: self.adopt(ctx, txn, &given, path)?,
            },
        };

        // The more recent renewal wins, whichever server made it.
        let lease = &mut found.lease;
        if given.renewed_ms >= lease.renewed_ms {
            lease.renewed_ms = given.renewed_ms.min(ctx.now_ms);
            lease.expires_ms = given.expires_ms;
        }

        lease.absent_owner_ends_ms = given.token_expires_ms;
        if let Some(owner) = token::find(ctx.view, ctx.barrier, &lease.owner, ctx.now_ms)? {
            lease.absent_owner_ends_ms = 0;
            lease.holder.clone_from(&owner.entry.entity_id);
            lease.maker = owner.entry.requester(&owner.hash, 0).maker();
            txn.preconditions.extend(owner.preconditions);
        }

        let due_ms = expiry::remains_valid_until(ctx, lease)?.unwrap_or(ctx.now_ms);
        if is_new {
            lease.due_ms = due_ms;
            secret::insert(ctx, txn, &found)?;
        } else {
            secret::change_due(ctx, txn, &mut found, due_ms)?;
        }
        Ok(Outcome::Brought(String::new()))
    }

    /// Deletes an imported lease whose secret the other server has revoked.
    pub fn forget(self, ctx: &mut Context<'_>, id: &str) -> Result<Plan, Error> {
        self.check_rights(foreign::split_id(id)?.0)?;
        let mut txn = Txn::default();
        if let Some(found) = secret::find(ctx.view, ctx.barrier, id)? {
            if !found.lease.is_imported {
                return Err(Error::invalid("this lease was not imported: revoke it with sys/leases/revoke"));
            }
            expiry::revoke_within(ctx, self.engines, &mut txn, &found.lease)?;
            secret::forget(ctx, &mut txn, &found);
        }
        Ok(Plan { txn, reply: Reply::no_content() })
    }

    /// Checks that the caller may request the secret and write its role. A lease can name any user of the
    /// other system, and its end drops that user. A caller who may write the role's statements can do that
    /// anyway.
    fn check_rights(self, path: &str) -> Result<(), Error> {
        let acl = self.caller.identity.acl();
        if !acl.holds(&Right::new(Write, path)) {
            acl.require(&Right::new(Read, path))?;
        }
        let Some((mount, rest)) = self.mounts.resolve(path) else { return Ok(()) };
        let role = rest.rsplit('/').next().unwrap_or_default();
        acl.require(&Right::new(Write, format!("{}roles/{role}", mount.path())))
    }

    /// Builds the lease of this cluster for a foreign one, still without its times of renewal and expiry.
    fn adopt(
        self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        given: &Foreign,
        path: &str,
    ) -> Result<SecretLease, Error> {
        let missing =
            || Error::invalid("its engine is not here: import that, or revoke the lease on the old server");
        let (mount, path) =
            self.mounts.resolve(path).filter(|(mount, _)| !mount.is_auth()).ok_or_else(missing)?;
        let engine = self.engines.of(mount)?;
        let foreign = ForeignLease { path, internal: &given.internal_data, data: &given.data };
        let adopted = engine.leases().ok_or_else(missing)?.adopt(ctx, txn, mount, &foreign)?;
        txn.append(mount.guarded_txn(ctx));

        let first_set =
            |choices: [u64; 3]| choices.into_iter().find(|seconds| *seconds > 0).unwrap_or_default();
        let mut lease = SecretLease {
            engine: engine.name().to_owned(),
            mount_uuid: mount.uuid().to_owned(),
            group: adopted.group,
            owner: if given.token.is_empty() {
                String::new()
            } else {
                token::store::hash_of(ctx.barrier, &given.token)
            },
            holder: String::new(),
            maker: self.caller.maker(),
            // The time must not be in the future, because a revocation spares the leases that were issued after it.
            issued_ms: given.issued_ms.min(ctx.now_ms),
            renewed_ms: 0,
            expires_ms: 0,
            ttl_s: first_set([adopted.ttl_s, given.ttl_ms / MS_PER_S, mount.effective_default_lease_s()]),
            max_ttl_s: first_set([
                adopted.max_ttl_s,
                given.max_ttl_ms / MS_PER_S,
                mount.effective_max_lease_s(),
            ]),
            renewable: given.renewable,
            state: State::Active,
            due_ms: 0,
            failure: None,
            is_forced: false,
            is_imported: true,
            absent_owner_ends_ms: 0,
            data: adopted.data,
        };
        lease.note_secret(ctx.barrier, &adopted.handed_out);
        Ok(lease)
    }
}
