//! Marks the data directory as this release's, once every member of the cluster reads the formats that this release may write.
//!
//! Until then, an earlier release can be started on the directory again, so a rolling upgrade can be undone.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::Cluster;
use crate::telemetry::jobs::{Job, JobError};

/// The pause between rounds in which all members are asked. It starts short, because a new node gets no vote
/// before it has their answers.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    let mut pause = PAUSE_MIN;
    while cluster.fence.is_fenced() || !cluster.adopt_newest_format().await {
        job.note(cluster.format_error().map_or(Ok(()), |error| Err(JobError::Lasting(error))));
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(pause * 3 / 2);
    }
}
