//! Finds out whether this node is behind its leader ([`crate::cluster::behind`]), and when it has caught up.

use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use tokio::time::timeout;

use crate::cluster::Cluster;
use crate::pipeline::question::{Question, ask_leader};

/// A node is behind if it takes longer than this to apply what the leader has applied.
const LAG_MAX: Duration = Duration::from_millis(500);

pub async fn run(cluster: Arc<Cluster>) {
    // Relaying would hide this bug from clients.
    if planted::is(Bug::ApplyWaitsForDisk) {
        return;
    }

    loop {
        cluster.behind.wait_for_suspicion().await;
        while is_behind(&cluster).await {
            if cluster.behind.set(true) {
                tracing::info!("this node is behind: it relays requests to the leader");
            }
        }

        if cluster.behind.set(false) {
            tracing::info!("this node relays no more requests to the leader");
        }
    }
}

/// Whether this node lags behind the leader by more than `LAG_MAX`. Always false with a leader of an earlier
/// release, which does not know the question and would not audit relayed requests.
async fn is_behind(cluster: &Cluster) -> bool {
    let Some(goal) = ask_leader::<u64>(cluster, &Question::AppliedIndex).await else { return false };
    let mut applied = cluster.reader.applied();
    timeout(LAG_MAX, applied.wait_for(|index| *index >= goal)).await.is_err()
}
