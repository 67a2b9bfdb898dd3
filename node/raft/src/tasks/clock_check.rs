//! Compares the members' wall clocks, and warns when this node's, or the cluster's time, is off.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::StatusResponse;
use futures::future::join_all;
use tokio::time::Instant;

use crate::roster::Roster;
use crate::timing::clock::{ClusterClock, Offsets, SLACK_MS};
use crate::transport::peers::Peers;

/// Pause between two comparisons of the members' clocks.
const PAUSE: Duration = Duration::from_secs(5);
/// The shorter pause while the clocks do not agree, or this node has no time from a leader yet.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// How long a member may take to answer. The later an answer arrives, the less it says about the member's
/// clock.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Compares the clocks of all voters from time to time.
pub async fn run(node_id: u64, roster: Arc<Roster>, peers: Peers, clock: Arc<ClusterClock>) {
    let mut log = DriftLog::default();
    loop {
        let voters: Vec<u64> = roster.committed().membership().voter_ids().collect();
        let others = voters.iter().filter(|voter| **voter != node_id);
        join_all(others.map(|voter| async {
            let status = peers.status(*voter, Instant::now() + TIMEOUT).await;
            if let Ok(StatusResponse { wall_clock_ms, .. }) = status {
                clock.hear(*voter, wall_clock_ms);
            }
        }))
        .await;

        let was_led = clock.led_ms().is_some();
        let offsets = clock.compare(node_id, &voters);
        if let Some(offsets) = offsets {
            log.update(offsets);
        }
        tokio::time::sleep(if offsets.is_some() && was_led { PAUSE } else { FIRST_PAUSE }).await;
    }
}

/// Remembers which warnings are in effect, so that only changes are logged.
#[derive(Default)]
struct DriftLog {
    wall: bool,
    cluster: bool,
}

impl DriftLog {
    fn update(&mut self, offsets: Offsets) {
        let Offsets { wall_ms, cluster_ms } = offsets;
        metrics::gauge!("conclave_cluster_time_ahead_seconds").set(cluster_ms as f64 / 1_000.0);

        if std::mem::replace(&mut self.wall, is_off(wall_ms)) != self.wall {
            match self.wall {
                true => tracing::warn!(
                    ahead_ms = wall_ms,
                    "this node's clock differs from those of most members: set it, and synchronize it with a \
                     time server"
                ),
                false => tracing::info!("this node's clock agrees with those of most members again"),
            }
        }

        if std::mem::replace(&mut self.cluster, is_off(cluster_ms)) != self.cluster {
            match self.cluster {
                true if cluster_ms > 0 => tracing::warn!(
                    ahead_ms = cluster_ms,
                    "the cluster's time is ahead of most members' clocks: it runs slower until it is right"
                ),
                true => tracing::warn!(
                    ahead_ms = cluster_ms,
                    "the cluster's time is behind most members' clocks: it follows them within minutes, or 'conclave doctor' says why not"
                ),
                false => tracing::info!("the cluster's time is right again"),
            }
        }
    }
}

fn is_off(ahead_ms: i64) -> bool {
    ahead_ms.unsigned_abs() > SLACK_MS
}
