//! How long nodes wait for each other while they form a cluster or join one.
//!
//! These timeouts suffice for round trips of 400 ms and syncs of 2 s, with which a commit takes up to 5 s.
//! They cost time only if something hangs.

use std::time::Duration;

/// The timeout for a new connection, or for an answer that needs little work, such as a status or a read index.
pub const ANSWER: Duration = Duration::from_secs(5);
/// The timeout for a few commits, or for calls to a KMS.
pub const STEP: Duration = Duration::from_secs(20);
/// How long the leader may take to admit a node. That takes four commits, and may have to wait for another
/// node's admission.
pub const ADMISSION: Duration = Duration::from_secs(60);
