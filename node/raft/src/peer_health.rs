//! What this node has measured of the links to the other members, and what they report of themselves (`ping.rs`).
//!
//! Timeouts and the choice of a leader follow from it. Nothing's safety does.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_proto::peer::PingResponse;
use conclave_storage::DiskLatency;
use parking_lot::Mutex;
use tokio::time::Instant;

/// No link counts as longer, so that no timeout grows without a bound.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// A shorter round trip lengthens no timeout.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(15);
/// Round trips that a call may take: two to connect, its own, and those of a proof at the other end.
const ROUND_TRIPS_OF_A_CALL: u32 = 6;
/// A member is reached for so long after an answer, and two round trips.
const REACHED_FOR: Duration = Duration::from_millis(750);
/// Measurements count for so long.
const MEMORY: Duration = Duration::from_secs(3);
/// A disk that takes longer for a sync is not slow but hung, and not waited for.
pub const SYNC_HUNG: Duration = Duration::from_secs(5);

/// The newest measurements.
#[derive(Default)]
pub struct PeerHealth {
    /// By node id.
    peers: Mutex<BTreeMap<u64, Peer>>,
    /// Of all members, this one too, with the time of the report.
    slow_syncs: Mutex<Vec<(Duration, Instant)>>,
}

struct Peer {
    round_trips: [Duration; 3],
    answered: Instant,
    /// `None`: it is of an earlier release, or has only shaken hands so far.
    report: Option<PingResponse>,
}

impl Peer {
    fn new(round_trip: Duration) -> Self {
        Self { round_trips: [round_trip; 3], answered: Instant::now(), report: None }
    }

    /// The median, so that one pause at either end is no long link.
    fn round_trip(&self) -> Duration {
        let mut sorted = self.round_trips;
        sorted.sort_unstable();
        let is_short = sorted[1] < ROUND_TRIP_MIN || planted::is(Bug::LinksUnmeasured);
        if is_short { Duration::ZERO } else { sorted[1].min(ROUND_TRIP_MAX) }
    }

    fn is_recent(&self) -> bool {
        self.answered.elapsed() < MEMORY
    }
}

impl PeerHealth {
    /// Records the answer to a ping.
    pub fn hear(&self, node_id: u64, round_trip: Duration, report: Option<PingResponse>) {
        self.record_sync(report.as_ref().map(sync_of).unwrap_or_default());
        let mut peers = self.peers.lock();
        let peer = peers.entry(node_id).or_insert_with(|| Peer::new(round_trip));
        peer.round_trips.rotate_right(1);
        (peer.round_trips[0], peer.answered, peer.report) = (round_trip, Instant::now(), report);
    }

    /// Records what a sync of any member takes.
    pub fn record_sync(&self, sync: Duration) {
        if (DiskLatency::NOTICEABLE..SYNC_HUNG).contains(&sync) {
            let mut syncs = self.slow_syncs.lock();
            syncs.retain(|(older, at)| *older > sync && at.elapsed() < MEMORY);
            syncs.push((sync, Instant::now()));
        }
    }

    /// Zero if no disk was slow lately. It outlasts the slowness, because a disk that has recovered still has a backlog.
    pub fn slowest_sync(&self) -> Duration {
        let syncs = self.slow_syncs.lock();
        syncs.iter().filter(|(_, at)| at.elapsed() < MEMORY).map(|(sync, _)| *sync).max().unwrap_or_default()
    }

    /// A first estimate, for the calls of a node that has just started: TCP and TLS take one round trip each.
    pub fn hear_handshake(&self, node_id: u64, took: Duration) {
        self.peers.lock().entry(node_id).or_insert_with(|| Peer::new(took / 2));
    }

    /// Zero for a short link, and for one that was never measured.
    pub fn round_trip(&self, node_id: u64) -> Duration {
        self.peers.lock().get(&node_id).map(Peer::round_trip).unwrap_or_default()
    }

    /// Of the links that have worked lately.
    pub fn longest_round_trip(&self) -> Duration {
        self.peers
            .lock()
            .values()
            .filter(|peer| peer.is_recent())
            .map(Peer::round_trip)
            .max()
            .unwrap_or_default()
    }

    /// How much longer a call to a member may take than over a short link.
    pub fn call_grace(&self) -> Duration {
        self.longest_round_trip() * ROUND_TRIPS_OF_A_CALL
    }

    /// The members that have answered lately, with what their syncs take.
    pub fn syncs(&self) -> BTreeMap<u64, Duration> {
        let sync = |peer: &Peer| peer.report.as_ref().map(sync_of).unwrap_or_default();
        self.peers
            .lock()
            .iter()
            .filter(|(_, peer)| peer.is_recent())
            .map(|(id, peer)| (*id, sync(peer)))
            .collect()
    }

    /// The members that answer now, with their reports.
    pub fn reached(&self) -> BTreeMap<u64, Option<PingResponse>> {
        let peers = self.peers.lock();
        let reached =
            peers.iter().filter(|(_, peer)| peer.answered.elapsed() < REACHED_FOR + 2 * peer.round_trip());
        reached.map(|(id, peer)| (*id, peer.report.clone())).collect()
    }
}

pub fn sync_of(report: &PingResponse) -> Duration {
    Duration::from_millis(report.sync_ms.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_sync_counts_for_a_while_after_the_disk_has_recovered() {
        let health = PeerHealth::default();
        let report =
            |sync_ms| health.hear(2, Duration::ZERO, Some(PingResponse { sync_ms, ..Default::default() }));
        report(2_000);
        tokio::time::advance(MEMORY / 2).await;
        for sync_ms in [500, 1, 60_000] {
            report(sync_ms);
        }
        for slowest_ms in [2_000, 500, 0] {
            assert_eq!(health.slowest_sync(), Duration::from_millis(slowest_ms));
            tokio::time::advance(MEMORY / 2).await;
        }
    }
}
