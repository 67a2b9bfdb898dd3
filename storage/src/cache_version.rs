//! A version of the state, by which a reader checks afterwards that nothing was written during its reads. It
//! works like the counter of a sequence lock.

/// Identifies the state between two changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CacheVersion {
    /// The ID of the cache that this version belongs to. Installing a snapshot creates a new cache, whose
    /// `changes` count from 0 again.
    pub cache: u64,
    pub changes: u64,
}
