//! Quotas move with their mount, so that moving a mount does not remove its limits.

use conclave_kernel::lease::quota::{self, LeaseQuotas, LeaseRule};
use conclave_kernel::lease::record;
use conclave_kernel::{Context, Error};
use conclave_proto::counted::LEVELS_MAX;
use conclave_proto::log::Txn;

use super::{Quotas, Rule, record_key};

/// Moves all rules for the mount at `from`, or for paths below it, to `to`. Both end in a slash.
///
/// # Errors
/// [`Error::Invalid`]: a lease-count quota would have too many segments. As `stored::put`.
pub fn plan_move(ctx: &mut Context<'_>, txn: &mut Txn, from: &str, to: &str) -> Result<(), Error> {
    let (mut quotas, revision) = Quotas::load(ctx.view, ctx.barrier)?;
    if rename(quotas.rules.iter_mut().map(|rule| &mut rule.path), from, to) {
        quotas.rules.sort_by_key(Rule::precedence);
        txn.append(quotas.plan_save(ctx, revision)?);
    } else {
        // Conflict with a rule that is created in the meantime, because it would be for a path that no longer exists.
        txn.require(record_key(), revision);
    }

    let (mut quotas, revision) = LeaseQuotas::load(ctx.view, ctx.barrier)?;
    if rename(quotas.rules.iter_mut().map(|rule| &mut rule.path), from, to) {
        if let Some(rule) = quotas.rules.iter().find(|rule| record::segments(&rule.path).count() > LEVELS_MAX)
        {
            return Err(Error::invalid(format!(
                "the path of the lease-count quota {:?} would have more than {LEVELS_MAX} segments: change \
                 the quota first",
                rule.name
            )));
        }
        quotas.rules.sort_by_key(LeaseRule::precedence);
        txn.append(quotas.plan_save(ctx, revision)?);
    } else {
        txn.require(quota::record_key(), revision);
    }
    Ok(())
}

/// Replaces the prefix `from` by `to` in all paths that have it. Returns whether there was any.
fn rename<'a>(paths: impl Iterator<Item = &'a mut String>, from: &str, to: &str) -> bool {
    let mut renamed = false;
    for path in paths {
        if let Some(below) = path.strip_prefix(from) {
            *path = format!("{to}{below}");
            renamed = true;
        }
    }
    renamed
}
