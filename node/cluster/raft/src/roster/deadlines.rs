//! Extends deadlines by a *grace period* while a majority works, but slowly. The deadlines themselves assume
//! quick disks and short links.
//!
//! The grace period is looked up only when a deadline has passed, so a request also gets it if the cluster
//! became slow after the request began.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::plant;
use conclave_proto::peer::PingResponse;
use conclave_storage::DiskLatency;
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

use crate::roster::{Roster, is_quorum, quorum_time};
use crate::timing::peer_health::{SYNC_HUNG, reported_sync};

/// A former leader counts as stuck on its disk if its syncs take this long.
const STUCK: Duration = Duration::from_secs(1);
/// The number of consecutive syncs that an election and a write take together.
const SYNCS: u32 = 10;
/// The number of consecutive calls between nodes that an election and a write take together.
const CALLS: u32 = 3;
/// How often a grace period is looked up again while it runs.
const RECHECK: Duration = Duration::from_millis(250);

/// Bounds waits for the cluster. Cheap to clone.
#[derive(Clone)]
pub struct Deadlines {
    pub(crate) node_id: u64,
    pub(crate) roster: Arc<Roster>,
    pub(crate) disk: Arc<DiskLatency>,
    /// Whether the operator has set how long requests wait. If so, there is no grace period.
    pub(crate) is_fixed: bool,
}

impl Deadlines {
    /// Waits as [`timeout_at`] does, but extends the deadline by the grace period.
    pub fn timeout_at<F: Future>(
        &self,
        deadline: Instant,
        wait: F,
    ) -> impl Future<Output = Result<F::Output, Elapsed>> {
        timeout_with_grace(deadline, || self.grace(), wait)
    }

    /// Whether the deadline and its grace period are over.
    pub fn has_passed(&self, deadline: Instant) -> bool {
        let now = Instant::now();
        now >= deadline && now >= deadline + self.grace()
    }

    /// Waits until another node has replaced `leader`, and `leader` is cut off or stuck on its disk.
    pub async fn replaced_and_stuck(&self, leader: u64) {
        self.roster.leader_replaced(leader).await;
        let works = |report: &Option<PingResponse>| {
            report.as_ref().is_none_or(|report| reported_sync(report) < STUCK)
        };
        while self.roster.health.reached().get(&leader).is_some_and(works) {
            tokio::time::sleep(RECHECK).await;
        }
    }

    /// Whether neither a leader nor a majority answers this node, so that waiting for an election is of no use.
    pub fn is_isolated(&self) -> bool {
        let reached = self.roster.health.reached();
        if self.roster.leader().is_some_and(|leader| reached.contains_key(&leader)) {
            return false;
        }

        let answers = |voter: u64| voter == self.node_id || reached.contains_key(&voter);
        !is_quorum(&self.roster.effective(), answers)
    }

    /// Returns the time within which the quickest majority of the voters syncs, or zero if no majority
    /// answers.
    pub(crate) fn quorum_sync(&self) -> Duration {
        let syncs = self.syncs();
        quorum_time(&self.roster.effective(), |voter| syncs.get(&voter).copied())
            .unwrap_or_default()
            .min(SYNC_HUNG)
    }

    /// Returns the sync latencies of this node and of the members that answer it.
    fn syncs(&self) -> BTreeMap<u64, Duration> {
        let mut syncs = self.roster.health.syncs();
        syncs.insert(self.node_id, self.disk.peak());
        syncs
    }

    /// Returns the current grace period. It is zero if the operator has set how long requests wait. It is also
    /// zero if no majority answers or this node's disk hangs, because waiting longer would not help then.
    fn grace(&self) -> Duration {
        plant!(DeadlinesFixed => return Duration::ZERO);
        let syncs = self.syncs();
        let answers = |voter: u64| syncs.contains_key(&voter);
        let is_worth_waiting =
            is_quorum(&self.roster.effective(), answers) && self.disk.sustained() < SYNC_HUNG;
        if self.is_fixed || !is_worth_waiting {
            return Duration::ZERO;
        }
        self.roster.health.slowest_sync() * SYNCS + self.roster.health.peak_call_grace() * CALLS
    }
}

/// Awaits `wait` until `deadline`, and beyond it for as long as `grace` allows.
pub(crate) async fn timeout_with_grace<F: Future>(
    deadline: Instant,
    grace: impl Fn() -> Duration,
    wait: F,
) -> Result<F::Output, Elapsed> {
    let mut wait = pin!(wait);
    let mut until = deadline;
    loop {
        let elapsed = match timeout_at(until, &mut wait).await {
            Err(elapsed) => elapsed,
            done => return done,
        };

        // The grace period may grow or end meanwhile, so it is waited for in short steps.
        let now = Instant::now();
        until = (deadline + grace()).min(now + RECHECK);
        if until <= now {
            return Err(elapsed);
        }
    }
}
