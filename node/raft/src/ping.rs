//! Every member pings every other, on Raft's threads and over the connection of heartbeats and votes.
//!
//! So a follower knows its link to the other followers, and has it open, before it needs it for an election.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, MissedTickBehavior};

use super::dependencies::Dependencies;

const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps [`super::peer_health`] up to date, with at most one ping under way to each member.
pub async fn run(dependencies: Dependencies) {
    let Dependencies { node_id, roster, peers, fence, reader, .. } = &dependencies;
    let ping = |peer: u64| async move {
        let sent = Instant::now();
        if let Ok(report) = peers.ping(peer, sent + TIMEOUT).await {
            roster.health.hear(peer, sent.elapsed(), report);
        }
        peer
    };
    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut asked, mut under_way) = (BTreeSet::new(), FuturesUnordered::new());
    while !fence.is_fenced() {
        tokio::select! {
            _ = ticks.tick() => {
                roster.health.record_sync(reader.disk_latency().peak());
                let members = roster.effective();
                let members = members.membership().nodes().map(|(peer, _)| *peer);
                under_way.extend(members.filter(|peer| peer != node_id && asked.insert(*peer)).map(ping));
            }
            Some(peer) = under_way.next() => drop(asked.remove(&peer)),
        }
    }
}
