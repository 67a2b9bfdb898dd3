//! Serves reads at whichever node was asked: it waits for the read index, takes one view, and decides on that
//! view.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use tokio::time::Instant;

use super::answer::Answer;
use super::call::{Call, Consistency};
use super::route::{Route, Special};
use super::{Service, plan, relay};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::raft::read_index::{ReadIndex, ReadIndexError};
use crate::telemetry::metrics;

/// How long a client that accepts stale reads waits for a linearizable one, before this node counts as
/// disconnected.
const PATIENCE: Duration = Duration::from_secs(1);
/// The shorter wait that applies once an earlier request has timed out.
const CUT_OFF_PATIENCE: Duration = Duration::from_millis(100);
/// How often a read that may fall back to this node's state checks whether the node is cut off.
const FALLBACK_INTERVAL: Duration = Duration::from_millis(100);
/// How many checks the first such read waits before it falls back. A process that was paused also seems to be
/// cut off, but only for a round trip.
const FALLBACK_LOOKS: u32 = 5;
/// A state that was confirmed this recently shows that the node is connected, whatever its pings say.
const FALLBACK_AGE_MIN: Duration = Duration::from_millis(500);

/// The state that a read is decided on.
struct Basis {
    /// The log index up to which this node has applied the state.
    index: u64,
    /// The cluster's time, if a leader has confirmed the state.
    time_ms: Option<u64>,
    /// The maximum age of the state, if the answer is marked as stale.
    stale_for: Option<Duration>,
}

impl Basis {
    /// Describes a state that a leader has confirmed as current.
    fn confirmed(point: ReadIndex) -> Self {
        Self { index: point.index, time_ms: Some(point.time_ms), stale_for: None }
    }

    /// Describes this node's own state, which is at most `age` old.
    fn stale(cluster: &Cluster, age: Duration) -> Self {
        Self { index: cluster.reader.applied_index(), time_ms: None, stale_for: Some(age) }
    }
}

impl Service {
    /// Answers a read from this node's state, or relays it to the leader while this node is behind.
    pub(crate) async fn read(
        &self,
        cluster: &Arc<Cluster>,
        route: &'static Route,
        call: &Call,
    ) -> Result<Answer, Failure> {
        let basis = relay::unless_needed(cluster, route, call, pin!(self.basis(cluster, route, call))).await;
        let accepts_stale = matches!(call.headers.consistency, Consistency::Stale { .. });
        let Basis { index, time_ms, stale_for } = match basis {
            Some(basis) => basis?,
            None => match Box::pin(self.relay(cluster, route, call)).await {
                Ok(answer) => {
                    return Ok(Answer { stale_for: accepts_stale.then_some(Duration::ZERO), ..answer });
                }
                Err(_) if accepts_stale || self.fallback_age(cluster).is_some() => {
                    Box::pin(self.basis(cluster, route, call)).await?
                }
                Err(failure) => return Err(failure),
            },
        };

        // After a promotion, the password of a static role may be outdated, and the promotion's hold
        // withholds it. Agents ask for it at once, so wait until that hold is committed.
        if stale_for.is_none() && call.path.contains("/static-creds/") {
            Box::pin(crate::recovery::promoted::settle(cluster)).await?;
        }

        let answer = match plan::decide(self.routes, cluster, route, call, time_ms).await {
            // The read turns out to need a commit (its token has limited uses) or an external call.
            Ok(decided) if !decided.plan.txn.is_empty() || decided.is_blocked() => {
                // A decision on a stale state must not be reused as one that was made behind a read barrier.
                let first = stale_for.is_none().then(|| Box::new(decided));
                return Box::pin(self.write(cluster, route, call, first)).await;
            }
            Ok(decided) => decided.into_answer(stale_for),
            Err(failure) if failure.is_fault() => return Err(failure),
            // A "not found" was read from the state too, and is as stale as any other answer.
            Err(failure) => Answer { stale_for, ..Answer::failure(&failure) },
        };
        Ok(Answer { index: Some(index), ..answer })
    }

    /// Waits until this node's state is as fresh as the request demands, and returns the basis of the read.
    async fn basis(&self, cluster: &Cluster, route: &Route, call: &Call) -> Result<Basis, Failure> {
        let config = &self.node.config;
        let stale_max =
            if route.is(Special::ListsMembers) { config.stale_max_of_status() } else { config.stale_max };
        if let Consistency::Stale { bound } = call.headers.consistency {
            return Ok(match self.try_read_index(cluster).await? {
                Some(point) => {
                    let age = cluster.read_index.age().unwrap_or_default().min(bound);
                    Basis { stale_for: Some(age), ..Basis::confirmed(point) }
                }
                None => Basis::stale(cluster, age(cluster, bound.min(stale_max))?),
            });
        }

        if planted::is(Bug::ReadWithoutBarrier) {
            return Ok(Basis { index: cluster.reader.applied_index(), time_ms: None, stale_for: None });
        }

        // Operators need the list of members most when this node is cut off.
        if route.is(Special::ListsMembers) {
            return Ok(match self.try_read_index(cluster).await? {
                Some(point) => Basis::confirmed(point),
                None => Basis::stale(cluster, age(cluster, stale_max)?),
            });
        }

        if call.headers.consistency == Consistency::Unspecified && !config.stale_fallback.is_zero() {
            return Box::pin(self.confirm_or_fall_back(cluster)).await;
        }
        self.read_index(cluster).await.map(Basis::confirmed)
    }

