//! The loop of one write at one node: decide, do what the decision waits for, propose, and start over after a conflict.
//!
//! ```text
//! decide -> needs an effect                  -> commit its intent, run it           -> decide again
//!        -> has a transaction                -> propose it                          -> answer; after a conflict, decide again
//!        -> has nothing to commit, or fails  -> final only behind a read barrier    -> answer
//! ```

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use conclave_drivers::external_client;
use conclave_kernel::Message;
use conclave_kernel::effect::Effect;
use conclave_kernel::effect::EffectResult;
use conclave_kernel::external_call::Task;
use conclave_kernel::external_change::CHANGE_MS_MAX;
use conclave_proto::error_code::ErrorCode;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_proto::wire::{HEADER_WARNING, WARNING_LOCK_OUT};
use conclave_system::cubbyhole;
use tokio::sync::OwnedMutexGuard;
use tokio::time::Instant;

use super::{AttemptError, PLANS_MAX, growth, read_barrier};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::fair::{Resource, Turn};
use crate::pipeline::answer::Answer;
use crate::pipeline::call::Call;
use crate::pipeline::decided::Decided;
use crate::pipeline::queueing::queue_caller;
use crate::pipeline::route::{Route, Special};
use crate::pipeline::{Service, known_endpoint, known_mounts, plan, relay};
use crate::raft::ProposeError;
use crate::registry::ENGINES;

/// A decision that takes longer has computed something, such as a new key.
const LONG_DECISION: Duration = Duration::from_secs(1);
/// The minimum time that is left for committing after a slow step.
const TIME_LEFT: Duration = Duration::from_secs(2);

impl Service {
    /// Plans a write on this node's state, and has the current leader commit it. Plans again if the state has
    /// changed meanwhile.
    ///
    /// If `first` is set, it is used as the first decision. It must have been made behind a read barrier.
    pub(super) async fn plan_and_commit(
        &self,
        cluster: &Cluster,
        route: &'static Route,
        call: &Call,
        mut first: Option<Box<Decided>>,
        plans_max: usize,
        deadline: Instant,
    ) -> Result<Answer, AttemptError> {
        let mut write = PendingWrite {
            service: self,
            cluster,
            route,
            call,
            deadline,
            is_confirmed: first.is_some(),
            plans: 0,
            lock: WriteLock::None,
            turn: None,
            locked_out: false,
            has_room: false,
        };

        write.lock_secret().await?;
        while write.may_plan(plans_max) {
            if relay::is_needed(cluster, route, call) {
                return Err(AttemptError::NotLeader);
            }
            if let Some(answer) = write.step(first.take()).await? {
                return Ok(answer);
            }
        }
        Err(AttemptError::Conflicted)
    }
}

/// What a write remembers from one decision to the next.
struct PendingWrite<'a> {
    service: &'a Service,
    cluster: &'a Cluster,
    route: &'static Route,
    call: &'a Call,
    deadline: Instant,
    /// Whether a read barrier has shown that this node's state is current.
    is_confirmed: bool,
    /// The number of plans made so far, which is limited.
    plans: usize,
    lock: WriteLock,
    /// The turn in the queue of proposals that the write has waited for. Its next plan uses it.
    turn: Option<Turn>,
    /// Whether a step of the write has taken away the last administrator.
    locked_out: bool,
    /// Whether disk space has been checked. Only the first transaction is checked, so that a write can finish
    /// what it has begun.
    has_room: bool,
}

/// The lock by which a write avoids conflicts with other writes at this node. A write holds at most one.
enum WriteLock {
    None,
    /// The lock of the secret that is written, taken before the first plan.
    Secret {
        _guard: OwnedMutexGuard<()>,
    },
    /// The lock of the record that caused the last conflict.
    Record {
        key: Bytes,
        _guard: OwnedMutexGuard<()>,
    },
}

