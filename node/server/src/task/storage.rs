//! Maintains a member's data directory: restores what was deleted by accident, and frees the space of deleted
//! data.
//!
//! If the `*.log` files are deleted, a running node saves their data again. It cannot repair an emptied `*.sst` file.
//! After a clean stop or a minute without writes, deleting them loses nothing, unless the disk was too full to flush.
//! After a crash the node must heal from the others, unless the files are put back. A copy of a running node's files
//! either has every earlier write, or is refused as damaged.
//!
//! Files are compacted within seconds if a purge frees a tenth of the data, or a hundredth while space is short.

use std::sync::Arc;
use std::time::Duration;

use conclave_storage::error::UpkeepError;
use conclave_storage::reclaim::Reclaimer;
use tokio::task::spawn_blocking;

use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::disk::Supply;
use crate::node::Node;
use crate::telemetry::jobs::{Job, JobError};

const GUARD_PAUSE: Duration = Duration::from_secs(1);
const RECLAIM_PAUSE: Duration = Duration::from_secs(4);

/// Checks the files of the data directory every second, and restores those that were deleted.
pub async fn guard_files(node: Arc<Node>, cluster: Arc<Cluster>) {
    loop {
        let round = {
            let node = Arc::clone(&node);
            let cluster = Arc::clone(&cluster);
            move || {
                cluster.files.round();
                restore_identity(&node, &cluster);
            }
        };
        let _stopping = spawn_blocking(round).await;
        tick(&cluster, GUARD_PAUSE).await;
    }
}

/// Writes the node's identity files again if they were deleted or changed.
pub fn restore_identity(node: &Node, cluster: &Cluster) {
    // An operator may be emptying the directory of a removed node.
    if cluster.fence.is_fenced() {
        return;
    }

    match node.identity.restore() {
        Ok(false) => {}
        Ok(true) => cluster.files.report(Ok(vec![node.config.data_dir.join("tls")])),
        Err(error) => cluster.files.report(Err(UpkeepError::Lost(std::io::Error::other(error)))),
    }
}

/// Frees the disk space of deleted data, as far as the free space allows that work.
pub async fn reclaim_space(job: Job, node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut reclaimer = Reclaimer::default();
    loop {
        tick(&cluster, RECLAIM_PAUSE).await;
        let free = match node.disk.space() {
            Some(space) if space.inodes.is_some_and(Supply::is_full) => 0,
            Some(space) => space.bytes.free,
            None => u64::MAX,
        };
        let is_short = cluster.space.own().is_some_and(|own| own.headroom_bytes < own.margin_bytes);

        // The reclaimer moves to a thread that may block, and comes back with the outcome.
        let reader = cluster.reader.clone();
        let round = move || (reclaimer.round(&reader, free, is_short), reclaimer);
        let (outcome, returned) = match spawn_blocking(round).await {
            Ok(done) => done,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            Err(_stopping) => return,
        };
        reclaimer = returned;

        if job.note(outcome.map_err(JobError::lasting)) == Some(true) {
            // The last snapshot may still link the old files.
            cluster.raft().renew_snapshot().await;
        }
    }
}
