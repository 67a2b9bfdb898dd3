//! Commits which secrets were read at this node.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::telemetry::jobs::Job;

/// The pause between commits. A node that dies forgets the reads since its last commit.
const PAUSE: Duration = Duration::from_secs(60);
/// The pause before an urgent commit.
const PAUSE_MIN: Duration = Duration::from_millis(100);

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    loop {
        tokio::time::sleep(PAUSE_MIN).await;
        let _is_urgent = tokio::time::timeout(PAUSE, cluster.last_reads.urgent.notified()).await;
        job.note(cluster.commit_last_reads().await);
    }
}
