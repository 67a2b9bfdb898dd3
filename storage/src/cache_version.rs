//! The version that validates optimistic reads, as the counter of a sequence lock does.

/// Identifies the state between two changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CacheVersion {
    /// The ID of the cache that this version belongs to. Installing a snapshot creates a new cache, whose
    /// `changes` count from 0 again.
    pub cache: u64,
    pub changes: u64,
}
