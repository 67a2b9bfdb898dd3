//! A follower's side of the leader's lease (I4): for a while after each message of a leader, its vote counts for no other node.
//!
//! A vote is not refused for that, but held back. Once Raft has saved it, it acknowledges nothing of the old leader any more, so the
//! promise runs out, and then the vote may leave the node. Only the leader itself can end a promise early, by handing over. A candidate's
//! word for that is never taken: its request may be a late one, from an earlier handover.

use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_storage::types::LeaderId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// Until when this node has promised to elect no other leader.
pub struct Promise {
    /// What this node's own settings promise.
    least: Duration,
    state: Mutex<State>,
    released: Notify,
}

struct State {
    until: Instant,
    /// The newest leader that was heard.
    leader: Option<LeaderId>,
    /// That leader has given up its lease.
    is_released: bool,
}

impl Promise {
    pub fn new(least: Duration) -> Self {
        let state = State { until: Instant::now(), leader: None, is_released: false };
        Self { least, state: Mutex::new(state), released: Notify::new() }
    }

    /// Keeps the promise that this node may have made just before it restarted.
    pub fn resume(&self, longest: Duration) {
        if !planted::is(Bug::PromiseForgotten) {
            self.state.lock().until = Instant::now() + longest;
        }
    }

    /// To be called before a leader's message is acknowledged. `lease_ms`: the lease that the message states. Returns the length of
    /// the promise.
    pub fn renew(&self, leader: LeaderId, lease_ms: Option<u32>) -> Duration {
        // Clocks may run at different speeds.
        let length = self.least.max(Duration::from_millis(lease_ms.unwrap_or(0).into()) * 4 / 3);
        let mut state = self.state.lock();
        if state.leader < Some(leader) {
            (state.leader, state.is_released) = (Some(leader), false);
        }
        if state.leader == Some(leader) && !state.is_released {
            state.until = state.until.max(Instant::now() + length);
        }
        length
    }

    /// `leader`, which has this node's vote, hands over.
    pub fn release(&self, leader: LeaderId) {
        let mut state = self.state.lock();
        if state.leader <= Some(leader) {
            *state = State { until: Instant::now(), leader: Some(leader), is_released: true };
            self.released.notify_waiters();
        }
    }

    pub fn until(&self) -> Instant {
        self.state.lock().until
    }

    /// Returns when the promises that were made so far have ended.
    pub async fn over(&self) {
        let released = self.released.notified();
        let until = self.until();
        if Instant::now() < until {
            let _ran_out = timeout_at(until, released).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: 1 }
    }

    #[tokio::test(start_paused = true)]
    async fn a_promise_outlasts_the_lease_and_only_its_own_leader_ends_it_early() {
        let promise = Promise::new(160 * MS);
        let left = || promise.until() - Instant::now();
        promise.renew(leader(7), None);
        assert_eq!(left(), 160 * MS, "the first release states no lease");
        promise.renew(leader(7), Some(300));
        promise.renew(leader(6), Some(900));
        promise.release(leader(6));
        assert_eq!(left(), 400 * MS, "a deposed leader changes nothing");
        promise.release(leader(7));
        promise.renew(leader(7), Some(300));
        assert_eq!(left(), Duration::ZERO);
        promise.renew(leader(8), Some(300));
        assert_eq!(left(), 400 * MS);
    }
}
