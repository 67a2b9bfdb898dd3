//! Gives access to the state machine of [`conclave_consensus`], here called the *machine*. Advances the
//! machine's time, and passes calls to the *driver*, which is the only task that steps the machine.

pub mod lease;
mod sleep_watch;

use std::sync::Arc;
use std::time::Duration;

use conclave_consensus::{Machine, Members, Situation};
use conclave_storage::Raft;
use conclave_storage::types::{LeaderId, RaftError, StoredMembership, VoteRequest, VoteResponse};
use parking_lot::RwLock;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, timeout};
use tonic::Status;

/// The most calls that are queued for the driver. Further callers wait for room.
const CALLS_MAX: usize = 256;

pub struct Leadership {
    /// The machine, and the instant up to which its time has advanced.
    machine: RwLock<(Machine, Instant)>,
    /// How fast this node's monotonic clock runs: 1, except in a simulation.
    clock_rate: f64,
    calls: mpsc::Sender<Call>,
    pub(crate) step_due: Notify,
    promise_released: Notify,
}

type Input = Box<dyn FnOnce(&mut Machine, &Situation) + Send>;

/// A function for the driver to run on the machine between two steps.
pub(crate) struct Call {
    pub input: Input,
    /// Receives the outcome of the actions that follow from `input`.
    pub done: oneshot::Sender<Result<(), Status>>,
}

impl Leadership {
    pub(crate) fn new(machine: Machine, clock_rate: f64) -> (Arc<Self>, mpsc::Receiver<Call>) {
        let (calls, received) = mpsc::channel(CALLS_MAX);
        let machine = RwLock::new((machine, Instant::now()));
        let this =
            Self { machine, clock_rate, calls, step_due: Notify::new(), promise_released: Notify::new() };
        (Arc::new(this), received)
    }

    /// Advances the machine's time and runs `change` on it at once. Use this for work that needs no
    /// `Situation` and must not wait for Raft.
    pub(crate) fn with<T>(&self, change: impl FnOnce(&mut Machine) -> T) -> T {
        let (machine, advanced) = &mut *self.machine.write();
        let now = Instant::now();
        machine.advance((now - *advanced).mul_f64(self.clock_rate));
        *advanced = now;
        change(machine)
    }

    /// Wakes the driver, so that it steps the machine.
    pub(crate) fn request_step(&self) {
        self.step_due.notify_one();
    }

    /// Passes `input` to the driver, which runs it between two steps, and returns its result. This may wait for
    /// the disk, because the driver cannot read Raft's state while Raft saves a vote.
    pub(crate) async fn ask<T: Send + 'static>(
        &self,
        input: impl FnOnce(&mut Machine, &Situation) -> T + Send + 'static,
    ) -> Result<T, Status> {
        self.call(input, oneshot::channel().0).await
    }

    /// Runs `input` as [`Leadership::ask`] does, and also waits for the actions that follow. The actions are
    /// completed even if the caller is cancelled.
    pub(crate) async fn carry_out<T: Send + 'static>(
        &self,
        input: impl FnOnce(&mut Machine, &Situation) -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (done, outcome) = oneshot::channel();
        let answer = self.call(input, done).await?;
        let actions_result = outcome.await.map_err(stopped_status)?;
        actions_result?;
        Ok(answer)
    }

    /// Queues `input` for the driver, and waits for its result. The driver skips the input if the caller has
    /// been cancelled by then.
    async fn call<T: Send + 'static>(
        &self,
        input: impl FnOnce(&mut Machine, &Situation) -> T + Send + 'static,
        done: oneshot::Sender<Result<(), Status>>,
    ) -> Result<T, Status> {
        let (caller, answer) = oneshot::channel();
        let input: Input = Box::new(move |machine, situation| {
            if !caller.is_closed() {
                let _gone = caller.send(input(machine, situation));
            }
        });

        self.calls.send(Call { input, done }).await.map_err(stopped_status)?;
        answer.await.map_err(stopped_status)
    }

    /// Waits until other nodes may learn that Raft has voted for `candidate`, which is when the promise to an
    /// earlier leader has ended.
    pub(crate) async fn hold_vote(&self, candidate: LeaderId) {
        loop {
            let released = self.promise_released.notified();
            let left = self.with(|machine| machine.promise.hold_vote(leader_id(candidate)));
            if left.is_zero() {
                self.request_step();
                return;
            }
            let _ran_out = timeout(self.timer_for(left), released).await;
        }
    }

    /// Ends the promise to a `leader` that hands over, and wakes the votes that are held back.
    pub(crate) fn release_promise(&self, leader: LeaderId) {
        self.with(|machine| machine.promise.release(leader_id(leader)));
        self.promise_released.notify_waiters();
    }

    /// How long to sleep until the machine's time has advanced by `left`.
    pub(crate) fn timer_for(&self, left: Duration) -> Duration {
        left.div_f64(self.clock_rate).max(Duration::from_micros(1))
    }
}

pub(crate) fn leader_id(raft: LeaderId) -> conclave_consensus::LeaderId {
    conclave_consensus::LeaderId { term: raft.term, node_id: raft.node_id }
}

/// Passes a vote request to Raft, marked as part of a handover. Without that mark, openraft would refuse the
/// vote during its own leader lease. Conclave uses the follower's promise instead, which is far shorter.
pub(crate) async fn vote(raft: &Raft, mut request: VoteRequest) -> Result<VoteResponse, RaftError> {
    request.leadership_transfer_from = Some(raft.with_raft_state(|state| *state.vote_ref()).await?);
    raft.vote(request).await
}

fn stopped_status<E>(_closed: E) -> Status {
    Status::unavailable("raft has stopped")
}

/// Converts Raft's membership into the form that the machine reads.
pub(crate) fn members(stored: &StoredMembership) -> Arc<Members> {
    Arc::new(Members {
        voter_sets: stored.membership().get_joint_config().clone(),
        zones: stored.membership().nodes().map(|(node_id, node)| (*node_id, node.zone.clone())).collect(),
    })
}
