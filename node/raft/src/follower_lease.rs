//! A follower's lease: for some milliseconds, a busy follower reads without asking the leader again (I4).
//!
//! With a read index, a leader may promise that it stays right for so long. Until then the leader changes nothing, lets no other
//! node lead ([`Grants`]), and the time that requests are decided at stands still ([`decision_time_ms`]). A write that arrives
//! meanwhile waits, so leases are only for followers that ask without pause, in a cluster that is not being written to
//! ([`Thresholds`]).
//!
//! It rests on the leader's own lease, lies within it, and has the same assumptions ([`super::leader_lease`]).

use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use parking_lot::Mutex;
use tokio::time::Instant;

/// The time of decisions advances in steps of this many milliseconds. No lease lasts beyond a step.
const STEP_MS: u64 = 10;
/// A follower uses this many tenths of a lease, so that clocks that run at different speeds do no harm.
const TENTHS_USED: u32 = 9;
/// A question that comes this soon after the answer before, or after the end of its lease, is one without pause.
const PAUSE_MAX: Duration = Duration::from_millis(5);

/// The time that requests are decided at while the cluster's time is `time_ms`: the same at all nodes for as long as a lease
/// lasts, so that nothing has expired at one node that is still valid at another.
pub fn decision_time_ms(time_ms: u64) -> u64 {
    time_ms - time_ms % STEP_MS
}

/// How long a lease may last that begins at `time_ms`, of which up to a millisecond has passed.
pub(super) fn length_at(time_ms: u64) -> Duration {
    Duration::from_millis(STEP_MS - 1 - time_ms % STEP_MS)
}

/// When leases are worth the wait of a write. Any values are safe.
#[derive(Debug, Clone, Copy)]
pub struct Thresholds {
    /// A leader grants none for so long after a change.
    pub quiet: Duration,
    /// A follower asks for one after so many questions without pause.
    pub questions: u32,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self { quiet: Duration::from_millis(100), questions: 8 }
    }
}

/// The leases that this node has granted.
pub struct Grants {
    quiet: Duration,
    state: Mutex<Granted>,
}

struct Granted {
    /// When the last lease ends.
    until: Instant,
    /// Changes that wait for that, or are in the log and not applied yet.
    changes: usize,
    /// When the last change ended.
    changed: Instant,
}

/// A change that is under way. No lease is granted until it is dropped.
pub struct Change(Arc<Grants>);

impl Grants {
    pub fn new(quiet: Duration) -> Self {
        let now = Instant::now();
        Self { quiet, state: Mutex::new(Granted { until: now, changes: 0, changed: now }) }
    }

    /// Holds back all changes for `length`, unless the cluster is being changed. Leadership must be proven *after* this: then
    /// either the proof fails, or whatever ends the leadership finds the lease in [`Grants::over`].
    pub fn reserve(&self, length: Duration) -> bool {
        let mut state = self.state.lock();
        let now = Instant::now();
        let is_quiet = state.changes == 0 && now.duration_since(state.changed) >= self.quiet;
        if is_quiet {
            state.until = state.until.max(now + length);
        }
        is_quiet
    }

    /// Returns when the leases that were granted so far have ended.
    pub async fn over(&self) {
        let until = self.state.lock().until;
        if Instant::now() < until && !planted::is(Bug::FollowerLeaseBroken) {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Returns when an entry may be appended.
    pub async fn begin_change(self: &Arc<Self>) -> Change {
        self.state.lock().changes += 1;
        let change = Change(Arc::clone(self));
        self.over().await;
        change
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        state.changes -= 1;
        state.changed = Instant::now();
    }
}

/// The lease that this node holds on a proof `P`. Its moments are of a clock that goes on while the machine sleeps.
pub struct FollowerLease<P> {
    questions_needed: u32,
    /// Questions to the leader in a row, without pause.
    questions: u32,
    proof: Option<P>,
    /// When the lease ends; without one, when the last answer came.
    until: Duration,
}

impl<P: Copy> FollowerLease<P> {
    pub fn new(thresholds: Thresholds) -> Self {
        Self { questions_needed: thresholds.questions, questions: 0, proof: None, until: Duration::ZERO }
    }

    /// The proof, if the lease holds at `now`.
    pub fn proof(&self, now: Duration) -> Option<P> {
        self.proof.filter(|_| now < self.until || planted::is(Bug::FollowerLeaseNeverExpires))
    }

    /// Counts a question to the leader. Returns whether it is to ask for a lease.
    pub fn ask(&mut self, now: Duration) -> bool {
        let has_paused = now.saturating_sub(self.until) > PAUSE_MAX;
        self.questions = if has_paused { 0 } else { self.questions.saturating_add(1) };
        self.questions >= self.questions_needed
    }

    /// Takes note of an answer, and of the lease of `length` that came with it. That counts from before the question left.
    pub fn answered(&mut self, proof: P, length: Duration, asked: Duration, now: Duration) {
        let until = asked + length * TENTHS_USED / 10;
        (self.proof, self.until) = if now < until { (Some(proof), until) } else { (None, now) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn the_time_of_decisions_stands_still_until_a_lease_has_ended() {
        for time_ms in 1_000..1_030 {
            let last_ms = time_ms + length_at(time_ms).as_millis() as u64;
            assert_eq!(decision_time_ms(last_ms), decision_time_ms(time_ms));
            assert_eq!(decision_time_ms(last_ms + 1), last_ms + 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_change_waits_for_the_longest_lease() {
        let grants = Arc::new(Grants::new(Duration::ZERO));
        let began = Instant::now();
        assert!(grants.reserve(9 * MS) && grants.reserve(2 * MS));
        let _change = grants.begin_change().await;
        assert_eq!(began.elapsed(), 9 * MS);
    }

    #[tokio::test(start_paused = true)]
    async fn no_lease_is_granted_from_the_arrival_of_a_change_until_it_is_quiet_again() {
        let grants = Arc::new(Grants::new(100 * MS));
        tokio::time::sleep(100 * MS).await;
        assert!(grants.reserve(9 * MS));
        let mut waiting = Box::pin(grants.begin_change());
        assert!(futures::poll!(&mut waiting).is_pending() && !grants.reserve(9 * MS));
        let change = waiting.await;
        tokio::time::sleep(500 * MS).await;
        assert!(!grants.reserve(9 * MS));
        drop(change);
        tokio::time::sleep(99 * MS).await;
        assert!(!grants.reserve(9 * MS));
        tokio::time::sleep(MS).await;
        assert!(grants.reserve(9 * MS));
    }

    #[test]
    fn a_lease_counts_from_the_question_and_ends_early() {
        let mut lease = FollowerLease::new(Thresholds::default());
        lease.answered('a', 10 * MS, 100 * MS, 105 * MS);
        assert_eq!((lease.proof(108 * MS), lease.proof(109 * MS)), (Some('a'), None));
        lease.answered('b', 10 * MS, 110 * MS, 119 * MS);
        assert_eq!(lease.proof(119 * MS), None, "the answer came too late");
    }

    #[test]
    fn only_a_follower_that_asks_without_pause_asks_for_a_lease() {
        let mut lease = FollowerLease::new(Thresholds { questions: 2, ..Thresholds::default() });
        let mut asks_at = |ms: u32, length: u32| {
            let wants = lease.ask(ms * MS);
            lease.answered((), length * MS, ms * MS, ms * MS);
            wants
        };
        let wanted = [(100, 0), (101, 0), (103, 10), (117, 0), (123, 0), (124, 0)];
        assert_eq!(wanted.map(|(ms, length)| asks_at(ms, length)), [false, false, true, true, false, false]);
    }
}
