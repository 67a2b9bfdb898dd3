//! The index of leases: one small record for each lease, below the path at which it was issued. As with all
//! records, the keys consist of keyed hashes of the path's segments. So the leases below a path are listed
//! and revoked as one key range, and the path is never stored in clear.
//!
//! Storage counts the leases below each prefix of up to [`counted::LEVELS_MAX`] segments.

use conclave_proto::counted;

use crate::crypto::{Barrier, Kind, TOKEN_MAC_BYTES};
use crate::error::Error;
use crate::view::View;

/// The character that precedes the token's hash in the last segment of a token's lease ID, as in Vault.
pub const HASH_MARK: char = 'h';
/// Length of a token's hash, in hexadecimal characters.
const HASH_CHARACTERS: usize = 2 * TOKEN_MAC_BYTES;

/// Returns the token hash in a lease ID, or `None` if the ID is not that of a token's lease.
pub fn hash_in(id: &str) -> Option<&str> {
    let (_, name) = id.rsplit_once('/')?;
    let hash = name.strip_prefix(HASH_MARK)?;
    let is_hash =
        hash.len() == HASH_CHARACTERS && hash.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    is_hash.then_some(hash)
}

/// Splits a path into its non-empty segments.
pub fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

/// Returns the key of a lease, or the key prefix of all leases below a path.
pub fn key(barrier: &Barrier, path: &str) -> Vec<u8> {
    barrier.key(Kind::Lease, segments(path))
}

/// Returns the number of leases below a path, or `None` if the path has too many segments to have a counter.
pub fn count(view: &dyn View, barrier: &Barrier, path: &str) -> Result<Option<u64>, Error> {
    counted::count_key(&key(barrier, path)).map(|key| number_at(view, &key)).transpose()
}

/// Reads the counter at `count_key`.
pub fn number_at(view: &dyn View, count_key: &[u8]) -> Result<u64, Error> {
    let record = view.get(count_key)?;
    Ok(counted::number(record.as_ref().map(|record| &record.sealed[..])))
}
