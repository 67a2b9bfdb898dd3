//! Revocations of all credentials that somebody received or made before a given time. They also cover
//! credentials that have no record. They belong to the cluster, so they outlive mounts, entities and
//! restores.
//!
//! ```text
//! Revocation [id]   the revocation for one entity, one credential, or one user or role
//! Revocation        the time of the newest revocation: a newer credential needs no further lookup
//! ```

use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::maker::Maker;
use crate::restore::{Difference, Outcome};
use crate::stored::{self, Stored};
use crate::view::View;

/// The name of these records in reports for operators.
pub const NAME: &str = "revocations by holder";
/// How far into the future a revocation reaches. Each node dates credentials by its own estimate of the
/// cluster's time, and some credentials are made while the revocation is being committed.
pub const MARGIN_MS: u64 = 10 * 60 * 1_000;

/// Revokes the credentials that were issued before these times, in Unix milliseconds of the cluster's time. A
/// time of 0 revokes nothing.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Revocation {
    /// Applies to the credentials that the entity holds, or to the revoked credential itself.
    pub held_ms: u64,
    /// Applies to the credentials that the entity or credential has made.
    pub made_ms: u64,
}

pub fn load(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Revocation>, Error> {
    Ok(stored::load(view, barrier, &barrier.key(Kind::Revocation, [id]), 0)?.map(|found| found.value))
}

/// Revokes the credential `id`, or the credentials that the entity `id` holds. With `with_made`, also revokes
/// the credentials that `id` made. `id` must have ended for good.
///
/// Writes nothing if this was done before.
pub fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    id: &str,
    with_made: bool,
    expires_at_ms: u64,
) -> Result<(), Error> {
    let key = ctx.barrier.key(Kind::Revocation, [id]);
    let before = stored::load::<Revocation>(ctx.view, ctx.barrier, &key, 0)?;
    let is_done = before.as_ref().is_some_and(|before| !with_made || before.value.made_ms > 0);
    if is_done {
        return Ok(());
    }

    let until_ms = ctx.now_ms.saturating_add(MARGIN_MS);
    txn.require(key.clone(), before.map_or(0, |before| before.revision));
    let revocation = Revocation { held_ms: until_ms, made_ms: if with_made { until_ms } else { 0 } };
    stored::put(ctx, txn, &key, id, &revocation, expires_at_ms)?;
    stored::put(ctx, txn, &plain_key(Kind::Revocation), "newest", &until_ms, 0)
}

/// Whether a revocation covers a credential. `ids` are the credential's own ID and the ID of its holder.
pub fn covers(
    view: &dyn View,
    barrier: &Barrier,
    ids: &[&str],
    maker: &Maker,
    issued_ms: u64,
) -> Result<bool, Error> {
    // A credential that is newer than every revocation needs only this cached read.
    let newest = stored::load_cached::<u64>(view, barrier, &plain_key(Kind::Revocation), 0)?;
    if newest.is_none_or(|newest| newest.value < issued_ms) {
        return Ok(false);
    }

    for id in ids.iter().filter(|id| !id.is_empty()) {
        if load(view, barrier, id)?.is_some_and(|found| issued_ms < found.held_ms) {
            return Ok(true);
        }
    }

    for id in maker.ids() {
        if load(view, barrier, id)?.is_some_and(|found| issued_ms < found.made_ms) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Merges a revocation record in a restore. The record with the later times wins, whichever state is newer.
pub fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let is_later = if difference.key == plain_key(Kind::Revocation) {
        // This record holds the time of the newest revocation.
        let restored = difference.load_restored::<u64>(ctx)?.map(|found| found.value);
        let present = difference.load_present::<u64>(ctx)?.map(|found| found.value);
        present > restored
    } else {
        let times = |found: Stored<Revocation>| (found.value.made_ms, found.value.held_ms);
        let restored = difference.load_restored(ctx)?.map(times);
        let present = difference.load_present(ctx)?.map(times);
        if present > restored {
            difference.count(Outcome::Kept, NAME, 1);
        }
        present > restored
    };

    if is_later {
        difference.take_present(txn);
    }
    Ok(())
}
