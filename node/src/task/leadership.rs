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

/// The cluster's time at which this node's state was current, if it still leads. Decide at that time, not at a later one.
pub async fn confirm(cluster: &Cluster) -> Option<u64> {
    let point = cluster.read_index.catch_up(Instant::now() + TIMEOUT).await.ok()?;
    (cluster.leader() == Some(cluster.node_id)).then_some(point.time_ms)
}

/// The keys, if this node believes that it leads. That is enough for work that may be done twice.
pub fn unsealed_leader(cluster: &Cluster) -> Option<Arc<Unsealed>> {
    let leads = cluster.leader() == Some(cluster.node_id) && !cluster.fence.is_fenced();
    cluster.seal.unsealed().filter(|_| leads)
}
