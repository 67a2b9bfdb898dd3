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

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_core::engine::{self, cubbyhole};
use conclave_core::external_call::ExternalCall;
use conclave_core::external_change::{CHANGE_MS_MAX, ExternalChange};
use conclave_core::identity::oidc::{self, OidcRequest};
use conclave_core::policy::{self, api::PolicyRequest};
use conclave_core::seal::ceremony;
use conclave_core::{alert, cors, hold};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use tokio::time::Instant;

use super::answer::Answer;
use super::call::Call;
use super::decided::Decided;
use super::forward::{ATTEMPT_ID_BYTES, Forwarded};
use super::route::{Action, Route, Scope};
use super::{Service, hint, known_mounts, plan, sys};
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
/// A decision that takes longer has computed something.
const LONG_DECISION: Duration = Duration::from_secs(1);
/// Least time for committing a change once its password was hashed.
const TIME_LEFT: Duration = Duration::from_secs(2);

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

    /// Refuses records of a kind that some member does not know: it would misread or lose them.
    async fn expect_all_know(&self, cluster: &Cluster, since: u32) -> Result<(), Failure> {
        if cluster.all_know(&self.node.config.data_dir, since).await {
            return Ok(());
        }
        Err(Failure::invalid(
            "a member of the cluster runs an earlier release, which does not support this, or cannot be \
             reached: upgrade or start all nodes first",
        ))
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

    /// Plans on this node's state, as often as that changes meanwhile, and has the plan committed by the present leader.
    async fn plan_and_commit(
        &self,
        cluster: &Cluster,
        route: &'static Route,
        call: &Call,
        mut first: Option<Box<Decided>>,
        plans_max: usize,
        mut deadline: Instant,
    ) -> Result<Answer, Attempt> {
        let mut secret_turn = None;
        if let Some(record) = record_of(cluster, route, call) {
            secret_turn = Some(in_time(self.write_locks.lock(record.as_bytes()), deadline).await?);
        }
        // Logins of one mount, or all requests that make tokens, share a path and, as a rule, change no record in common:
        // they wait only for requests that change the same record, and only once that has come in between.
        let mut record_turn = None;
        let mut proven = first.is_some();
        let mut plans = 0;
        // Questions that other servers have answered for this request (such as a code that is taken once) are not
        // asked again at another node.
        while plans < plans_max || (plans < PLANS_MAX && call.responses.lock().has_private()) {
            if !proven && needs_proof(cluster, route, call) {
                prove(cluster, deadline).await?;
                proven = true;
            }
            let began = Instant::now();
            let decided = match first.take() {
                Some(first) => Ok(*first),
                None => plan::decide(cluster, route, call, None).await,
            };
            // One that had to compute for long, such as a new key, has as long as others for the rest.
            if began.elapsed() >= LONG_DECISION {
                deadline = deadline.max(Instant::now() + TIME_LEFT);
            }
            match decided {
                // The receiver of a secret, and which secret it gets, must be as the cluster has them now.
                Ok(decided) if !proven && decided.tells_secrets() => {
                    prove(cluster, deadline).await?;
                    proven = true;
                }
                Ok(Decided { blocked_by: Some(first), .. }) => {
                    // External requests have a bound of their own: one leads to the next.
                    plans += usize::from(matches!(first, ExternalCall::PasswordHash(_)));
                    self.make_external_call(cluster, call, first, deadline).await?;
                    // A request that has waited for others' passwords has as long as others for the rest.
                    deadline = deadline.max(Instant::now() + TIME_LEFT);
                }
                Ok(Decided { intended: Some(change), plan, .. }) => {
                    self.change_elsewhere(cluster, call, &change, plan.txn, began, deadline).await?;
                    // What comes of it is committed, if that is still possible.
                    deadline = deadline.max(Instant::now() + TIME_LEFT);
                    (plans, proven) = (plans + 1, false);
                }
                // An answer that tells of the state, and does not only change it, is proven to be of now.
                Ok(decided) if !decided.plan.txn.is_empty() && (proven || decided.only_changes(call)) => {
                    plans += 1;
                    // Checked only now, so that unauthorized clients do not learn which releases run here.
                    if let Some(since) = since_format(cluster, route, call)? {
                        self.expect_all_know(cluster, since).await?;
                    }
                    self.record_before_effect(call).await?;
                    match cluster.propose_places_until(decided.plan.txn.clone(), deadline).await {
                        Ok(Outcome::Applied { .. })
                            if decided.has_more_steps() && Instant::now() < deadline =>
                        {
                            (plans, proven) = (0, false);
                        }
                        Ok(Outcome::Applied { revision }) => {
                            let mut answer = decided.into_answer(&call.request_id, None);
                            answer.index = Some(revision);
                            return Ok(answer);
                        }
                        Ok(Outcome::Conflict { precondition }) if secret_turn.is_none() => {
                            let key = overtaken_key(&decided.plan.txn, precondition);
                            if record_turn.as_ref().is_none_or(|(held, _)| *held != key) {
                                // Two records may share a queue.
                                drop(record_turn.take());
                                let turn = in_time(self.write_locks.lock(&key), deadline).await?;
                                record_turn = Some((key, turn));
                            }
                        }
                        Ok(Outcome::Conflict { .. }) => {}
                        Err(error) => return Err(error.into()),
                    }
                }
                Ok(decided) if proven && decided.plan.txn.is_empty() => {
                    let mut answer = decided.into_answer(&call.request_id, None);
                    answer.index = Some(cluster.reader.applied_index());
                    return Ok(answer);
                }
                Err(failure) if proven => return Err(failure.into()),
                Ok(_) | Err(_) => {
                    prove(cluster, deadline).await?;
                    proven = true;
                }
            }
        }
        Err(Attempt::Conflicted)
    }

    /// Commits the intent, and then has another system changed, unless something has changed meanwhile that the intent was
    /// decided from.
    async fn change_elsewhere(
        &self,
        cluster: &Cluster,
        call: &Call,
        change: &ExternalChange,
        intent: Txn,
        decided_at: Instant,
        deadline: Instant,
    ) -> Result<(), Attempt> {
        if cluster.leader() != Some(cluster.node_id) {
            return Err(Attempt::LeaderOnly);
        }
        self.record_before_effect(call).await?;
        if !intent.is_empty() {
            match cluster.propose_places_until(intent, deadline).await {
                Ok(Outcome::Applied { .. }) => {}
                Ok(Outcome::Conflict { .. }) => return Ok(()),
                // Nobody has got anything: an intent that was committed all the same falls due by itself.
                Err(ProposeError::Unknown) => return Err(Attempt::NotLeader),
                Err(error) => return Err(error.into()),
            }
        }
        // Other systems may be slower than this cluster. But if this node was held up, the intent may fall due soon.
        let change_max = Duration::from_millis(CHANGE_MS_MAX);
        let until = Instant::now().min(decided_at + change_max) + change_max;
        let changed = conclave_drivers::execute(&*self.node.executor, change, until).await;
        call.changed.lock().replace(Arc::new(changed));
        Ok(())
    }

    /// Makes the external request, or hashes the password, that a decision needs first.
    async fn make_external_call(
        &self,
        cluster: &Cluster,
        call: &Call,
        first: ExternalCall,
        deadline: Instant,
    ) -> Result<(), Failure> {
        match first {
            ExternalCall::PasswordHash(work) => {
                let done = self.passwords.run(work).await?;
                call.password.lock().replace(done);
            }
            ExternalCall::Request(external) => {
                if !call.responses.lock().has_room() {
                    return Err(Failure::internal("a request needs more external requests than allowed"));
                }
                if external.is_private() {
                    self.record_before_effect(call).await?;
                }
                let outcome = self.external_client.run(&external, deadline).await;
                let outcome = outcome.map_err(|overloaded| Failure::Overloaded(overloaded.to_string()))?;
                self.limit_by_answer(cluster, call, || call.responses.lock().add(external, outcome))?;
            }
        }
        Ok(())
    }
}

