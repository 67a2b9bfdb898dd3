//! Logins that wait for a second factor. They are in the replicated state, so any node can complete
//! them, also after a change of leader.
//!
//! The first step commits the login's own changes, such as the use of a secret ID. The second step deletes
//! the pending login, uses up the code and makes the token, in one transaction. The entity must then be
//! enabled, and the mount must exist. If the token is bound to networks, the second request must come from
//! one of them.

use conclave_api::identity::MfaValidateRequest;
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Mount, MountTable, Plan, PlanOutcome, Reply, stored};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use serde::{Deserialize, Serialize};

use super::basis::Basis;
use super::check;
use super::table::Table;
use crate::identity::ResolvedEntity;
use crate::login::{self, TokenTerms};
use crate::params::is_within;
use crate::token::{TokenEntry, mount_root};

/// Version of the record's form: every field that came later has a default.
const VERSION: u32 = 1;
/// How long a pending login can be completed.
const WAITS_MS: u64 = 5 * 60 * 1_000;

/// An accepted login whose token is not issued yet.
#[derive(Serialize, Deserialize)]
struct PendingLogin {
    version: u32,
    entry: TokenEntry,
    /// Warnings that the response with the token will have.
    warnings: Vec<String>,
    basis: Basis,
}

fn key(barrier: &Barrier, id: &str) -> Vec<u8> {
    barrier.key(Kind::PendingMfaLogin, [id])
}

/// Stores the login under `id`.
pub fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    id: &str,
    terms: TokenTerms,
    basis: Basis,
) -> Result<(), Error> {
    let key = key(ctx.barrier, id);
    txn.require(key.clone(), 0);
    let kept = PendingLogin { version: VERSION, entry: terms.entry, warnings: terms.warnings, basis };
    let expires_at_ms = ctx.now_ms.saturating_add(WAITS_MS);
    stored::put(ctx, txn, &key, id, &kept, expires_at_ms)
}

/// `sys/mfa/validate`: completes a login with the codes in the body. The client needs no token, only
/// the ID of the pending login, which is as hard to guess as a token.
///
/// # Errors
/// [`Error::Invalid`]: there is no such pending login, or it is no longer valid.
pub fn validate(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    payload: Payload<'_, MfaValidateRequest<'static>>,
    from: Option<std::net::IpAddr>,
) -> Result<PlanOutcome, Error> {
    let unknown_request = || Error::invalid("invalid request ID");
    let id = payload.parse()?.mfa_request_id;
    if id.is_empty() {
        return Err(Error::invalid("missing request ID"));
    }
    let codes = Codes::of_body(payload.json())?;

    let key = key(ctx.barrier, &id);
    let found = stored::load::<PendingLogin>(ctx.view, ctx.barrier, &key, ctx.now_ms)?
        .filter(|found| !ctx.is_overdue(found.revision, found.expires_at_ms))
        .ok_or_else(unknown_request)?;
    let PendingLogin { version, entry, warnings, basis } = found.value;
    if version != VERSION {
        return Err(stored::unknown());
    }

    let mount = login_mount(mounts, &entry).ok_or_else(unknown_request)?;
    if entry.parent != Some(mount_root::hash(ctx.barrier, mount.token_root_id())) {
        // The mount was moved, which has revoked all tokens and pending logins of the old path.
        return Err(unknown_request());
    }
    // Do not issue a token to an address that it cannot be used from.
    if !entry.bound_cidrs.is_empty() && !is_within(&entry.bound_cidrs, from) {
        return Err(Error::Denied);
    }

    let who = ResolvedEntity::load(ctx.view, ctx.barrier, &entry.entity_id)?.ok_or_else(unknown_request)?;
    if who.entity.disabled {
        return Err(Error::Denied);
    }

    let table = Table::load(ctx)?;
    let demanded = table.matching(mount, &who);
    if demanded.is_empty() {
        return Err(Error::invalid("MFA is no longer required for this login: log in again"));
    }

    let mut txn = mount.guarded_txn(ctx);
    basis.require(ctx, &mut txn)?;
    table.require(&mut txn);
    txn.preconditions.extend(who.preconditions.iter().cloned());
    if let Err(message) = check::codes(ctx, &mut txn, &table, &demanded, &who.entity.id, &codes)? {
        return Ok(PlanOutcome::Denied(txn, Error::Refused(message)));
    }

    // The pending login can be completed only once.
    txn.require(key.clone(), found.revision);
    txn.delete(key);
    let plan = Plan { txn, reply: Reply::empty(200) };
    let entry = TokenEntry { entity_id: who.entity.id.clone(), created_ms: ctx.now_ms, ..entry };
    let terms = TokenTerms {
        entry,
        who,
        is_new: false,
        reports_groups: false,
        warnings,
        spent: Txn::default(),
        own_from: 0,
    };
    login::issue(ctx, plan, terms)
}

fn login_mount<'m>(mounts: &'m MountTable, entry: &TokenEntry) -> Option<&'m Mount> {
    let uuid = &entry.login.as_ref()?.mount_uuid;
    mounts.iter().find(|mount| mount.uuid() == uuid)
}
