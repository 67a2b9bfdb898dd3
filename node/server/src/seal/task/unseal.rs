//! Unseals this node with the help of an unsealed peer. Its automatic seals are tried meanwhile (`seals.rs`).
//!
//! The peer's side is `seal/routes/peer_unseal.rs`. `peer_unseal = false` switches both sides off.

use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::crypto::RootKey;
use conclave_system::seal;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::node::Node;

/// Pause between rounds over all peers.
const PAUSE: Duration = Duration::from_millis(250);
/// How long one peer may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut sealed = cluster.seal.watch();
    loop {
        if sealed.wait_for(|sealed| *sealed).await.is_err() {
            return;
        }
        if cluster.waits_for_keys() {
            ask_peers(&node, &cluster).await;
        }
        if let Err(error) = cluster.take_over().await {
            tracing::warn!(%error, "the keys of the restored backup are not in use yet");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn ask_peers(node: &Node, cluster: &Cluster) {
    let config = match cluster.view(|view| seal::load_config(view)) {
        Ok(Some((config, _))) => config,
        Ok(None) => return,
        Err(error) => return tracing::error!(%error, "the seal's configuration cannot be read"),
    };
    if !node.config.peer_unseal || !config.peer_unseal {
        return;
    }

    // Ask reachable members first, because each node of a lost site costs the whole timeout.
    let mut members = cluster.members();
    members.sort_by_cached_key(|member| !cluster.contacts.is_reached(member.node_id));
    for member in members {
        if member.node_id == cluster.node_id {
            continue;
        }
        let request = node.comparisons.ticket.request();
        let Ok(response) = cluster.peers.unseal(member.node_id, request, Instant::now() + TIMEOUT).await
        else {
            continue;
        };
        let opened = RootKey::from_bytes(&response.root_key)
            .and_then(|root_key| cluster.view(|view| cluster.seal.open(view, &config, Arc::new(root_key))));
        match opened {
            Ok(()) => return tracing::info!(peer = %member.node.name, "unsealed by a peer"),
            Err(error) => {
                tracing::warn!(peer = %member.node.name, %error, "a peer's key did not unseal this node")
            }
        }
    }
}
