//! Checks the leader's lease for a read (I4), on the reader's thread. [`conclave_consensus::Lease`] has the rules.

use std::sync::Arc;
use std::time::Duration;

use conclave_storage::Raft;
use futures::FutureExt as _;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver as _;

use super::Leadership;
use super::sleep_watch::{Clocks, SleepWatch};
use crate::roster::raft_metrics::{MetricsWatch, believed_leader, quorum_age};

pub struct LeaderLease {
    raft: Raft,
    metrics: MetricsWatch,
    leadership: Arc<Leadership>,
    /// Notices when the host was suspended. `None` in a simulation, whose hosts never sleep.
    sleep: Option<SleepWatch>,
}

/// Allows a read at the leader, once the leader has applied `index`.
pub(crate) struct Permit {
    pub index: u64,
    /// The time since the leader sent the newest message that a quorum has answered.
    pub age: Duration,
}

impl LeaderLease {
    pub(crate) fn new(raft: Raft, leadership: Arc<Leadership>, can_sleep: bool) -> Self {
        let sleep = can_sleep.then(|| SleepWatch::new(Clocks::at_start()));
        Self { metrics: raft.metrics(), raft, leadership, sleep }
    }

    /// If this node holds the lease at this moment, returns the time since it sent the newest message that a
    /// quorum has answered.
    pub fn proven_for(&self) -> Option<Duration> {
        self.permit().map(|permit| permit.age)
    }

    /// Returns a permit for a read, if this node holds the lease at this moment.
    pub(crate) fn permit(&self) -> Option<Permit> {
        let (leader, length, age) = {
            let raft = self.metrics.borrow_watched();
            let leader = believed_leader(&raft).filter(|leader| leader.node_id == raft.id)?;
            let (machine, _) = &*self.leadership.machine.read();
            if !machine.stays_leader() {
                return None;
            }
            let length = machine.lease.length(raft.membership_config.membership().get_joint_config());

            // The clocks are read last. If this thread is paused before that, the quorum's answer only looks
            // older, which is safe.
            let age = quorum_age(&raft)?;
            (leader, length, age)
        };

        // The monotonic clock stands still while the host sleeps. So an answer from before a sleep does not
        // count.
        let awake = match &self.sleep {
            Some(sleep) => sleep.awake_for(Clocks::read()?),
            None => Duration::MAX,
        };
        if age.mul_f64(self.leadership.clock_rate) >= length.min(awake) {
            return None;
        }

        // The metrics above may be out of date, but Raft's local linearizer never is. Raft updates it before
        // another node can learn of a commit index, a vote or a handover.
        let linearizer = self.raft.get_local_read_linearizer(ReadPolicy::LeaseRead).now_or_never()?.ok()?;
        let point = linearizer.read_log_id();
        if *point.committed_leader_id() != leader {
            return None;
        }
        Some(Permit { index: point.index(), age })
    }
}