/// Whether a plan is of no use unless it was made on a proven state: if it depends on all that lies below a path, or tells a secret
/// to another system.
fn needs_proof(cluster: &Cluster, route: &Route, call: &Call) -> bool {
    route.decides_by_a_range() || hint(cluster, call, engine::is_at_leader)
}

/// Names the record that a write changes, for which others wait; `None`: they only wait if there was a conflict.
fn record_of(cluster: &Cluster, route: &Route, call: &Call) -> Option<String> {
    // All that a token keeps for itself is one record: that is waited for.
    if route.action != Action::Secret || !call.changes() || cubbyhole::below(&call.path).is_some() {
        return None;
    }
    Some(
        known_mounts(cluster)
            .map_or_else(|| call.path.clone(), |mounts| engine::record_of(&mounts, &call.path)),
    )
}

/// The storage format since which releases know the records that a request would make; `None`: all do.
fn since_format(cluster: &Cluster, route: &Route, call: &Call) -> Result<Option<u32>, Failure> {
    match route.action {
        Action::EnableMount | Action::ImportMount => {
            let named = call.json()?.get("type").and_then(|name| name.as_str()).unwrap_or_default();
            Ok(engine::of_type(named).ok().map(|engine| engine.since_format()))
        }
        Action::Oidc(OidcRequest::Named(..) | OidcRequest::ConfigWrite | OidcRequest::KeyRotate) => {
            Ok(Some(oidc::SINCE_FORMAT))
        }
        Action::Oidc(OidcRequest::ClientImport) => Ok(Some(oidc::SINCE_FORMAT)),
        Action::Auth => Ok(call.json().ok().and_then(conclave_core::auth::since_format)),
        Action::Alert(_) => Ok(Some(alert::SINCE_FORMAT)),
        Action::Hold(_) => Ok(Some(hold::SINCE_FORMAT)),
        Action::Cors(_) => Ok(Some(cors::SINCE_FORMAT)),
        Action::Ceremony(step, _) => Ok(ceremony::since_format(step, call.json()?)),
        Action::Policy(PolicyRequest::Write, form) => Ok(policy::api::since_format(form, call.json()?)),
        Action::Secret => Ok(known_mounts(cluster).and_then(|mounts| {
            let by_body =
                call.json().ok().and_then(|body| engine::since_format_for(&mounts, &call.path, body));
            engine::since_format_of(&mounts, &call.path).max(by_body)
        })),
        _ => Ok(None),
    }
}

/// Waits for a lock. A request that times out here has changed nothing.
async fn in_time<T>(turn: impl Future<Output = T>, deadline: Instant) -> Result<T, Attempt> {
    tokio::time::timeout_at(deadline, turn).await.map_err(|_| Attempt::NotLeader)
}

/// The record, or the count of records, for whose sake a transaction was not applied.
fn overtaken_key(txn: &Txn, precondition: usize) -> Bytes {
    let required = txn.preconditions.iter().map(|required| &required.key);
    let limited = txn.limits.iter().map(|limit| &limit.count_key);
    required.chain(limited).nth(precondition).cloned().unwrap_or_default()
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
