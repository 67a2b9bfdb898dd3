//! Writes: planned at the node that was asked, committed by the leader through Raft, answered when this node has applied
//! them.
//!
//! A plan is made without asking the other nodes first: its transaction names the revisions it was made from, so a stale
//! plan cannot be applied. A decision that commits nothing (an error, a repeat) has no such proof and is made again behind
//! a read barrier; one by all that lies below a path is made there in the first place. A request that arrives while there
//! is no leader waits for one.
//!
//! Two kinds go to the leader whole, once, and are decided there: acts on the cluster itself, and changes whose plans keep
//! being overtaken by those of other nodes.

mod commit;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::external_change::CHANGE_MS_MAX;
use conclave_proto::txn::Outcome;
use tokio::time::Instant;

use super::answer::Answer;
use super::call::Call;
use super::decided::Decided;
use super::forward::{ATTEMPT_ID_BYTES, Forwarded};
use super::route::{Route, Scope};
use super::{Service, plan, sys};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::raft::proposer::ProposeError;
use crate::raft::read_index::ReadIndexError;

/// How often a plan is made anew when another change came in between: at the leader, where it has the shortest way.
const PLANS_MAX: usize = 32;
/// At another node, before the leader is left to decide.
const PLANS_ELSEWHERE_MAX: usize = 3;
/// Pause before the leader is asked again that said it is none, or that could not be reached.
const RETRY_PAUSE: Duration = Duration::from_millis(15);
/// A request with less time left is not tried again: if the time is up while it is on its way, its fate is unknown.
const TRY_TIME: Duration = Duration::from_millis(100);

/// Why the leader's own attempt has no answer.
pub enum Attempt {
    /// The request was refused.
    Failed(Failure),
    /// Nothing was done: this node does not lead, or leads but is sealed. Safe to try elsewhere.
    NotLeader,
    /// It may have been done.
    Unknown,
    /// Nothing was done: each time another change came in between.
    Conflicted,
    /// Nothing was done: only the leader makes changes in other systems.
    LeaderOnly,
}

impl From<Failure> for Attempt {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<conclave_core::Error> for Attempt {
    fn from(error: conclave_core::Error) -> Self {
        Self::Failed(error.into())
    }
}

impl Service {
    /// `first`: the decision on a proven state, if a read has turned out to change something.
    pub(super) async fn write(
        &self,
        cluster: &Arc<Cluster>,
        route: &'static Route,
        call: &Call,
        mut first: Option<Box<Decided>>,
    ) -> Result<Answer, Failure> {
        let waited = self.node.config.request_wait;
        let deadline = Instant::now() + waited;
        if route.scope != Scope::Replicated {
            return self.decide_at_leader(cluster, route, call, deadline, Duration::ZERO).await;
        }
        if !cluster.knows_time() {
            // It has just started, and a transaction planned by its own clock would outlast the correction of that clock.
            self.read_index(cluster).await?;
        }
        loop {
            let leads = cluster.leader() == Some(cluster.node_id);
            let plans_max = if leads { PLANS_MAX } else { PLANS_ELSEWHERE_MAX };
            match self.plan_and_commit(cluster, route, call, first.take(), plans_max, deadline).await {
                Ok(answer) => return Ok(answer),
                Err(Attempt::Failed(failure)) => return Err(failure),
                Err(Attempt::Unknown) => return Err(Failure::Unknown),
                Err(Attempt::Conflicted) if call.responses.lock().has_private() => return Err(overtaken()),
                Err(Attempt::Conflicted) => {
                    return self.decide_at_leader(cluster, route, call, deadline, Duration::ZERO).await;
                }
                Err(Attempt::LeaderOnly) => {
                    return self.change_elsewhere_at_leader(cluster, route, call).await;
                }
                Err(Attempt::NotLeader) => {}
            }
            if cluster.fence.is_fenced() {
                return Err(Failure::Fenced);
            }
            if Instant::now() + TRY_TIME >= deadline {
                return Err(cluster.out_of_time(waited).await);
            }
            cluster.leader_change(RETRY_PAUSE).await;
        }
    }

    /// Has the leader make a change in another system, which may be slower than this cluster.
    pub(super) async fn change_elsewhere_at_leader(
        &self,
        cluster: &Arc<Cluster>,
        route: &'static Route,
        call: &Call,
    ) -> Result<Answer, Failure> {
        let deadline = Instant::now() + self.node.config.request_wait;
        self.decide_at_leader(cluster, route, call, deadline, Duration::from_millis(CHANGE_MS_MAX)).await
    }

