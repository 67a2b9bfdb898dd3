//! Has each new leader record its tenure ([`crate::cluster::history`]). It needs no keys.

use std::sync::Arc;
use std::time::Duration;

use conclave_runtime::blocking::run_blocking;
use conclave_storage::types::LeaderId;

use super::leadership;
use crate::cluster::pace::Pace;
use crate::cluster::{Cluster, history};
use crate::failure::Failure;
use crate::telemetry::jobs::Job;

const PAUSE: Duration = Duration::from_millis(250);
const IDLE_PERIOD: Duration = Duration::from_secs(4);

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    let mut recorded = None;
    loop {
        let leader = LeaderId { term: cluster.raft().roster().term(), node_id: cluster.node_id };
        if cluster.leader() == Some(cluster.node_id) && recorded != Some(leader) {
            let outcome = record(&cluster, leader).await;
            if job.note(outcome) == Some(true) {
                recorded = Some(leader);
            }
        }

        tokio::select! {
            biased;
            () = pace.wait() => {}
            () = cluster.leader_change(2 * IDLE_PERIOD) => {}
        }
    }
}

/// Proposes the record if the state lacks it. Returns whether the state had it.
async fn record(cluster: &Cluster, leader: LeaderId) -> Result<bool, Failure> {
    let Cluster { reader, log, .. } = cluster;
    if history::is_recorded(reader, leader).map_err(Failure::internal)? {
        return Ok(true);
    }
    if !cluster.is_initialized() {
        return Ok(false);
    }

    let Some(now_ms) = leadership::confirm(cluster).await else { return Ok(false) };
    let planned = run_blocking(|| history::plan_tenure(reader, log, leader, now_ms));
    if let Some(txn) = planned.map_err(Failure::internal)? {
        cluster.propose_stored(txn).await?;
    }
    Ok(false)
}
