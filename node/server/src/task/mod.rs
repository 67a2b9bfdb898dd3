//! Background work. This module starts the tasks, except the few that `command` runs itself, and contains the
//! tasks that belong to no subject. A subject has its tasks in `SUBJECT/task/`.
//!
//! Each task is a loop of its own that survives every error and tries again. Most note their errors in their
//! [`Job`]. None holds state that matters: all of it can be lost with the process.

mod accounts;
pub(crate) mod activity;
mod alerts;
mod audit;
pub(crate) mod background_job;
mod behind;
mod bulk_revocation;
mod clock;
mod contact;
mod deliveries;
mod deploy_hooks;
mod disk;
mod due;
mod due_queue;
mod format;
mod last_reads;
mod leader;
pub(crate) mod leadership;
mod mount_defaults;
pub(crate) mod outbox;
mod project_changes;
mod service_registration;
pub(crate) mod storage;
mod syncs;
mod tenure;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::FutureExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::backup::task::local;
use crate::cluster::Cluster;
use crate::membership::discovery;
use crate::membership::task::{autopilot, certificates, formation, initialize, introductions, replica};
use crate::node::Node;
use crate::pipeline::Service;
use crate::recovery::task::{cold_start, lost_revocations};
use crate::seal::task::{seals, unseal};
use crate::telemetry::jobs::Job;
use crate::{backup, doctor, telemetry};

/// Running tasks. Each is started with a job, so that no task can fail or crash unnoticed.
#[derive(Default)]
struct Tasks(JoinSet<()>);

impl Tasks {
    /// Starts a task. It may ignore its job only if it cannot fail, or if its failures have a finding of their own.
    fn spawn<F>(&mut self, job: Job, task: impl FnOnce(Job) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let running = AssertUnwindSafe(task(job.clone())).catch_unwind();
        self.0.spawn(async move {
            if running.await.is_err() {
                job.crash();
                // The job's record lasts only as long as its task.
                std::future::pending::<()>().await;
            }
        });
    }
}

/// Runs all tasks, until `stopping` turns true.
pub async fn run(service: Arc<Service>, stopping: watch::Receiver<bool>) {
    let node = Arc::clone(service.node());
    if node.config.is_rehearsal {
        std::thread::spawn(exit_with_input);
    }

    // The service registration makes a last request when the node stops, so it is awaited, not dropped like
    // the other tasks.
    tokio::join!(service_registration::run(&node, stopping.clone()), run_until_stopped(service, stopping));
}

/// Exits the process when its standard input closes. The node of a rehearsal has real secrets, so it must not
/// outlive a command that was killed.
fn exit_with_input() {
    let _ended = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
    std::process::exit(1);
}

/// Runs the tasks that every node needs and, while the node is a member, the tasks of a member.
async fn run_until_stopped(service: Arc<Service>, mut stopping: watch::Receiver<bool>) {
    let _always = start_node_tasks(service.node());
    let mut joined = service.node().joined();
    loop {
        tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => return,
            joined = joined.wait_for(|joined| *joined) => if joined.is_err() { return },
        }

        let Some(cluster) = service.node().cluster() else { continue };
        let mut tasks = start_member_tasks(&service, &cluster);
        tokio::select! {
            _ = stopping.wait_for(|stop| *stop) => {}
            // A node that was removed joins anew.
            _ = joined.wait_for(|joined| !*joined) => {}
        }

        // Abort the tasks wherever they wait, and wait until their resources are released.
        tasks.0.shutdown().await;
    }
}

fn start_node_tasks(node: &Arc<Node>) -> Tasks {
    let jobs = &node.jobs;
    let node = || Arc::clone(node);
    let mut tasks = Tasks::default();

    // A node without metrics is simulated, and has no real disk to measure.
    if node().prometheus.is_some() {
        for (name, volume) in
            [("reserving disk space", disk::Volume::Data), ("measuring the audit disk", disk::Volume::Audit)]
        {
            tasks.spawn(jobs.add_own(name), |job| disk::run(job, node(), volume));
        }
    }

    // These tasks ignore their jobs: the findings `certificate`, `seal-token` and `not-serving` report their
    // failures.
    for certificate in node().api_certificates() {
        tasks.spawn(jobs.add_own("watching the API's certificate"), |_| certificate.warn_of_expiry());
    }
    tasks.spawn(jobs.add_own("renewing the seals' tokens"), |_| seals::renew_tokens(node()));
    tasks.spawn(jobs.add_own("looking for the cluster"), |_| formation::run(node()));
    tasks
}

