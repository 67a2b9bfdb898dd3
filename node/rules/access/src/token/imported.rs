//! Indexes the accessors of imported tokens, which cannot be derived from the tokens' hashes.
//!
//! ```text
//! ImportedAccessor [accessor]   the hash; a revocation deletes it
//! ImportedToken    [hash]       the accessor, by which `leaked` and alerts know a token that has ended
//! ```
//!
//! Both records outlive the token's expiry, so a later import can tell a revoked token from an expired one. An
//! expired token may be imported again if the other server has renewed it.

use conclave_kernel::crypto::Kind;
use conclave_kernel::restore::rolled_back_key;
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::log::Txn;

const KEPT_AFTER_EXPIRY_MS: u64 = 90 * 24 * 3_600 * 1_000;

pub fn accessor_key(barrier: &Barrier, accessor: &str) -> Vec<u8> {
    barrier.key(Kind::ImportedAccessor, [accessor])
}

pub(super) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    accessor: &str,
    expires_at_ms: u64,
) -> Result<(), Error> {
    let barrier = ctx.barrier;
    let until_ms = expires_at_ms.saturating_add(KEPT_AFTER_EXPIRY_MS);
    stored::put(ctx, txn, &accessor_key(barrier, accessor), hash, &(), until_ms)?;
    stored::put(ctx, txn, &barrier.key(Kind::ImportedToken, [hash]), "", &accessor, until_ms)
}

/// Returns the accessor of the imported token with this hash; `None`: no such token was imported.
pub fn accessor(view: &dyn View, barrier: &Barrier, hash: &str) -> Result<Option<String>, Error> {
    Ok(stored::load(view, barrier, &barrier.key(Kind::ImportedToken, [hash]), 0)?.map(|found| found.value))
}

/// Returns the hash of the imported token with this accessor, unless the token was revoked. It may have
/// expired, or a restore may have removed it.
pub fn hash(view: &dyn View, barrier: &Barrier, accessor: &str) -> Result<Option<String>, Error> {
    let key = accessor_key(barrier, accessor);
    if let Some(record) = view.get(&key)? {
        return Ok(Some(barrier.open(&key, &record.sealed)?.path));
    }

    // A restore that removes the record leaves a note, which may have no content.
    let Some(note) = view.get(&rolled_back_key(&key))? else { return Ok(None) };
    Ok(barrier.open(&key, &note.sealed).ok().map(|opened| opened.path))
}

/// Whether the token with this hash was imported, and then revoked or used up here.
pub fn is_revoked(view: &dyn View, barrier: &Barrier, token_hash: &str) -> Result<bool, Error> {
    let Some(accessor) = accessor(view, barrier, token_hash)? else { return Ok(false) };
    Ok(hash(view, barrier, &accessor)?.is_none())
}