impl PendingWrite<'_> {
    /// Returns whether the write may be planned once more. A request that has received a private response
    /// from another server (say, for a code that is accepted once) cannot be repeated at the leader, so it
    /// may plan here as often as the leader would.
    fn may_plan(&self, plans_max: usize) -> bool {
        self.plans < plans_max || (self.plans < PLANS_MAX && self.call.results.lock().responses.has_private())
    }

    /// Makes one decision and acts on it. Returns `None` if another decision is needed.
    async fn step(&mut self, first: Option<Box<Decided>>) -> Result<Option<Answer>, AttemptError> {
        if !self.is_confirmed && self.needs_current_state() {
            self.confirm().await?;
        }

        let began = Instant::now();
        let decided = match first {
            Some(first) => Ok(*first),
            None => plan::decide(self.service.routes, self.cluster, self.route, self.call, None).await,
        };
        if began.elapsed() >= LONG_DECISION {
            self.extend_deadline();
        }

        if decided.as_ref().is_ok_and(|decided| decided.plan.reply.needs_newest_format) {
            self.cluster.require_newest_format().await?;
        }

        // A turn is for a proposal, and must not be held through an effect.
        let may_propose = decided.as_ref().is_ok_and(|decided| !decided.is_blocked());
        if !may_propose {
            self.turn = None;
        }
        let turn = self.turn.take();

        match decided {
            // A stale state could send a secret to a receiver that has been replaced, or send the wrong one.
            Ok(decided) if !self.is_confirmed && decided.sends_secrets() => self.confirm().await?,
            Ok(Decided { blocked_by: Some(effect), plan, .. }) => {
                self.run_effect(plan.txn, &effect, began).await?
            }
            // A transaction that was planned on a stale state conflicts. So it may be proposed without a read
            // barrier, if the answer only acknowledges the change.
            Ok(decided)
                if !decided.plan.txn.is_empty() && (self.is_confirmed || decided.only_changes(self.call)) =>
            {
                return self.propose_in_turn(decided, turn).await;
            }
            Ok(decided) if self.is_confirmed && decided.plan.txn.is_empty() => {
                return Ok(Some(self.answer(decided, self.cluster.reader.applied_index())));
            }
            Err(failure) if self.is_confirmed => return Err(failure.into()),
            // The decision may come from a stale state, so confirm the state and decide again.
            Ok(_) | Err(_) => self.confirm().await?,
        }
        Ok(None)
    }

    /// Returns whether a plan on a stale state would be useless: it depends on all records below a path,
    /// which no precondition covers, or it will send a secret to another system.
    fn needs_current_state(&self) -> bool {
        // The warning about a deleted token role counts its tokens.
        let counts_tokens = self.call.headers.all_warnings && self.route.is(Special::DeletesTokenRole);
        self.route.depends_on_key_range()
            || counts_tokens
            // A node that has just started may still hold a replaced key. If it became the next leader, it
            // would append records encrypted with that key.
            || self.cluster.read_index.age().is_none()
            || known_endpoint(self.cluster, self.call).is_some_and(|endpoint| endpoint.at_leader)
    }

    /// Waits behind a read barrier, so that the next decision is made on a current state.
    async fn confirm(&mut self) -> Result<(), AttemptError> {
        let barrier = pin!(read_barrier(self.cluster, self.deadline));
        relay::unless_needed(self.cluster, self.route, self.call, barrier)
            .await
            .ok_or(AttemptError::NotLeader)??;
        self.is_confirmed = true;
        Ok(())
    }

    /// Leaves time to commit after a step that may have used it up.
    fn extend_deadline(&mut self) {
        self.deadline = self.deadline.max(Instant::now() + TIME_LEFT);
    }

    /// Makes the answer, which also warns if any step of the write has taken away the last administrator.
    fn answer(&self, mut decided: Decided, index: u64) -> Answer {
        if self.locked_out {
            tracing::warn!(request_id = %self.call.request_id, "{WARNING_LOCK_OUT}");
            if !decided.locks_out() {
                decided.plan.reply.warnings.push(WARNING_LOCK_OUT.to_owned());
            }
            decided.plan.reply.headers.push((HEADER_WARNING.to_owned(), WARNING_LOCK_OUT.to_owned()));
        }
        Answer { index: Some(index), ..decided.into_answer(None) }
    }

    /// Proposes at once if the queue has room. Otherwise drops the plan, waits for a turn, and returns `None`
    /// so that the write is planned again: waiting plans would fill the memory and grow stale.
    async fn propose_in_turn(
        &mut self,
        decided: Decided,
        mut turn: Option<Turn>,
    ) -> Result<Option<Answer>, AttemptError> {
        let cluster = self.cluster;
        let bytes = decided.plan.txn.size_bytes();
        let bypass = if turn.is_none() { cluster.queues.bypass(bytes) } else { None };
        if turn.is_none() && bypass.is_none() {
            turn = Some(cluster.queues.enter(Resource::Proposals, &queue_caller(cluster, self.call), bytes));
        }

        match turn {
            Some(turn) if !turn.is_granted() => {
                drop(decided);
                let began = Instant::now();
                self.turn = Some(Box::pin(turn.wait()).await?);
                self.deadline += began.elapsed();
                Ok(None)
            }
            turn => {
                let revision = self.propose(&decided, (bypass, turn)).await?;
                Ok(revision.map(|revision| self.answer(decided, revision)))
            }
        }
    }

    /// Proposes the decision's transaction. `room` is the write's place in the queue of proposals, which is held
    /// meanwhile. Returns the transaction's revision if the request is complete, or `None` if it must be decided again.
    async fn propose(&mut self, decided: &Decided, room: impl Send) -> Result<Option<u64>, AttemptError> {
        debug_assert!(!decided.is_blocked(), "an intent is committed together with running its effect");
        debug_assert!(!decided.plan.txn.is_empty(), "a decision without a transaction is answered at once");
        debug_assert!(
            self.is_confirmed || decided.only_changes(self.call),
            "an answer that reveals the state needs a read barrier"
        );

        self.plans += 1;
        self.check_room(&decided.plan.txn)?;

        // Audit devices have time limits of their own, so this wait is added to the deadline.
        let began = Instant::now();
        self.service.record_before_effect(self.call).await?;
        // Only the first plan of a change waits for a group of writes. A later plan holds a lock that other
        // writes wait for. A read that writes does not wait either: it is counted among the reads that make
        // writes wait.
        if self.plans == 1 && self.call.changes() {
            self.service.write_groups.gather().await;
        }
        self.deadline += began.elapsed();

        let outcome =
            relay::propose(self.cluster, self.route, self.call, decided.plan.txn.clone(), self.deadline)
                .await?;

        self.locked_out |= matches!(outcome, Outcome::Applied { .. }) && decided.locks_out();
        match outcome {
            Outcome::Applied { .. }
                if decided.has_more_steps() && !self.cluster.deadlines.has_passed(self.deadline) =>
            {
                // The next step of the request starts like a new write.
                self.plans = 0;
                self.is_confirmed = false;
            }
            Outcome::Applied { revision } => return Ok(Some(revision)),
            Outcome::Conflict { precondition } => {
                // Free the room in the queue first, because the holder of the lock may be waiting for it.
                drop(room);
                self.lock_record(conflicting_key(&decided.plan.txn, precondition)).await?
            }
        }
        Ok(None)
    }

    /// Refuses the request's first transaction if the disks have no room for it.
    fn check_room(&mut self, txn: &Txn) -> Result<(), Failure> {
        if !self.has_room && !txn.is_empty() {
            growth::admit(self.cluster, self.route, self.call, txn)?;
            self.has_room = true;
        }
        Ok(())
    }

    /// Commits the intent and then runs the effect (I8), unless the intent conflicts.
    async fn run_effect(
        &mut self,
        intent: Txn,
        effect: &Effect,
        decided_at: Instant,
    ) -> Result<(), AttemptError> {
        debug_assert!(
            self.is_confirmed || !effect.sends_secrets(),
            "secrets are sent only from a current state"
        );

        let Self { service, cluster, call, .. } = *self;
        let acts_outside = match effect {
            Effect::Change(_) if cluster.leader() != Some(cluster.node_id) => {
                return Err(AttemptError::LeaderOnly);
            }
            Effect::Request(_) if !call.results.lock().responses.has_room() => {
                return Err(Failure::internal("a request needs more external requests than allowed").into());
            }
            Effect::Change(_) => true,
            Effect::Request(request) => request.is_private(),
            Effect::PasswordHash(_) | Effect::RsaKey { .. } => false,
        };

        // A rehearsal calls no other system.
        if service.node.config.is_rehearsal {
            if acts_outside {
                let message =
                    "it needs another system, which a rehearsal does not call: try it in a real import";
                return Err(Failure::coded(ErrorCode::Rehearsal, message).into());
            }
            if let Effect::Request(request) = effect
                && !matches!(request.task, Task::PodFile(_))
            {
                // Imported settings are still stored, as they are when their provider is down.
                let outcome =
                    Err(Message::coded(ErrorCode::Rehearsal, "a rehearsal calls no other system").into());
                call.results.lock().add(EffectResult::Response(request.clone(), outcome.into()));
                return Ok(());
            }
        }

        // An external request without an intent does not count as a plan: one such request leads to the next,
        // and they have a limit of their own.
        if !matches!(effect, Effect::Request(_)) || !intent.is_empty() {
            self.plans += 1;
        }

        if acts_outside || !intent.is_empty() {
            self.check_room(&intent)?;
            service.record_before_effect(call).await?;
        }

        if self.commit_intent(intent).await? {
            let deadline = self.effect_deadline(effect, decided_at);
            match service
                .effects
                .run(effect, deadline, &cluster.queues, || queue_caller(cluster, call))
                .await?
            {
                result @ EffectResult::Response(..) => {
                    service.limit_by_answer(cluster, call, || call.results.lock().add(result))?
                }
                result => call.results.lock().add(result),
            }
        }

        // A change in another system may take long, so the state no longer counts as current afterwards.
        self.extend_deadline();
        if matches!(effect, Effect::Change(_)) {
            self.is_confirmed = false;
        }
        Ok(())
    }

    /// Returns the time by which an effect must end. Other systems may be slower than this cluster, so some effects
    /// get a time of their own in place of the request's deadline.
    fn effect_deadline(&self, effect: &Effect, decided_at: Instant) -> Instant {
        match effect {
            Effect::Change(_) => {
                // If this node was held up since the decision, the change gets less time, because its intent may
                // fall due soon.
                let change_max = Duration::from_millis(CHANGE_MS_MAX);
                Instant::now().min(decided_at + change_max) + change_max
            }
            Effect::Request(request)
                if request.is_private() || matches!(request.task, Task::Document { .. }) =>
            {
                Instant::now() + external_client::OWN_TIME
            }
            _ => self.deadline,
        }
    }

    /// Commits the intent of an effect. Returns `false` if it conflicts, so that the request must be decided
    /// again.
    async fn commit_intent(&self, intent: Txn) -> Result<bool, AttemptError> {
        if intent.is_empty() {
            return Ok(true);
        }
        match self.cluster.propose_stored_until(intent, self.deadline).await {
            Ok(outcome) => Ok(matches!(outcome, Outcome::Applied { .. })),
            // The request is safe to repeat, because its effect has not run. If the intent was committed after
            // all, it falls due by itself.
            Err(ProposeError::Unknown) => Err(AttemptError::NotLeader),
            Err(error) => Err(error.into()),
        }
    }

    /// Locks the secret that the request writes, if its path names one.
    async fn lock_secret(&mut self) -> Result<(), AttemptError> {
        debug_assert!(matches!(self.lock, WriteLock::None), "no write may wait for a second lock");
        if let Some(record) = record_to_lock(self.cluster, self.route, self.call) {
            self.lock = WriteLock::Secret { _guard: self.acquire(record.as_bytes()).await? };
        }
        Ok(())
    }

    /// Locks the record that caused a conflict. Logins at one mount, or all requests that make tokens, share
    /// a path but usually no record. So they take a lock only after a conflict, and only for that record.
    async fn lock_record(&mut self, key: Bytes) -> Result<(), AttemptError> {
        match &self.lock {
            WriteLock::Secret { .. } => return Ok(()),
            WriteLock::Record { key: held, .. } if *held == key => return Ok(()),
            _ => {}
        }

        // Release the old lock first, or two writes could wait for each other.
        self.lock = WriteLock::None;
        self.lock = WriteLock::Record { _guard: self.acquire(&key).await?, key };
        Ok(())
    }

    /// Waits for the lock of `subject`. A request that times out here has no proposal under way, so it can be
    /// tried again.
    async fn acquire(&self, subject: &[u8]) -> Result<OwnedMutexGuard<()>, AttemptError> {
        let guard =
            self.cluster.deadlines.timeout_at(self.deadline, self.service.write_locks.lock(subject)).await;
        guard.map_err(|_| AttemptError::NotLeader)
    }
}

/// Returns the name of the record to lock before a write is planned. Returns `None` for writes that take a
/// lock only after a conflict.
fn record_to_lock(cluster: &Cluster, route: &Route, call: &Call) -> Option<String> {
    // A token's whole cubbyhole is one record, which the path does not name. That record is locked after a
    // conflict.
    if !route.is_engine() || !call.changes() || cubbyhole::below(&call.path).is_some() {
        return None;
    }
    if known_endpoint(cluster, call).is_some_and(|endpoint| endpoint.shares_no_record) {
        return None;
    }

    let Some(mounts) = known_mounts(cluster) else { return Some(call.path.clone()) };
    let path = mounts.resolve_path(&call.path);
    Some(ENGINES.record_of(&mounts, path.present()))
}

/// Returns the key of the record, or of the count of records, whose precondition has failed.
fn conflicting_key(txn: &Txn, precondition: usize) -> Bytes {
    let required = txn.preconditions.iter().map(|required| &required.key);
    let limited = txn.limits.iter().map(|limit| &limit.count_key);
    required.chain(limited).nth(precondition).cloned().unwrap_or_default()
}