fn start_member_tasks(service: &Arc<Service>, cluster: &Arc<Cluster>) -> Tasks {
    let config = &service.node().config;
    let own = |name| service.node().jobs.add_own(name);
    let leaders = |name| service.node().jobs.add_leaders(name);
    let node = || Arc::clone(service.node());
    let service = || Arc::clone(service);
    let cluster = || Arc::clone(cluster);
    let mut tasks = Tasks::default();

    if node().prometheus.is_some() {
        // This task ignores its job: the finding `files-deleted` reports its failures.
        tasks.spawn(own("guarding the data directory"), |_| storage::guard_files(node(), cluster()));
        tasks.spawn(own("examining the start"), |job| cold_start::run(job, service(), cluster()));
        tasks.spawn(own("making local backups"), |job| local::run(job, service(), cluster()));
        tasks.spawn(leaders("saving what a restore replaced"), |job| {
            local::save_after_restores(job, service(), cluster())
        });
        tasks.spawn(own("freeing disk space"), |job| storage::reclaim_space(job, node(), cluster()));
    }
    tasks.spawn(own("repeating lost revocations"), |job| lost_revocations::run(job, service(), cluster()));

    // These tasks ignore their jobs: the findings `lag`, `node-down`, `node-sealed` and `not-serving` report
    // their failures.
    tasks.spawn(own("measuring the node's lag"), |_| behind::run(cluster()));
    tasks.spawn(own("probing the members"), |_| contact::run(node(), cluster()));
    tasks.spawn(own("introducing the node"), |_| introductions::run(cluster()));
    tasks.spawn(own("unsealing by peers"), |_| unseal::run(node(), cluster()));
    tasks.spawn(own("initializing the cluster"), |_| initialize::run(service(), cluster()));
    tasks.spawn(own("finding moved members"), |_| find_moved_members(node(), cluster()));

    tasks.spawn(own("recording the clocks"), |job| clock::run(job, cluster()));
    tasks.spawn(own("reporting client activity"), |job| activity::run(job, node(), cluster()));
    tasks.spawn(own("saving the node's address"), |job| replica::run(job, node(), cluster()));
    tasks.spawn(own("starting backups"), |job| backup::task::schedule::run(job, node(), cluster()));
    tasks.spawn(own("trying the seals"), |job| seals::run(job, service(), cluster()));
    tasks.spawn(own("adopting the storage format"), |job| format::run(job, cluster()));
    tasks.spawn(own("saving the heads of audit logs"), |job| audit::run(job, service(), cluster()));
    tasks.spawn(own("saving last reads"), |job| last_reads::run(job, cluster()));
    tasks.spawn(own("updating metrics"), |job| telemetry::task::run(job, cluster()));
    tasks.spawn(own("reporting copies of nodes"), |job| certificates::report_copies(job, cluster()));
    tasks.spawn(own("replacing the node's key"), |job| certificates::run(job, service(), cluster()));

    let console = config.ui.then(|| config.api_addr.clone());
    tasks.spawn(leaders("recording the leader's tenure"), |job| tenure::run(job, cluster()));
    tasks.spawn(leaders("raising alerts"), |job| alerts::run(job, node(), cluster()));
    tasks.spawn(leaders("serving the receivers"), |job| outbox::run(job, cluster(), console.clone()));
    tasks.spawn(leaders("announcing findings"), |job| doctor::task::run(job, service(), cluster()));
    tasks.spawn(leaders("reporting moved keys"), |job| certificates::report_moved_disk_keys(job, cluster()));
    tasks.spawn(leaders("autopilot"), |job| autopilot::run(job, cluster()));
    tasks.spawn(leaders("deleting expired records"), |job| leader::run(job, cluster()));
    tasks.spawn(leaders("storing the mounts' defaults"), |job| mount_defaults::run(job, node(), cluster()));
    tasks.spawn(leaders("ending the tokens of deleted accounts"), |job| accounts::run(job, cluster()));
    tasks.spawn(leaders("updating the ConfigMap"), |job| initialize::keep_mark(job, node(), cluster()));
    if !config.is_rehearsal {
        tasks.spawn(leaders("announcing changes"), |job| {
            project_changes::run(job, service(), cluster(), console)
        });
        tasks.spawn(leaders("what falls due"), |job| due::run(job, service(), cluster()));
    }
    tasks
}

async fn find_moved_members(node: Arc<Node>, cluster: Arc<Cluster>) {
    discovery::run(&node.config, &node.tls, &cluster, || node.address().cluster_addr).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::jobs::Jobs;

    #[tokio::test]
    async fn a_task_that_panics_is_a_failing_job() {
        let jobs = Jobs::default();
        let mut tasks = Tasks::default();
        tasks.spawn(jobs.add_own("testing"), |_| async { panic!("a bug") });
        tokio::task::yield_now().await;
        assert!(jobs.statuses(false)[0].failure.as_ref().unwrap().error.contains("crashed"));
    }
}
