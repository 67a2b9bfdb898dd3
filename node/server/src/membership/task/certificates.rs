//! Keeps this node's key and certificate fresh, and reports copies of members. The leader also maintains the cluster's CA.
//!
//! An unsealed node renews its certificate at each start and daily. That of a sealed node is renewed after about 20
//! days.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::RenewCertificateRequest;
use tokio::time::Instant;

use crate::certificates::{KeyPin, validity_of};
use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::failure::Failure;
use crate::membership::routes::cluster_ca;
use crate::membership::routes::node_key::{self, KeySettings, is_certificate_due};
use crate::node::Node;
use crate::pipeline::Service;
use crate::seal::routes::peer_unseal;
use crate::task::background_job::Failed;
use crate::task::leadership::unsealed_leader;
use crate::telemetry::jobs::{Job, JobError};

/// The pause between checks for due renewals.
const PAUSE: Duration = Duration::from_secs(5);
/// The pause grows to this while even new certificates are due, because the clocks are wrong.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The pause before a failed renewal is retried. It is short, because clients may be locked out until then.
const RETRY: Duration = Duration::from_secs(1);
/// How long the leader may take to sign.
const TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    let node = service.node();
    let ca_job = node.jobs.add_leaders("maintaining the cluster's CA");
    let mut pause = PAUSE;
    let mut sealed = cluster.seal.watch();
    loop {
        pause = match round(&job, &ca_job, &service, &cluster).await {
            Err(Failed) => RETRY,
            Ok(()) if is_certificate_due(node, &cluster) => PAUSE_MAX.min(pause * 2),
            Ok(()) => PAUSE,
        };

        tokio::select! {
            biased;
            _ = sealed.changed() => {}
            () = node.entry.changed.notified() => {}
            () = tokio::time::sleep(pause) => {}
        }
    }
}

async fn round(job: &Job, ca_job: &Job, service: &Arc<Service>, cluster: &Cluster) -> Result<(), Failed> {
    let node = service.node();
    if cluster.fence.is_fenced() {
        return Ok(());
    }

    if !cluster.seal.is_sealed() {
        // Maintain the CA first, so that a cluster that was off for years comes back with both a valid CA and
        // valid certificates.
        if cluster.leader() == Some(cluster.node_id) && !node.tls.lacks_peer_key() {
            ca_job.note(cluster_ca::maintain(service, cluster).await).ok_or(Failed)?;
        }
        return job.note(node_key::refresh(node, cluster).await).ok_or(Failed);
    }

    if node.tls.identity().has_one_key()
        && (is_certificate_due(node, cluster) || has_newer_authority(node, cluster) == Some(true))
    {
        job.note(renew_at_leader(node, cluster).await).ok_or(Failed)?;
        tracing::info!("renewed this node's certificate");
    }
    Ok(())
}

/// Whether the state has a later CA certificate than this node's files. Returns `None` if that cannot be read
/// now.
fn has_newer_authority(node: &Node, cluster: &Cluster) -> Option<bool> {
    let stored = KeySettings::load(cluster).ok()?.authorities.current;
    let end = |pem: &str| validity_of(pem).ok().map(|(_, until)| until);
    Some(end(stored.certificate_pem())? > end(node.tls.identity().ca_pem())?)
}

async fn renew_at_leader(node: &Node, cluster: &Cluster) -> Result<(), JobError> {
    let leader = cluster.leader().ok_or_else(|| JobError::Passing("there is no leader".to_owned()))?;
    let _one_at_a_time = cluster.replacing_key.lock().await;
    node_key::have_pinned(node, cluster).await?;

    let identity = node.tls.identity();
    let csr_pem = identity.key().csr_pem().map_err(JobError::lasting)?;
    let request = RenewCertificateRequest { csr_pem, names: node.certificate_names() };
    let response = if leader == cluster.node_id {
        node_key::sign(cluster, cluster.node_id, &request)?
    } else {
        cluster.peers.renew_certificate(leader, request, Instant::now() + TIMEOUT).await?
    };
    let renewed = identity.renewed(response.certificate_pem, response.ca_pem);
    renewed.and_then(|renewed| node.adopt(renewed)).map_err(JobError::lasting)
}

/// Raises an alert about each process that runs on a copy of a member's data directory.
pub async fn report_copies(job: Job, cluster: Arc<Cluster>) {
    let mut reported = BTreeSet::new();
    loop {
        tick(&cluster, RETRY).await;
        let copies = cluster.raft().roster().incarnations.duplicates();
        reported.retain(|start_id| copies.iter().any(|copy| copy.start_id == *start_id));

        // Copies are reported one at a time, so that a flood of them cannot push all other alerts out at
        // once.
        let Some(copy) = copies.iter().find(|copy| !reported.contains(&copy.start_id)) else {
            job.succeed();
            continue;
        };
        let path = format!("sys/cluster/copy/{}/{}", copy.node_id, copy.start_id);
        let raised = peer_unseal::raise_alert(&cluster, copy.node_id, Some(copy.address), &path).await;
        if job.note(raised).is_some() {
            reported.insert(copy.start_id);
        }
    }
}

/// Raises an alert about each member that has moved with its key from before strict mode, because it may be a copy.
pub async fn report_moved_disk_keys(job: Job, cluster: Arc<Cluster>) {
    let mut reported = BTreeSet::new();
    loop {
        tick(&cluster, PAUSE).await;
        if unsealed_leader(&cluster).is_some() {
            job.note(alert_of_moves(&cluster, &mut reported).await);
        }
    }
}

/// Raises the alerts whose paths are not among the `reported` ones.
async fn alert_of_moves(cluster: &Cluster, reported: &mut BTreeSet<String>) -> Result<(), Failure> {
    let settings = KeySettings::load(cluster)?;
    for member in cluster.members().iter().filter(|member| settings.has_moved_with_disk_key(member)) {
        let generation = KeyPin::parse(&member.node.key_pin).map_or(0, |pin| pin.origin.generation);
        let path = format!("sys/cluster/moved/{}/{generation}", member.node_id);
        if !reported.contains(&path) {
            peer_unseal::raise_alert(cluster, member.node_id, None, &path).await?;
            reported.insert(path);
        }
    }
    Ok(())
}
