//! Marks the data directory as this release's, once every member of the cluster reads the formats that this release may write.
//!
//! Until then an earlier release can be started on it again: an upgrade of one node at a time can be undone.

use std::sync::Arc;
use std::time::Duration;

use conclave_storage::{blocking, format};

use crate::cluster::Cluster;
use crate::node::Node;

/// Pause between rounds in which all members are asked.
const PAUSE: Duration = Duration::from_secs(2);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    loop {
        if !cluster.fence.is_fenced() && cluster.all_support_newest_format().await {
            let directory = node.config.data_dir.clone();
            match blocking(move || format::adopt_newest(&directory)).await {
                Ok(Ok(true)) => {
                    let format = *format::READ.end();
                    tracing::info!(
                        format,
                        "all members run this release: from now on, earlier releases refuse this data"
                    );
                    return;
                }
                Ok(Ok(false)) | Err(_) => return,
                Ok(Err(error)) => {
                    tracing::warn!(
                        %error,
                        "the data directory could not be marked with this release's format"
                    )
                }
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}
