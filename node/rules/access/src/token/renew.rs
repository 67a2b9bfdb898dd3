//! Renews tokens.

use conclave_faults::{Bug, planted};
use conclave_kernel::{Context, Error, ErrorCode, Mount, MountTable};
use conclave_proto::log::Txn;

use super::create::capped_warning;
use super::cubbyhole;
use super::entry::{TokenEntry, TokenKind};
use super::store::{self, StoredToken};

const MS_PER_S: u64 = 1_000;

/// A renewed token.
pub struct Renewed {
    pub entry: TokenEntry,
    /// The remaining lifetime.
    pub lasts_ms: u64,
    pub warnings: Vec<String>,
    pub txn: Txn,
}

/// Renews a token for `increment_ms` from now on, within its own limits and the current limit of the mount
/// that issued it. An increment of 0 repeats the last renewal's increment, or else the token's TTL. A
/// periodic token is renewed for its period.
///
/// # Errors
/// [`Error::Invalid`]: the token is not renewable, or has reached its maximum lifetime.
pub fn plan_renew(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    token: &StoredToken,
    increment_ms: u64,
) -> Result<Renewed, Error> {
    let entry = &token.entry;
    if entry.kind == TokenKind::Batch {
        return Err(Error::coded(ErrorCode::BatchToken, "batch tokens cannot be renewed"));
    }
    if !entry.renewable || token.expires_at_ms == 0 {
        return Err(Error::invalid("lease is not renewable"));
    }
    if token.is_overdue(ctx) {
        return Err(Error::invalid("the token has expired by the nodes' clocks"));
    }

    let mount = issuing_mount(mounts, entry);
    let mount_max_ms = mount.effective_max_lease_s() * MS_PER_S;
    let mut warnings = Vec::new();
    let asked_ms = match (entry.period_ms, increment_ms) {
        (0, 0) if entry.renewed_for_ms > 0 => entry.renewed_for_ms,
        (0, 0) => entry.ttl_ms,
        (0, increment_ms) => increment_ms,
        (period_ms, _) if period_ms > mount_max_ms => {
            warnings.push(capped_warning("period", period_ms, mount_max_ms));
            mount_max_ms
        }
        (period_ms, _) => period_ms,
    };
    let mut ends_ms = ctx.now_ms.saturating_add(asked_ms);
    if planted::is(Bug::RenewalAdded) {
        ends_ms = token.expires_at_ms.saturating_add(asked_ms);
    }

    // Cap the new expiry. Only the explicit maximum limits a periodic token.
    let mut latest_ms = entry.ends_at_latest_ms();
    if entry.period_ms == 0 {
        let own_ms = if entry.max_ttl_ms > 0 { entry.max_ttl_ms } else { mount_max_ms };
        let mut longest_ms = entry.created_ms.saturating_add(own_ms.min(mount_max_ms));
        if entry.imported.is_some() {
            // The server that issued an imported token may have allowed a longer lifetime than this cluster does.
            longest_ms = longest_ms.max(token.expires_at_ms);
        }
        latest_ms = Some(latest_ms.map_or(longest_ms, |latest_ms| latest_ms.min(longest_ms)));
    }
    if let Some(latest_ms) = latest_ms.filter(|latest_ms| *latest_ms < ends_ms) {
        if latest_ms <= ctx.now_ms {
            return Err(Error::invalid("past the max TTL, cannot renew"));
        }
        warnings.push(capped_warning("TTL", asked_ms, latest_ms - ctx.now_ms));
        ends_ms = latest_ms;
    }

    let renewed = TokenEntry { renewed_ms: ctx.now_ms, renewed_for_ms: asked_ms, ..(**entry).clone() };
    let mut txn = mount.guarded_txn(ctx);
    txn.preconditions.extend(token.preconditions.iter().cloned());
    // Descendants compare the present policies of the user or role with those that the login had.
    let TokenEntry { policies, limits, .. } = TokenEntry::clone(&token.recorded);
    store::put_again(
        ctx,
        &mut txn,
        &token.hash,
        &TokenEntry { policies, limits, ..renewed.clone() },
        ends_ms,
    )?;
    store::put_index(ctx, &mut txn, &token.hash, &renewed, ends_ms)?;
    // If the renewal shortens the token's life, its descendants and leases could outlast it. Schedule their
    // end.
    if ends_ms < token.expires_at_ms {
        store::schedule_expiry(ctx, &mut txn, &token.hash, &renewed, ends_ms)?;
    }
    super::lease::prolong_for_role(ctx, &mut txn, &token.hash, &renewed, ends_ms)?;
    cubbyhole::prolong(ctx, &mut txn, &token.hash, ends_ms)?;
    Ok(Renewed { entry: renewed, lasts_ms: ends_ms - ctx.now_ms, warnings, txn })
}

/// Returns the mount that issued a token: the mount of its login, or else `auth/token/`.
pub(crate) fn issuing_mount<'t>(mounts: &'t MountTable, entry: &TokenEntry) -> &'t Mount {
    let login = entry.login.as_ref();
    let mount = login.and_then(|login| mounts.iter().find(|mount| mount.uuid() == login.mount_uuid));
    mount.unwrap_or(mounts.token_mount())
}
