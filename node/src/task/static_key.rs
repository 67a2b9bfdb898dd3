//! Keeps this node's static key at hand, and says when the cluster is sealed by one that this node does not have.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::seal::{StaticKeyStatus, static_key};

/// Pause between two looks at the key file and the seal.
const PAUSE: Duration = Duration::from_secs(2);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut last_logged = StaticKeyStatus::NotNeeded;
    loop {
        let status = check(&node, &cluster);
        if status != last_logged {
            match status {
                StaticKeyStatus::NotNeeded | StaticKeyStatus::Present => {}
                StaticKeyStatus::Missing => tracing::warn!(
                    "the cluster is unsealed with a static key, which this node does not have: after a \
                     restart it waits for its peers or for key shares. Set --seal-key-file to the key file"
                ),
                StaticKeyStatus::Wrong => tracing::warn!(
                    "the cluster is unsealed with another static key than this node's: after a restart it \
                     waits for its peers or for key shares. Set --seal-key-file to the right key file"
                ),
            }
            last_logged = status;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn check(node: &Node, cluster: &Cluster) -> StaticKeyStatus {
    // The task that unseals logs why the file cannot be read.
    let key = static_key(&node.config.seal).ok().flatten();
    let config = cluster.seal_config();
    let status = match (config.filter(|config| config.static_key_id().is_some()), &key) {
        (None, _) => StaticKeyStatus::NotNeeded,
        (Some(_), None) => StaticKeyStatus::Missing,
        (Some(config), Some(key)) if config.unseal_with(key).is_ok() => StaticKeyStatus::Present,
        (Some(_), Some(_)) => StaticKeyStatus::Wrong,
    };
    cluster.seal.note_static_key(key, status);
    status
}
