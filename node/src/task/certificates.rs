//! Renews this node's certificate long before it ends, and when clients reach the node by other names; the leader signs.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_proto::peer::RenewCertificateRequest;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::node::Node;

/// Pause between looks at the calendar.
const PAUSE: Duration = Duration::from_secs(60);
/// Pause before a renewal that failed is tried again: clients may not get in until then.
const RETRY: Duration = Duration::from_secs(1);
/// How long the leader may take to sign.
const TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut last_logged = String::new();
    loop {
        let mut pause = PAUSE;
        if is_due(&node) {
            match renew(&node, &cluster).await {
                Ok(()) => tracing::info!("renewed this node's certificate"),
                Err(error) => {
                    let error = error.to_string();
                    if error != last_logged {
                        tracing::warn!(error, "this node's certificate could not be renewed yet");
                        last_logged = error;
                    }
                    pause = RETRY;
                }
            }
        }
        let _is_time = tokio::time::timeout(pause, node.entry.changed.notified()).await;
    }
}

fn is_due(node: &Node) -> bool {
    let identity = node.tls.identity();
    identity.renew_at().is_ok_and(|at| at <= SystemTime::now())
        || identity.covers(&node.certificate_names()).is_ok_and(|covers| !covers)
}

async fn renew(node: &Node, cluster: &Arc<Cluster>) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let leader = cluster.leader().ok_or("there is no leader")?;
    let identity = node.tls.identity();
    let request =
        RenewCertificateRequest { csr_pem: identity.key().csr_pem()?, names: node.certificate_names() };
    let response = if leader == cluster.node_id {
        crate::service::peer::sign(cluster, cluster.node_id, &request)?
    } else {
        cluster.peers.renew_certificate(leader, request, Instant::now() + TIMEOUT).await?
    };
    node.adopt(identity.renewed(response.certificate_pem, response.ca_pem)?)?;
    Ok(())
}
