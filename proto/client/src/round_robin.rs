//! The order in which a request tries the nodes, and when it has failed.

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
    /// For each node, whether this request skips it, because the node is sealed, removed or blocked.
    is_skipped: Vec<bool>,
    /// The node with which each round begins.
    first: usize,
    /// How many nodes this round has visited.
    visited: usize,
    /// The minimum pause before another round; `None`: no failure of this round allows a retry.
    retry_after: Option<Duration>,
}

impl<'c> RoundRobin<'c> {
    pub fn new(
        nodes: usize,
        preferred: &'c Preference,
        timeout: Duration,
        rounds_max: usize,
        repeatable: bool,
    ) -> Self {
        Self {
            preferred,
            repeatable,
            deadline: Instant::now() + timeout,
            history: History::default(),
            waits: Box::new(retry::waits(rounds_max)),
            is_skipped: vec![false; nodes],
            first: preferred.node.load(Ordering::Relaxed),
            visited: 0,
            retry_after: None,
        }
    }

    /// Returns the next node to try, and the time that is left for the request. Waits first if a new round
    /// begins.
    ///
    /// # Errors
    /// If the limits are reached, returns the error that sums up all attempts.
    pub async fn next(&mut self) -> Result<(usize, Duration), Error> {
        let count = self.is_skipped.len();
        loop {
            while self.visited < count {
                let node = (self.first + self.visited) % count;
                self.visited += 1;
                let left = self.deadline.saturating_duration_since(Instant::now());
                if !self.is_skipped[node] && !left.is_zero() {
                    return Ok((node, left));
                }
            }

            // The round is over. Begin another only if a failure allows a retry, and the limits do.
            let Some((after, backoff)) = self.retry_after.take().zip(self.waits.next()) else {
                return Err(std::mem::take(&mut self.history).conclude());
            };
            let wait = after.max(backoff);
            if Instant::now() + wait >= self.deadline {
                return Err(std::mem::take(&mut self.history).conclude());
            }
            tokio::time::sleep(wait).await;
            self.visited = 0;
        }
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
            Verdict::OtherNodes => self.is_skipped[node] = true,
            Verdict::Again { after } => {
                self.retry_after = Some(self.retry_after.map_or(after, |other| other.min(after)));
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
