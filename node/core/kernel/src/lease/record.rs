//! The index of leases: one small record each, below the path that it was issued at. Its keys
//! consist of keyed hashes of the path's segments, like those of all records, so that a path is
//! listed and revoked by one range, and never stored in clear.
//!
//! The state counts them below each prefix of up to [`counted::LEVELS_MAX`] segments.

use conclave_proto::counted;

use crate::crypto::{Barrier, Kind, TOKEN_MAC_BYTES};
use crate::error::Error;
use crate::view::View;

/// The mark before a token's hash in the last segment of its lease's id, as in Vault.
pub const HASH_MARK: char = 'h';
/// Characters of a token's hash.
const HASH_CHARACTERS: usize = 2 * TOKEN_MAC_BYTES;

/// The hash of the token in a lease's ID.
pub fn hash_in(id: &str) -> Option<&str> {
    let (_, name) = id.rsplit_once('/')?;
    let hash = name.strip_prefix(HASH_MARK)?;
    let is_hash =
        hash.len() == HASH_CHARACTERS && hash.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    is_hash.then_some(hash)
}

/// The segments of a path, which may begin and end with slashes.
pub fn segments(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|segment| !segment.is_empty())
}

/// The key of a lease, or of the prefix of all leases below a path.
pub fn key(barrier: &Barrier, path: &str) -> Vec<u8> {
    barrier.key(Kind::Lease, segments(path))
}

/// The number of leases below a path; `None`: the path has too many segments to be counted.
pub fn count(view: &dyn View, barrier: &Barrier, path: &str) -> Result<Option<u64>, Error> {
    counted::count_key(&key(barrier, path)).map(|key| number_at(view, &key)).transpose()
}

/// The number in the counter at this key.
pub fn number_at(view: &dyn View, count_key: &[u8]) -> Result<u64, Error> {
    let record = view.get(count_key)?;
    Ok(counted::number(record.as_ref().map(|record| &record.sealed[..])))
}
