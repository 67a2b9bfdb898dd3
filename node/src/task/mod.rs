//! Background work: unsealing itself, asking the others for their status, and the leader's tasks.
//!
//! Each task is a loop of its own that survives every failure, logs each failure, and tries again. None holds state
//! that matters: all of it can be lost with the process.

mod activity;
mod alerts;
mod audit;
mod background_job;
mod backup;
mod bulk_revocation;
mod certificates;
mod contact;
mod disk;
mod due;
mod due_queue;
mod failing;
mod format;
mod last_reads;
mod leader;
mod replica;
mod static_key;
mod unseal;

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::discovery;
use crate::service::Service;

/// Runs all tasks whenever the node is a member, until `stopping` turns true.
pub async fn run(service: Arc<Service>, mut stopping: watch::Receiver<bool>) {
    let mut always = JoinSet::new();
    if service.node().prometheus.is_some() {
        // A simulated node has another disk.
        for volume in [disk::Volume::Data, disk::Volume::Audit] {
            always.spawn(disk::run(Arc::clone(service.node()), volume));
        }
    }
    if let Some(certificate) = service.node().api_certificate() {
        always.spawn(certificate.warn_of_expiry());
    }
    let mut joined = service.node().joined();
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => return,
            joined = joined.wait_for(|joined| *joined) => if joined.is_err() { return },
        }
        let Some(cluster) = service.node().cluster() else { continue };
        let mut tasks = begin(&service, cluster);
        tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => {}
            // A node that was removed joins anew.
            _ = joined.wait_for(|joined| !*joined) => {}
        }
        // Wherever they wait. Their resources are free then.
        tasks.shutdown().await;
    }
}

fn begin(service: &Arc<Service>, cluster: Arc<Cluster>) -> JoinSet<()> {
    let node = Arc::clone(service.node());
    let mut tasks = JoinSet::new();
    tasks.spawn(activity::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(alerts::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(unseal::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(leader::run(Arc::clone(&cluster)));
    tasks.spawn({
        let (node, cluster) = (Arc::clone(&node), Arc::clone(&cluster));
        async move {
            discovery::run(&node.config, &node.tls, &cluster).await;
        }
    });
    tasks.spawn(replica::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(backup::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(static_key::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(contact::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(format::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(audit::run(Arc::clone(service), Arc::clone(&cluster)));
    tasks.spawn(due::run(Arc::clone(&cluster), Arc::clone(&node.executor)));
    tasks.spawn(last_reads::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(failing::run(Arc::clone(&cluster)));
    tasks.spawn(certificates::run(node, cluster));
    tasks
}
