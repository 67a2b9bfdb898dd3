//! The background work of recovery: rejoining the cluster, and repeating lost revocations.

pub(crate) mod lost_revocations;
pub mod rejoin;
