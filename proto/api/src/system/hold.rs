//! `sys/hold` and `sys/activate`. A hold delays revocations, rotations and backups that are due, because another
//! cluster may still be doing them.

use conclave_schema::{Choice, OneOf, Response};

/// The part of a hold that is shown without a token. So it contains no path, and no text that an operator has
/// written.
#[derive(Response)]
pub struct HoldStatus {
    /// `cluster` or `mounts`.
    pub scope: OneOf<HoldScope>,
    pub since: String,
    /// Whether the cluster is a promoted site, and not a copy.
    #[api(omit_empty)]
    pub promoted: bool,
}

/// The due work that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum HoldScope {
    /// All work that came with another cluster's backup, and scheduled backups.
    Cluster,
    /// The rotations and the imported leases of some mounts.
    Mounts,
}

#[derive(Response)]
pub struct HoldResponse {
    pub held: bool,
    #[api(flatten)]
    pub hold: Option<HoldDetails>,
}

#[derive(Response)]
pub struct HoldDetails {
    #[api(flatten)]
    pub status: HoldStatus,
    pub reason: String,
    pub waiting: HoldBacklog,
    /// The paths of the held mounts, if the scope is `mounts`.
    #[api(omit_empty)]
    pub mounts: Option<Vec<String>>,
}

/// The work that is due by now.
#[derive(Response)]
pub struct HoldBacklog {
    pub revocations: u64,
    pub rotations: u64,
    /// Whether there is more due work than was counted.
    pub more: bool,
}

#[derive(Response)]
pub struct Activation {
    pub held: bool,
    /// The hold as it was, if there was one.
    #[api(omit_empty)]
    pub ended: Option<HoldResponse>,
}
