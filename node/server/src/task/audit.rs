//! Opens enabled audit devices, even on a node that gets no requests, and saves the heads of this node's
//! audit logs in the replicated state: an attacker with access to the files of one node cannot rewrite them
//! there.

use std::sync::Arc;
use std::time::Duration;

use conclave_system::audit::plan_anchors;
use tokio::time::Instant;

use super::background_job::commit;
use crate::audit::AuditLog;
use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::pipeline::{Service, plan};
use crate::telemetry::jobs::Job;

/// Interval at which heads are saved. Only the hash chain itself protects lines that were written since the
/// last time.
const SAVE_PAUSE: Duration = Duration::from_secs(60);
/// How often the task looks for devices that were enabled, could not be opened or fail, and retries saving
/// heads.
const POLL_PAUSE: Duration = Duration::from_secs(2);

pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    let audit_log = Arc::clone(service.node().audit());
    let mut due = Instant::now();
    loop {
        tick(&cluster, POLL_PAUSE).await;
        if !audit_log.is_lacking() {
            service.adopt_audit_devices().await;
        } else if let Ok(Some(table)) = plan::audit_devices(&cluster, None) {
            audit_log.adopt(table).await;
        }
        audit_log.probe_failing();
        service.record_omitted().await;

        if due <= Instant::now() && save_heads(&job, &audit_log, &cluster).await {
            due = Instant::now() + SAVE_PAUSE;
        }
    }
}

/// Saves the heads of this node's audit logs in the replicated state. Returns `false` if that should be
/// retried at the next poll.
async fn save_heads(job: &Job, audit_log: &AuditLog, cluster: &Cluster) -> bool {
    let Some(unsealed) = cluster.seal.unsealed() else { return false };
    if cluster.fence.is_fenced() || cluster.leader().is_none() {
        return false;
    }

    let standings = audit_log.standings();
    let planned = cluster.plan(&unsealed, |ctx| plan_anchors(ctx, &standings));
    // While all logs are empty, keep retrying, so that their first records are saved without a pause.
    let is_up_to_date =
        matches!(planned, Ok(None)) && standings.iter().any(|standing| standing.head.number > 0);
    commit(cluster, planned, job).await == Ok(true) || is_up_to_date
}
