//! Commits which secrets were read at this node.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::node::Node;

/// A node that dies forgets the reads of so long.
const PAUSE: Duration = Duration::from_secs(60);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    loop {
        tokio::time::sleep(PAUSE).await;
        cluster.commit_last_reads(&node.config.data_dir).await;
    }
}
