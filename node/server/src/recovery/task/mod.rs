//! The background work of recovery: examining a cold start, rejoining the cluster, and repeating lost revocations.

pub(crate) mod cold_start;
pub(crate) mod lost_revocations;
pub mod rejoin;
