//! Marks the data directory as this release's, once every member of the cluster reads the formats that this release may write.
//!
//! Until then an earlier release can be started on it again: an upgrade of one node at a time can be undone.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;

/// Pause between rounds in which all members are asked.
const PAUSE: Duration = Duration::from_secs(2);

pub async fn run(cluster: Arc<Cluster>) {
    while cluster.fence.is_fenced() || !cluster.adopt_newest_format().await {
        tokio::time::sleep(PAUSE).await;
    }
}
