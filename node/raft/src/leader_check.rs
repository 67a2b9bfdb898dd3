//! A leader checks itself: it resigns if no quorum answers it, and hands over to a clearly better node ([`super::successor`]).
//!
//! Times are counted in checks, so that a pause of the leader's own process is no evidence of anything.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::sleep;

use super::dependencies::Dependencies;
use super::election::Election;
use super::membership::Membership;
use super::roster::is_quorum;
use super::successor::{Reason, Survey};

const INTERVAL: Duration = Duration::from_millis(100);
/// How long a leader does without a quorum at least, beside the time for calls and syncs.
const QUORUM_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long another node must have been better, beside the time for calls: longer than reports take to agree.
const EVIDENCE: Duration = Duration::from_secs(1);
/// The same for a node that is only in the better zone: that can wait until a link has stopped flapping, or a shutdown is over.
const ZONE_EVIDENCE: Duration = Duration::from_secs(10);
/// A successor is at most so many entries behind.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// Pause after a handover, whether it succeeded or not.
const HANDOVER_PAUSE: Duration = Duration::from_secs(5);

/// The few followers that still hear such a leader would elect no other. This also ends a handover that has failed, since a leader
/// that hands over sends no heartbeats. `promise`: as this node's settings have it.
pub async fn resign_without_quorum(election: Arc<Election>, promise: Duration) {
    let Dependencies { node_id, raft, roster, deadlines, .. } = &election.dependencies;
    let (mut newest, mut unanswered) = (None, Duration::ZERO);
    loop {
        sleep(INTERVAL).await;
        let answered = raft.metrics().borrow_watched().last_quorum_acked;
        let needs_others = raft.is_leader() && !is_quorum(&roster.effective(), |voter| voter == *node_id);
        unanswered = if needs_others && answered == newest { unanswered + INTERVAL } else { Duration::ZERO };
        newest = answered;
        let limit =
            QUORUM_TIMEOUT.max(2 * promise) + roster.health.call_grace() + 2 * deadlines.quorum_sync();
        if unanswered > limit && !planted::is(Bug::LonelyLeaderStays) {
            tracing::warn!("no majority answers this node: it gives up leadership");
            if election.resign().await.is_err() {
                return;
            }
        }
    }
}

/// A handover needs nothing of the leader's disk: the others have its entries, and elect the successor among themselves.
pub async fn hand_over_to_better(dependencies: Dependencies, membership: Membership) {
    let (mut newest, mut lasted) = (None, Duration::ZERO);
    loop {
        sleep(INTERVAL).await;
        let better =
            survey(&dependencies, membership.preferred_leaders()).and_then(|survey| survey.better_leader());
        let reason = better.map(|(_, reason)| reason);
        lasted = if reason == newest { lasted + INTERVAL } else { Duration::ZERO };
        newest = reason;
        let evidence = if reason == Some(Reason::Zone) { ZONE_EVIDENCE } else { EVIDENCE };
        let Some((successor, reason)) =
            better.filter(|_| lasted >= evidence + dependencies.roster.health.call_grace())
        else {
            continue;
        };
        let to = dependencies.roster.node(successor).unwrap_or_default().name;
        match reason {
            Reason::Disk => {
                tracing::warn!(to, "transferring leadership, because this node's disk is slow or hangs")
            }
            Reason::Zone => tracing::info!(to, "transferring leadership to the zone that should lead"),
            Reason::Links => {
                tracing::warn!(to, "transferring leadership, because that node reaches more voters")
            }
        }
        if let Err(error) = membership.transfer_leadership_to(successor).await {
            tracing::warn!(%error, "this node has not seen its successor take over");
        }
        newest = None;
        sleep(HANDOVER_PAUSE).await;
    }
}

/// `None`: this node does not lead.
fn survey(dependencies: &Dependencies, preferred: BTreeSet<u64>) -> Option<Survey> {
    let Dependencies { node_id, raft, roster, reader, .. } = dependencies;
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let needed = metrics.last_log_index?.saturating_sub(LAG_ENTRIES_MAX);
    let caught_up = metrics
        .replication
        .as_ref()?
        .iter()
        .filter(|(_, stored)| stored.is_some_and(|last| last.index() >= needed));
    Some(Survey {
        leader: *node_id,
        leaders_sync: reader.disk_latency().sustained(),
        voters: metrics.membership_config.membership().voter_ids().collect(),
        reached: roster.health.reached(),
        caught_up: caught_up.map(|(voter, _)| *voter).collect(),
        preferred,
    })
}
