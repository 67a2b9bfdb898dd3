//! The cluster's clock, and measurements of links, disks and the leader's silence.

pub mod agreement;
pub mod clock;
pub mod peer_health;
pub(crate) mod silence;
