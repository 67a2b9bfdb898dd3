//! How long nodes wait for each other while they form a cluster or join one.
//!
//! These timeouts suffice for round trips of 400 ms and syncs of 2 s, with which a commit takes up to 5 s.
//! They cost time only if something hangs.

use std::time::Duration;

/// For a new connection, or an answer that waits for one sync at most.
pub const ANSWER: Duration = Duration::from_secs(5);
/// For a few commits, or for calls to a KMS.
pub const STEP: Duration = Duration::from_secs(20);
/// For the leader to admit a node: four commits, perhaps after those for another node.
pub const ADMISSION: Duration = Duration::from_secs(60);
