//! Reads from Raft's metrics who leads, and what the members have answered.

use std::time::Duration;

use conclave_proto::peer::RecallResponse;
use conclave_storage::types::{LeaderId, RaftMetrics, TypeConfig};
use openraft::async_runtime::WatchReceiver as _;
use openraft::async_runtime::instant::Instant as _;
use openraft::type_config::alias::WatchReceiverOf;

use crate::roster::is_quorum;
use crate::roster::peer_book::Heard;

/// Watches Raft's full metrics, including the progress of replication.
pub(crate) type MetricsWatch = WatchReceiverOf<TypeConfig, RaftMetrics>;

/// Returns how long ago this leader sent the newest message that a quorum has answered, or `None` if no
/// quorum has answered yet. The age is zero for a sole voter.
pub(crate) fn quorum_age(raft: &RaftMetrics) -> Option<Duration> {
    if is_quorum(&raft.membership_config, |voter| voter == raft.id) {
        return Some(Duration::ZERO);
    }
    raft.last_quorum_acked.map(|sent| sent.elapsed())
}

/// Returns the leader that this node believes in. The vote in the metrics is not used, because it shows what
/// is on disk and so lags behind.
pub(crate) fn believed_leader(raft: &RaftMetrics) -> Option<LeaderId> {
    raft.current_leader.map(|node_id| LeaderId { term: raft.current_term, node_id })
}

/// Returns this node's record of `peer`: what was `heard`, and, if this node leads, what `peer` has
/// acknowledged to it.
pub(crate) fn with_acknowledged(heard: Heard, metrics: &MetricsWatch, peer: u64) -> RecallResponse {
    let metrics = metrics.borrow_watched();
    if metrics.current_leader != Some(metrics.id) {
        return heard.into();
    }

    let acknowledged = metrics.replication.as_ref().and_then(|all| all.get(&peer)).copied().flatten();
    RecallResponse {
        leader_term: metrics.current_term,
        acknowledged_index: acknowledged.map_or(0, |id| id.index()),
        ..heard.into()
    }
}
