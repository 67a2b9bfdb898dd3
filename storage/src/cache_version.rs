//! The version that validates optimistic reads, as the counter of a sequence lock does.

/// Identifies the state between two changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct CacheVersion {
    /// Which cache it belongs to: an installed snapshot gets a new one, which counts from 0 again.
    pub cache: u64,
    pub changes: u64,
}
