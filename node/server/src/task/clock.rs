//! Keeps the record of [`crate::cluster::clock`] up to date. It needs no keys.

use std::sync::Arc;
use std::time::Duration;

use super::leadership;
use crate::cluster::Cluster;
use crate::cluster::clock::{ACCEPT_COMMAND, ACCEPTED_AFTER_MS, RecordedJump};
use crate::cluster::pace::Pace;
use crate::failure::Failure;
use crate::telemetry::jobs::Job;

const PAUSE: Duration = Duration::from_millis(250);
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// While the cluster runs, the state's time is never older than this.
const IDLE_MS_MAX: u64 = 10 * 60 * 1_000;

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        job.note(round(&cluster).await);
        tokio::select! {
            biased;
            () = pace.wait() => {}
            // A new leader looks at the clocks at once.
            () = cluster.leader_change(2 * IDLE_PERIOD) => {}
        }
    }
}

/// Caches the record of the clocks' jump. At the leader, also rewrites the record when that is due.
async fn round(cluster: &Cluster) -> Result<(), Failure> {
    let load = || cluster.optimistic_now(|view, _| RecordedJump::load(view));
    let next = |recorded, now_ms| {
        RecordedJump::next(recorded, cluster.clocks_ahead_ms(), now_ms, cluster.reader.applied_index())
    };

    let recorded = load()?;
    *cluster.clock_jump.lock() = recorded;
    if cluster.leader() != Some(cluster.node_id) {
        return Ok(());
    }

    let now_ms = cluster.now_ms();
    let is_overdue = |jump: RecordedJump| jump.is_pending() && now_ms >= jump.since_ms + ACCEPTED_AFTER_MS;
    let has_changed = next(recorded, now_ms) != recorded;
    let is_time_stale = now_ms >= cluster.reader.applied_time_ms() + IDLE_MS_MAX;
    let is_due = has_changed
        || recorded.is_some_and(is_overdue)
        || is_time_stale
        || !RecordedJump::is_kept(&cluster.reader);
    if !is_due || !cluster.is_initialized() {
        return Ok(());
    }

    // Decide again on a confirmed state, because this node may have been replaced as the leader.
    let Some(now_ms) = leadership::confirm(cluster).await else { return Ok(()) };
    let jump = next(load()?, now_ms);
    if jump.is_some_and(is_overdue) {
        return cluster.accept_clocks().await.map(drop);
    }

    if let Some(jump) = jump.filter(RecordedJump::is_pending) {
        tracing::error!(
            ahead_ms = jump.ahead_ms,
            "the clocks have jumped ahead of the cluster's time: set them, or if they are right, run '{ACCEPT_COMMAND}'"
        );
    }
    cluster.propose_stored(RecordedJump::txn(jump)).await.map(drop)
}
