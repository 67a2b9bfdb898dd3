//! Renews this node's certificate long before it ends, and when clients reach the node by other names; the leader signs.
//! The leader also renews the certificate of the cluster's authority.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_proto::log::Txn;
use conclave_proto::peer::RenewCertificateRequest;
use tokio::time::Instant;

use super::background_job::commit;
use crate::cluster::Cluster;
use crate::identity::validity_of;
use crate::node::Node;
use crate::service::sys::membership::{load_ca, put_ca};

/// Pause between looks at the calendar.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause grows to this while even new certificates are due, because this node's clock is wrong.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Pause before a renewal that failed is tried again: clients may not get in until then.
const RETRY: Duration = Duration::from_secs(1);
/// How long the leader may take to sign.
const TIMEOUT: Duration = Duration::from_secs(10);

type Error = Box<dyn std::error::Error + Send + Sync>;

pub async fn run(node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut last_logged = String::new();
    let mut pause = PAUSE;
    loop {
        pause = match round(&node, &cluster).await {
            Ok(()) => {
                last_logged.clear();
                if is_due(&node) { PAUSE_MAX.min(pause * 2) } else { PAUSE }
            }
            Err(error) => {
                let error = error.to_string();
                if error != last_logged {
                    tracing::warn!(error, "this node's certificate could not be renewed yet");
                    last_logged = error;
                }
                RETRY
            }
        };
        let _is_time = tokio::time::timeout(pause, node.entry.changed.notified()).await;
    }
}

async fn round(node: &Node, cluster: &Arc<Cluster>) -> Result<(), Error> {
    // First, so that a cluster that was off for years comes back with both.
    if cluster.leader() == Some(cluster.node_id) {
        renew_authority(cluster).await;
    }
    if is_due(node) || has_newer_authority(node, cluster) == Some(true) {
        renew(node, cluster).await?;
        tracing::info!("renewed this node's certificate");
    }
    Ok(())
}

fn is_due(node: &Node) -> bool {
    let (identity, now) = (node.tls.identity(), SystemTime::now());
    identity.renew_at().is_ok_and(|at| at <= now)
        // It was issued while the clocks were ahead.
        || identity.validity().is_ok_and(|(from, _)| now < from)
        || identity.covers(&node.certificate_names()).is_ok_and(|covers| !covers)
}

/// Whether the state has a later certificate of the authority than this node's files. `None`: it cannot be read now.
fn has_newer_authority(node: &Node, cluster: &Cluster) -> Option<bool> {
    let unsealed = cluster.seal.unsealed()?;
    let stored = cluster.plan(&unsealed, |ctx| load_ca(cluster, ctx)).ok()?;
    let end = |pem: &str| validity_of(pem).ok().map(|(_, until)| until);
    Some(end(stored.certificate_pem())? > end(node.tls.identity().ca_pem())?)
}

async fn renew_authority(cluster: &Cluster) {
    let Some(unsealed) = cluster.seal.unsealed() else { return };
    let planned = cluster.plan(&unsealed, |ctx| {
        let corrupt = || conclave_kernel::Error::Corrupt("the cluster's certificate authority".to_owned());
        let now = SystemTime::UNIX_EPOCH + Duration::from_millis(ctx.agreed_ms);
        let present = load_ca(cluster, ctx).map_err(|_| corrupt())?;
        let Some(renewed) = present.renewed(now).map_err(|_| corrupt())? else { return Ok(None) };
        let mut txn = Txn::default();
        put_ca(ctx, &renewed, &mut txn)?;
        Ok(Some(txn))
    });
    if let Ok(true) = commit(cluster, planned, "renewing the cluster's CA").await {
        tracing::info!("renewed the certificate of the cluster's CA: give clients the new tls/ca.pem");
    }
}

async fn renew(node: &Node, cluster: &Arc<Cluster>) -> Result<(), Error> {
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