    /// Takes a request to the leader, wherever that is now, and brings back its answer: so much later than the deadline, if the
    /// leader must ask other systems.
    async fn decide_at_leader(
        &self,
        cluster: &Arc<Cluster>,
        route: &'static Route,
        call: &Call,
        deadline: Instant,
        extra: Duration,
    ) -> Result<Answer, Failure> {
        let waited = self.node.config.request_wait;
        let attempt = Bytes::copy_from_slice(&rand::random::<[u8; ATTEMPT_ID_BYTES]>());
        let mut fate_unknown = false;
        self.record_before_effect(call).await?;
        loop {
            if cluster.fence.is_fenced() {
                return Err(honest(Failure::Fenced, fate_unknown));
            }
            let outcome = match cluster.leader() {
                Some(leader) if leader == cluster.node_id => {
                    match self.attempt(cluster, route, call, deadline).await {
                        Ok(answer) => return Ok(answer),
                        Err(Attempt::Failed(failure)) => return Err(honest(failure, fate_unknown)),
                        Err(Attempt::NotLeader | Attempt::LeaderOnly) => Forwarded::NotTaken,
                        Err(Attempt::Conflicted) => return Err(honest(overtaken(), fate_unknown)),
                        // Without a name that the new leader would know it by, repeating could do it twice.
                        Err(Attempt::Unknown) if call.headers.idempotency_key.is_none() => {
                            return Err(Failure::Unknown);
                        }
                        Err(Attempt::Unknown) => Forwarded::Unknown,
                    }
                }
                Some(leader) => self.forward(cluster, leader, call, &attempt, deadline + extra).await,
                None => Forwarded::NotTaken,
            };
            match outcome {
                // An overloaded node does not know the outcome of the first attempt either.
                Forwarded::Answered(answer) if fate_unknown && answer.status >= 500 => {
                    return Err(Failure::Unknown);
                }
                Forwarded::Answered(answer) => return Ok(*answer),
                Forwarded::NotTaken => {}
                // The attempt has a name, so the next leader can tell whether it was made; acts on the cluster itself
                // are the same when they are repeated.
                Forwarded::Unknown => {
                    // Should this node lead next, it must know the repeat by the same name.
                    let _already_named = call.attempt.set(attempt.clone());
                    fate_unknown = true;
                }
            }
            if Instant::now() + TRY_TIME >= deadline {
                return Err(if fate_unknown { Failure::Unknown } else { cluster.out_of_time(waited).await });
            }
            cluster.leader_change(RETRY_PAUSE).await;
        }
    }

    /// Decides and commits at this node, if it leads.
    pub async fn attempt(
        &self,
        cluster: &Arc<Cluster>,
        route: &'static Route,
        call: &Call,
        deadline: Instant,
    ) -> Result<Answer, Attempt> {
        if cluster.seal.is_sealed() {
            return Err(Attempt::NotLeader);
        }
        if route.scope == Scope::Leader {
            return sys::act(self, cluster, route, call).await;
        }
        self.plan_and_commit(cluster, route, call, None, PLANS_MAX, deadline).await
    }

    /// Checks the caller's token and policies for acts outside the state, and counts the use of a token that can be used
    /// only so often.
    pub(super) async fn admit(
        &self,
        cluster: &Cluster,
        call: &Call,
        deadline: Instant,
    ) -> Result<(), Failure> {
        for _ in 0..PLANS_MAX {
            let (used, verdict) = plan::authorize(cluster, call)?;
            let Some(used) = used else { return verdict };
            self.record_before_effect(call).await?;
            match cluster.propose_places_until(used, deadline).await {
                Ok(Outcome::Applied { .. }) => return verdict,
                Ok(Outcome::Conflict { .. }) => {}
                Err(error) => {
                    return Err(match Attempt::from(error) {
                        Attempt::Failed(failure) => failure,
                        Attempt::Unknown => Failure::Unknown,
                        _ => cluster.out_of_time(self.node.config.request_wait).await,
                    });
                }
            }
        }
        Err(overtaken())
    }
}

/// Makes sure that this node's state is as new as the cluster's.
pub(super) async fn prove(cluster: &Cluster, deadline: Instant) -> Result<(), Attempt> {
    match cluster.read_index.catch_up(deadline).await {
        Ok(_) => Ok(()),
        Err(ReadIndexError::Fenced) => Err(Failure::Fenced.into()),
        Err(ReadIndexError::NoLeader | ReadIndexError::Timeout) => Err(Attempt::NotLeader),
    }
}

impl From<ProposeError> for Attempt {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::NotTaken => Self::NotLeader,
            ProposeError::Unknown => Self::Unknown,
            ProposeError::Overloaded => {
                let message = "too many writes are waiting: try again in a moment";
                Failure::Overloaded(message.to_owned()).into()
            }
            ProposeError::TooLarge => Failure::TooLarge(error.to_string()).into(),
        }
    }
}

pub(super) fn overtaken() -> Failure {
    Failure::Overloaded("concurrent changes kept conflicting with this one: try again in a moment".to_owned())
}

/// The failure to report once an earlier try may have been made: only a decision on the proven state is certain.
fn honest(failure: Failure, fate_unknown: bool) -> Failure {
    let is_decision = failure.is_denial() || matches!(failure, Failure::Rule(_) | Failure::NoRoute { .. });
    if fate_unknown && !is_decision { Failure::Unknown } else { failure }
}