    /// Waits for a read index as any read does, even through an election. Falls back to this node's own state
    /// once the node turns out to be cut off.
    async fn confirm_or_fall_back(&self, cluster: &Cluster) -> Result<Basis, Failure> {
        let cut_off = async {
            let mut looks = 0;
            loop {
                if (looks >= FALLBACK_LOOKS || self.cut_off.load(Ordering::Relaxed))
                    && let Some(age) = self.fallback_age(cluster)
                {
                    self.cut_off.store(true, Ordering::Relaxed);
                    return age;
                }
                tokio::time::sleep(FALLBACK_INTERVAL).await;
                looks += 1;
            }
        };

        tokio::select! {
            biased;
            age = cut_off => Ok(Basis::stale(cluster, age)),
            point = self.read_index(cluster) => point.map(Basis::confirmed),
        }
    }

    /// Returns the age of this node's state if the node is cut off, and may answer reads that name no
    /// consistency from that state.
    pub(crate) fn fallback_age(&self, cluster: &Cluster) -> Option<Duration> {
        let bound = self.node.config.stale_fallback;
        if bound.is_zero() {
            return None;
        }

        let age = age(cluster, bound).ok().filter(|age| *age >= FALLBACK_AGE_MIN)?;
        let is_cut_off = cluster.is_cut_off() || cluster.deadlines.is_isolated();
        (is_cut_off && !cluster.fence.is_fenced()).then_some(age)
    }

    /// Gets the read index for a caller that accepts stale reads. Returns `None` if this node is
    /// disconnected, and only then may it serve its own state. Stale reads are checked against stale
    /// policies, so at a connected node a client could use them to keep a permission that was revoked.
    pub(crate) async fn try_read_index(&self, cluster: &Cluster) -> Result<Option<ReadIndex>, Failure> {
        // Over a slow link, no confirmation may arrive within the shorter wait. So a confirmation that has
        // arrived since the last timeout also ends the cut-off.
        let is_cut_off = self.cut_off.load(Ordering::Relaxed)
            && cluster.read_index.age().is_none_or(|age| age >= PATIENCE);
        let patience = if is_cut_off { CUT_OFF_PATIENCE } else { PATIENCE };
        let deadline = Instant::now() + patience;

        // Long links and slow disks extend the deadline, also for some seconds after a cut.
        let isolated = async {
            tokio::time::sleep_until(deadline).await;
            while !cluster.deadlines.is_isolated() {
                tokio::time::sleep(FALLBACK_INTERVAL).await;
            }
        };
        let proven = tokio::select! {
            biased;
            proven = cluster.read_index.catch_up(deadline) => proven,
            () = isolated => Err(ReadIndexError::Timeout),
        };

        let point = match proven {
            Ok(point) => Some(point),
            Err(ReadIndexError::Fenced) => return Err(Failure::Fenced),
            Err(ReadIndexError::NoLeader | ReadIndexError::Timeout) => None,
        };
        self.cut_off.store(point.is_none(), Ordering::Relaxed);
        Ok(point)
    }

    /// Waits until this node can give a linearizable answer, and returns the read index. Waits for a leader
    /// if there is none, for at most `request_wait`.
    pub async fn read_index(&self, cluster: &Cluster) -> Result<ReadIndex, Failure> {
        let waited = self.node.config.request_wait;
        let began = Instant::now();
        let point = cluster.read_index.catch_up(began + waited).await;
        metrics::barrier(began.elapsed());

        if point.is_ok() && self.cut_off.load(Ordering::Relaxed) {
            self.cut_off.store(false, Ordering::Relaxed);
        }

        point.map_err(|error| match error {
            ReadIndexError::NoLeader => Failure::NoLeader { waited },
            ReadIndexError::Timeout => Failure::NoQuorum { waited },
            ReadIndexError::Fenced => Failure::Fenced,
        })
    }
}

/// Returns the maximum age of this node's state, or fails if that is unknown or exceeds `bound`.
pub(crate) fn age(cluster: &Cluster, bound: Duration) -> Result<Duration, Failure> {
    let age = cluster.read_index.age();
    age.filter(|age| *age <= bound || planted::is(Bug::StaleBoundIgnored))
        .ok_or(Failure::TooStale { age, bound })
}
