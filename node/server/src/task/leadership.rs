//! The proof that background work needs before it acts in another system without having committed anything (I8).
//!
//! A replaced leader may not know of that for long: it is cut off, was paused, or waits for its disk. In its state, leases expire
//! that its successor has renewed.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::seal::Unsealed;

const TIMEOUT: Duration = Duration::from_secs(1);

/// Confirms that this node still leads, and returns the cluster's time at which its state was current.
/// Callers must decide at that time, not at a later one.
pub async fn confirm(cluster: &Cluster) -> Option<u64> {
    let point = cluster.read_index.catch_up(Instant::now() + TIMEOUT).await.ok()?;
    if cluster.leader() != Some(cluster.node_id) {
        return None;
    }
    Some(point.time_ms)
}

/// Returns the keys if this node is unsealed and believes that it leads. That belief is enough for work that
/// may be done twice.
pub fn unsealed_leader(cluster: &Cluster) -> Option<Arc<Unsealed>> {
    let leads = cluster.leader() == Some(cluster.node_id) && !cluster.fence.is_fenced();
    if leads { cluster.seal.unsealed() } else { None }
}
