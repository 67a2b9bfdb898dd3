//! Updates the metrics of work that keeps failing in other systems, and of issuers that expire soon.

mod failing;
mod issuers;

use std::sync::Arc;
use std::time::Duration;

use conclave_runtime::blocking::run_blocking;

use crate::cluster::Cluster;
use crate::telemetry::jobs::Job;

/// The pause between updates.
const PAUSE: Duration = Duration::from_secs(10);
/// The pause while the node is sealed or has no leader.
const UNAVAILABLE_PAUSE: Duration = Duration::from_millis(200);

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    loop {
        if cluster.is_cut_off() || cluster.seal.unsealed().is_none() {
            tokio::time::sleep(UNAVAILABLE_PAUSE).await;
            continue;
        }

        let leads = cluster.leader() == Some(cluster.node_id);
        let failing_work = run_blocking(|| failing::observe(&cluster, leads));
        let issuer_deadlines = if leads { run_blocking(|| issuers::observe(&cluster)) } else { Ok(()) };
        job.note(failing_work.and(issuer_deadlines));
        tokio::time::sleep(PAUSE).await;
    }
}
