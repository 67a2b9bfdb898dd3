//! Rotates the keys that are due.

use std::ops::ControlFlow;

use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, hold, stored};
use conclave_proto::log::Txn;

use crate::schedule::{self, Due, NEXT, Next};
use crate::{DUE_RECORDS, NEXT_RECORDS, key};

/// How long the rotation of a key with too many versions is postponed before the next attempt.
const POSTPONEMENT_MS: u64 = 24 * 60 * 60 * 1_000;

/// Plans one step of automatic rotation: rotates the key that has been due longest, or else stores when the
/// next key is due. Returns `None` if there is nothing to do yet.
pub fn next_batch(ctx: &mut Context<'_>, mount: &Mount) -> Result<Option<Txn>, Error> {
    let next_key = NEXT_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    let next = stored::load::<Next>(ctx.view, ctx.barrier, &next_key, 0)?;
    let Some(next) = next.filter(|next| next.value.at_ms <= ctx.now_ms) else { return Ok(None) };

    // While the mount is held, another server may still rotate these keys, and one version number must never
    // stand for two keys.
    if hold::is_held(ctx, mount.uuid())? {
        return Ok(None);
    }

    let earliest = earliest_due(ctx, mount)?;
    let mut txn = mount.guarded_txn(ctx);
    txn.require(next_key.clone(), next.revision);
    match earliest {
        None => txn.delete(next_key),
        Some(due) if due.at_ms > ctx.now_ms => {
            stored::put(ctx, &mut txn, &next_key, NEXT, &Next { at_ms: due.at_ms }, 0)?;
        }
        Some(due) => return rotate(ctx, txn, mount, &due.name).map(Some),
    }
    Ok(Some(txn))
}

/// Scans the rotation times of a mount's keys, and returns the earliest.
fn earliest_due(ctx: &Context<'_>, mount: &Mount) -> Result<Option<Due>, Error> {
    let mut earliest: Option<Due> = None;
    let prefix = DUE_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    scan(ctx.view, &prefix, None, |key, record| {
        let payload = ctx.barrier.open(key, &record.sealed)?.payload;
        let due: Due = serde_json::from_slice(&payload).map_err(|_| stored::unknown())?;
        if earliest.as_ref().is_none_or(|earliest| due.at_ms < earliest.at_ms) {
            earliest = Some(due);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(earliest)
}

/// Returns a transaction that rotates the key `name`. If that is not possible, returns `fallback` with the
/// writes that keep the key from being due again at once.
fn rotate(ctx: &mut Context<'_>, mut fallback: Txn, mount: &Mount, name: &str) -> Result<Txn, Error> {
    let Some(found) = key::load(ctx, mount, name)? else {
        fallback.delete(DUE_RECORDS.key(ctx.barrier, mount.uuid(), &[name]));
        return Ok(fallback);
    };

    let mut rotated = found.key.clone();
    rotated.rotate(ctx)?;
    match key::put(ctx, mount, found.revision, &rotated) {
        // The key has too many versions. Postpone it, so that it does not block the others until it is
        // trimmed.
        Err(Error::TooLarge(_)) => {
            let retry_ms = ctx.now_ms.saturating_add(POSTPONEMENT_MS);
            fallback.require(key::record_key(ctx.barrier, mount, name), found.revision);
            schedule::set_due(ctx, &mut fallback, mount, name, Some(retry_ms))?;
            Ok(fallback)
        }
        result => result,
    }
}
