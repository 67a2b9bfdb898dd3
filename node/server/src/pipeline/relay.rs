//! Serves clients at a node that is behind, as while it installs a snapshot: it relays their requests to the leader.
//!
//! Unlike a write that is only forwarded, a relayed request is audited at both nodes, since this one may not know the caller yet.
//! A write that was already proposed cannot be relayed. The leader is asked for its outcome instead.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_storage::{Proposal, ProposalOutcome};
use tokio::time::Instant;

use super::Service;
use super::answer::Answer;
use super::call::Call;
use super::question::{Question, ask_leader};
use super::route::{Route, Scope, Special};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::raft::ProposeError;

/// The pause before the leader is asked again for the outcome of a transaction.
const ASK_PAUSE: Duration = Duration::from_millis(100);

impl Service {
    /// Sends a request to the leader because this node is behind, and returns the leader's answer.
    pub(super) async fn relay(
        &self,
        cluster: &Arc<Cluster>,
        route: &'static Route,
        call: &Call,
    ) -> Result<Answer, Failure> {
        debug_assert_eq!(
            route.scope(),
            Scope::Replicated,
            "only decisions on the replicated state are relayed"
        );
        call.relayed.store(true, Ordering::Relaxed);
        // This node's mount table may be too old to tell whether another system is involved.
        self.forward_external_change(cluster, route, call).await
    }

    /// Answers a relayed request at the leader. Rate limits and metrics are left to the node that the client
    /// has asked.
    pub(super) async fn answer_relayed(self: &Arc<Self>, route: &'static Route, mut call: Call) -> Answer {
        let lookup = Ok(route);
        call.trace = self.trace(&lookup).await;
        self.answer_audited(&lookup, &call).await
    }
}

/// Returns whether the leader could answer the request in place of this node.
fn is_possible(route: &Route, call: &Call) -> bool {
    // Middleware and this node's own requests continue with this node's state, and the list of members shows
    // this node's contacts.
    let has_local_middleware = route.middleware.is_some() && !route.is(Special::Offboards);
    let needs_this_node = has_local_middleware || call.client.is_none() || route.is(Special::ListsMembers);
    // A request that has a private response from another server must stay here. The leader could not get that
    // response again, for example for a code that is accepted only once.
    route.scope() == Scope::Replicated && !needs_this_node && !call.results.lock().responses.has_private()
}

/// Returns whether this node is behind and must therefore relay the request.
pub(super) fn is_needed(cluster: &Cluster, route: &Route, call: &Call) -> bool {
    cluster.behind.get() && is_possible(route, call)
}

/// Runs `wait`, which waits for this node's state. Returns `None` if the wait was abandoned because the node
/// is behind, in which case the request must be relayed.
pub(super) async fn unless_needed<T>(
    cluster: &Cluster,
    route: &Route,
    call: &Call,
    wait: impl Future<Output = T> + Unpin,
) -> Option<T> {
    if is_possible(route, call) { cluster.behind.interrupt(wait).await } else { Some(wait.await) }
}

/// Like [`Cluster::propose_stored_until`], but asks the leader for the outcome if this node falls behind. So
/// this node may not have applied the transaction on return.
pub(super) async fn propose(
    cluster: &Cluster,
    route: &Route,
    call: &Call,
    mut txn: Txn,
    deadline: Instant,
) -> Result<Outcome, ProposeError> {
    if !is_possible(route, call) {
        return cluster.propose_stored_until(txn, deadline).await;
    }

    // The proposal gets an ID, so that the leader can look up its outcome.
    let pending = cluster.reader.pending_proposals();
    let mut proposal =
        Proposal { id: pending.assign_id(&mut txn), after_index: cluster.reader.applied_index(), term: None };
    let from_leader = async {
        proposal.term = pending.term(&proposal.id);
        cluster.behind.detected().await;
        Box::pin(ask_outcome(cluster, proposal)).await
    };
    let outcome = tokio::select! {
        biased;
        outcome = cluster.propose_stored_until(txn, deadline) => outcome,
        outcome = from_leader => outcome,
    };

    if outcome != Err(ProposeError::Unknown) || cluster.deadlines.has_passed(deadline) {
        return outcome;
    }

    // The outcome is unknown here because a snapshot has replaced the log entries. The leader may still know
    // it.
    cluster.deadlines.timeout_at(deadline, Box::pin(ask_outcome(cluster, proposal))).await.unwrap_or(outcome)
}

/// Asks the leader for the outcome of a proposal until the outcome is known.
async fn ask_outcome(cluster: &Cluster, proposal: Proposal) -> Result<Outcome, ProposeError> {
    loop {
        match ask_leader(cluster, &Question::Outcome(proposal)).await {
            Some(ProposalOutcome::Applied(outcome)) => return Ok(outcome),
            Some(ProposalOutcome::Discarded) => return Err(ProposeError::NotTaken),
            Some(ProposalOutcome::Unknown) | None => tokio::time::sleep(ASK_PAUSE).await,
        }
    }
}
