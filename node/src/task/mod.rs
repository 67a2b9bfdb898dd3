//! Background work: unsealing itself, asking the others for their status, and the leader's tasks.
//!
//! Each task is a loop of its own that survives every failure, logs each failure, and tries again. None holds state
//! that matters: all of it can be lost with the process.

mod activity;
mod alerts;
mod audit;
mod autopilot;
mod background_job;
mod backup;
mod behind;
mod bulk_revocation;
mod certificates;
mod clock;
mod contact;
mod disk;
mod due;
mod due_queue;
mod due_shares;
mod failing;
mod findings;
mod format;
mod formation;
mod initialize;
mod introductions;
mod last_reads;
mod leader;
mod leadership;
mod lost_revocations;
mod mount_defaults;
mod outbox;
mod replica;
mod seals;
mod service_registration;
pub(crate) mod storage;
mod tenure;
mod unseal;

use std::sync::Arc;

use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::Cluster;
use crate::discovery;
use crate::service::Service;

/// Runs all tasks, until `stopping` turns true.
pub async fn run(service: Arc<Service>, stopping: watch::Receiver<bool>) {
    let (node, stop) = (Arc::clone(service.node()), stopping.clone());
    if node.config.is_rehearsal {
        std::thread::spawn(exit_with_input);
    }
    // The service registration makes a last request when the node stops, so it is awaited, not dropped like
    // the other tasks.
    tokio::join!(service_registration::run(&node, stop), run_until_stopped(service, stopping));
}

/// Exits the process when its standard input closes. The node of a rehearsal has real secrets, so it must not
/// outlive a command that was killed.
fn exit_with_input() {
    let _ended = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    std::process::exit(1);
}

/// Runs the tasks that every node needs and, while the node is a member, the tasks of a member.
async fn run_until_stopped(service: Arc<Service>, mut stopping: watch::Receiver<bool>) {
    let mut always = JoinSet::new();
    if service.node().prometheus.is_some() {
        // Only simulated nodes have no metrics, and they do not use the real disk.
        for volume in [disk::Volume::Data, disk::Volume::Audit] {
            always.spawn(disk::run(Arc::clone(service.node()), volume));
        }
    }
    for certificate in service.node().api_certificates() {
        always.spawn(certificate.warn_of_expiry());
    }
    always.spawn(seals::renew_tokens(Arc::clone(service.node())));
    always.spawn(formation::run(Arc::clone(service.node())));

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
        // Abort the tasks wherever they wait, and wait until their resources are released.
        tasks.shutdown().await;
    }
}

fn begin(service: &Arc<Service>, cluster: Arc<Cluster>) -> JoinSet<()> {
    let node = Arc::clone(service.node());
    let mut tasks = JoinSet::new();
    if node.prometheus.is_some() {
        tasks.spawn(storage::guard_files(Arc::clone(&node), Arc::clone(&cluster)));
        tasks.spawn(lost_revocations::run(Arc::clone(service), Arc::clone(&cluster)));
        tasks.spawn(storage::reclaim_space(Arc::clone(&node), Arc::clone(&cluster)));
    }
    tasks.spawn(behind::run(Arc::clone(&cluster)));
    tasks.spawn(clock::run(Arc::clone(&cluster)));
    tasks.spawn(tenure::run(Arc::clone(&cluster)));
    tasks.spawn(activity::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(alerts::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(outbox::run(Arc::clone(&cluster), node.config.ui.then(|| node.config.api_addr.clone())));
    tasks.spawn(findings::run(Arc::clone(service), Arc::clone(&cluster)));
    tasks.spawn(autopilot::run(Arc::clone(&cluster)));
    tasks.spawn(unseal::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(leader::run(Arc::clone(&cluster)));
    tasks.spawn({
        let (node, cluster) = (Arc::clone(&node), Arc::clone(&cluster));
        async move {
            discovery::run(&node.config, &node.tls, &cluster, || node.address().cluster_addr).await;
        }
    });
    tasks.spawn(replica::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(backup::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(seals::run(Arc::clone(service), Arc::clone(&cluster)));
    tasks.spawn(contact::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(introductions::run(Arc::clone(&cluster)));
    tasks.spawn(format::run(Arc::clone(&cluster)));
    tasks.spawn(audit::run(Arc::clone(service), Arc::clone(&cluster)));
    if !node.config.is_rehearsal {
        tasks.spawn(due::run(Arc::clone(service), Arc::clone(&cluster)));
    }
    tasks.spawn(last_reads::run(Arc::clone(&cluster)));
    tasks.spawn(mount_defaults::run(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(initialize::run(Arc::clone(service), Arc::clone(&cluster)));
    tasks.spawn(initialize::keep_mark(Arc::clone(&node), Arc::clone(&cluster)));
    tasks.spawn(failing::run(Arc::clone(&cluster)));
    tasks.spawn(certificates::report_copies(Arc::clone(&cluster)));
    tasks.spawn(certificates::run(Arc::clone(service), cluster));
    tasks
}
