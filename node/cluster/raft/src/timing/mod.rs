//! The cluster's clock, and measurements of links, disks and the leader's silence.
//!
//! A request waits 5 s for the cluster. While a majority answers but is slow, it waits longer, by ten times the slowest
//! sync and 18 times the longest round trip of the last 8 s. That is enough for an election and a write.
//!
//! - An election takes three to five syncs. One that needs a node which has just started waits 1.2 s, except at a
//!   single node.
//! - If the leader and one follower cannot reach each other, a node that reaches both leads after 2 s. A node that
//!   reaches fewer voters can win first. It then hands over, so requests wait for a second election.
//! - On slow disks, requests also wait while the leader makes a snapshot, and reads can wait 0.2 s while much is
//!   written. A synced audit file adds one or two syncs to a read, and up to four to a write.
//! - A node that is behind relays requests to the leader, except event streams, backups, revocations by prefix and
//!   requests about itself. Those wait, as may a new access key. After 4 s the node fails its health check.

pub mod agreement;
pub mod clock;
pub mod peer_health;
pub(crate) mod silence;
