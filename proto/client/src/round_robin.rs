//! The order in which a request tries the nodes, and when it has failed.

use std::num::NonZeroUsize;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_proto::error_code::ErrorCode;
use tokio::time::Instant;

use crate::attempt::Failure;
use crate::error::{Error, NodeFailure};
use crate::preference::Preference;
use crate::retry::{self, Verdict};

/// The attempts of one request: all nodes, then a pause, and all again, until the limits are reached.
pub(crate) struct RoundRobin<'c> {
    preferred: &'c Preference,
    repeatable: bool,
    deadline: Instant,
    history: History,
    waits: Box<dyn Iterator<Item = Duration> + Send>,
    /// How many further rounds are allowed.
    rounds_left: usize,
    /// Whether a failure that ends by itself gets a round beyond these.
    is_patient: bool,
    /// For each node, when it may be asked next. `None` if it is sealed, removed or blocked, or its time is beyond the
    /// deadline.
    ready_at: Vec<Option<Instant>>,
    /// The node with which each round begins.
    first: usize,
    /// How many nodes this round has visited.
    visited: usize,
    /// Whether this round has met a failure that ends by itself.
    is_worth_waiting: bool,
}

impl<'c> RoundRobin<'c> {
    pub fn new(
        nodes: usize,
        preferred: &'c Preference,
        timeout: Duration,
        rounds_max: Option<NonZeroUsize>,
        repeatable: bool,
    ) -> Self {
        Self {
            preferred,
            repeatable,
            deadline: Instant::now() + timeout,
            history: History::default(),
            waits: Box::new(retry::waits(usize::MAX)),
            rounds_left: retry::rounds(rounds_max) - 1,
            is_patient: rounds_max.is_none(),
            ready_at: vec![Some(Instant::now()); nodes],
            first: preferred.node.load(Ordering::Relaxed),
            visited: 0,
            is_worth_waiting: false,
        }
    }

    /// Keeps to the number of rounds, whatever the failures are.
    pub fn impatient(self) -> Self {
        Self { is_patient: false, ..self }
    }

    /// Returns the next node to try, and the time that is left for the request. Waits first if a new round
    /// begins.
    ///
    /// # Errors
    /// If the limits are reached, returns the error that sums up all attempts.
    pub async fn next(&mut self) -> Result<(usize, Duration), Error> {
        let count = self.ready_at.len();
        loop {
            while self.visited < count {
                let node = (self.first + self.visited) % count;
                self.visited += 1;
                let now = Instant::now();
                if self.ready_at[node].is_some_and(|at| at <= now) && now < self.deadline {
                    return Ok((node, self.deadline - now));
                }
            }

            let Some(next_round_at) = self.plan_round() else {
                return Err(std::mem::take(&mut self.history).conclude());
            };
            tokio::time::sleep_until(next_round_at).await;
            self.visited = 0;
        }
    }

    /// Returns when the next round begins, or `None` if no failure allows a retry within the limits.
    fn plan_round(&mut self) -> Option<Instant> {
        let is_free = std::mem::take(&mut self.is_worth_waiting) && self.is_patient;
        if !is_free {
            self.rounds_left = self.rounds_left.checked_sub(1)?;
        }

        let first_ready_at = *self.ready_at.iter().flatten().min()?;
        let begins_at = first_ready_at.max(Instant::now() + self.waits.next()?);
        (begins_at < self.deadline).then_some(begins_at)
    }

    /// Asks `node` no earlier than `after` from now.
    fn postpone(&mut self, node: usize, after: Duration) {
        let at = Instant::now().checked_add(after).filter(|at| *at < self.deadline);
        self.ready_at[node] = self.ready_at[node].zip(at).map(|(earlier, at)| earlier.max(at));
    }

    /// Makes the next request begin with `node`, unless a better node was found meanwhile.
    pub fn record_success(&self, node: usize) {
        self.preferred.replace(self.first, node);
    }

    /// Returns the error of an earlier attempt that may have made the change, if there was one.
    pub fn into_unknown(self) -> Option<Error> {
        self.history.unknown
    }

    /// Records a failed attempt at `node`.
    ///
    /// # Errors
    /// The request's final error, if no other attempt can help.
    pub fn record_failure(&mut self, node: usize, failure: Failure) -> Result<(), Error> {
        // If another system may have acted, a retry is not safe: an idempotency key only prevents a second
        // change in the cluster.
        let may_have_acted = failure.error.code() == Some(ErrorCode::UpstreamUnknown);

        match retry::classify(&failure.ending, self.repeatable && !may_have_acted) {
            Verdict::Final => {
                // A "not found" is a normal answer, so it too shows that this node works.
                if failure.error.is_missing() {
                    self.record_success(node);
                }
                return Err(std::mem::take(&mut self.history).conclude_with(failure.error));
            }
            Verdict::OtherNodes => self.ready_at[node] = None,
            Verdict::Again { after } => self.postpone(node, after),
            Verdict::Patiently { after } => {
                self.postpone(node, after);
                self.is_worth_waiting = true;
            }
            // Each node counts for itself, so asking the others would multiply the limit.
            Verdict::Pause { after } => {
                for node in 0..self.ready_at.len() {
                    self.postpone(node, after);
                }
                self.is_worth_waiting = true;
            }
        }
        self.history.add(failure.error);
        Ok(())
    }
}

/// The failures of one request so far, and the error that results from them.
#[derive(Default)]
struct History {
    unreachable: Vec<NodeFailure>,
    /// The last error that a node or a proxy has responded with.
    refused: Option<Error>,
    /// The last error after which the change may have been made.
    unknown: Option<Error>,
}

impl History {
    fn add(&mut self, error: Error) {
        match error {
            Error::Unreachable { failures } => {
                for failure in failures {
                    self.unreachable.retain(|known| known.address != failure.address);
                    self.unreachable.push(failure);
                }
            }
            // The failure of another system does not count as an unknown outcome. The node has then committed
            // nothing that a retry would miss.
            error if error.may_have_been_done() && error.code() != Some(ErrorCode::Upstream) => {
                self.unknown = Some(error);
            }
            // A node's own reason says more than a proxy's page.
            Error::Intercepted { .. } if self.refused.is_some() => {}
            error => self.refused = Some(error),
        }
    }

    /// Returns the request's error after a failure that allows no retry.
    fn conclude_with(self, error: Error) -> Error {
        match self.unknown {
            Some(unknown) => error.after_unknown(unknown),
            None => error,
        }
    }

    /// Returns the error that sums up all failures. An unknown outcome takes precedence, because a change
    /// that may have been made must not be reported as refused.
    fn conclude(self) -> Error {
        match (self.unknown, self.refused) {
            (Some(unknown), _) => unknown,
            (None, Some(refused)) => refused,
            (None, None) => Error::Unreachable { failures: self.unreachable },
        }
    }
}
