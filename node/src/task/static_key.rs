//! Keeps this node's static key at hand, and says when the cluster is sealed by one that this node does not have.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::node::Node;
use crate::seal::{KeyStanding, static_key};

/// Pause between two looks at the key file and the seal.
const PAUSE: Duration = Duration::from_secs(2);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut told = KeyStanding::NotNeeded;
    loop {
        let standing = look(&node, &cluster);
        if standing != told {
            match standing {
                KeyStanding::NotNeeded | KeyStanding::Present => {}
                KeyStanding::Missing => tracing::warn!(
                    "the cluster is unsealed with a static key, which this node does not have: after a \
                     restart it waits for its peers or for key shares. Set --seal-key-file to the key file"
                ),
                KeyStanding::Wrong => tracing::warn!(
                    "the cluster is unsealed with another static key than this node's: after a restart it \
                     waits for its peers or for key shares. Set --seal-key-file to the right key file"
                ),
            }
            told = standing;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn look(node: &Node, cluster: &Cluster) -> KeyStanding {
    // Why the file cannot be read is told where the key is needed: by the task that unseals.
    let key = static_key(&node.config.seal).ok().flatten();
    let config = cluster.seal_config();
    let standing = match (config.filter(|config| config.static_key_id().is_some()), &key) {
        (None, _) => KeyStanding::NotNeeded,
        (Some(_), None) => KeyStanding::Missing,
        (Some(config), Some(key)) if config.unseal_with(key).is_ok() => KeyStanding::Present,
        (Some(_), Some(_)) => KeyStanding::Wrong,
    };
    cluster.seal.note_static_key(key, standing);
    standing
}
