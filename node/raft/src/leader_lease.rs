//! The leader's lease: for a moment after a quorum answered it, a leader may read without asking again (I4).
//!
//! A node that answers a leader's message promises not to vote for another node, and not to stand itself, for
//! `election_timeout_max` from then on; a node that restarts keeps the promise that it may have made before
//! ([`super::promise`]). So from the moment a message was *sent* that a quorum has answered, no other node can have
//! been elected for at least that long. The lease is the shorter `election_timeout_min`, so that clocks that
//! run at different speeds do no harm. Over long links both grow ([`super::lease_length`]).
//!
//! Its assumptions, and the events that end it early:
//! - Clocks that measure time spans alike, within the distance of the two timeouts. Wall clocks are never asked.
//! - The monotonic clock stands still while the machine sleeps, the boot clock does not: a difference ends the lease. A
//!   hypervisor that stops a guest with all of its clocks is the one pause that no process inside can see; operators who
//!   must expect one that is longer than an election set `read_proof = "quorum"`.
//! - Handing leadership over: the successor is elected within the promise. So the lease is given up before.
//!
//! A paused process does no harm: it looks at the clock after the question came and before it reads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_storage::StateReader;
use conclave_storage::types::{LeaderId, LogId, RaftMetrics, TypeConfig};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::async_runtime::instant::Instant as _;
use openraft::type_config::alias::WatchReceiverOf;
use rustix::time::{ClockId, clock_gettime};

use super::lease_length::LeaseLength;
use super::roster::is_quorum;

/// Raft's whole state of the moment.
pub(crate) type MetricsWatch = WatchReceiverOf<TypeConfig, RaftMetrics>;

/// How long reading the clocks may take.
const READING_MAX: Duration = Duration::from_millis(1);
/// More than this between the clocks, that was not there before, is sleep and not the time between two readings.
const SLEEP_MIN: Duration = Duration::from_millis(5);
/// A term that is never reached: no lease in any.
const NO_TERM: u64 = u64::MAX;

/// Whether this node may read as the leader. Asking it costs no more than a look at the clocks.
pub struct LeaderLease {
    metrics: MetricsWatch,
    /// From the sending of a message that a quorum answered.
    pub(super) length: Arc<LeaseLength>,
    reader: StateReader,
    announced: AnnouncedCommit,
    /// Leases of terms up to this one were given up.
    given_up: AtomicU64,
    /// `None`: the machine is simulated, and never sleeps.
    sleep: Option<SleepWatch>,
}

impl LeaderLease {
    /// `sleeps`: this machine may.
    pub fn new(
        metrics: MetricsWatch,
        reader: StateReader,
        length: Arc<LeaseLength>,
        announced: AnnouncedCommit,
        sleeps: bool,
    ) -> Self {
        let sleep = sleeps.then(|| SleepWatch::new(Clocks::at_start()));
        Self { metrics, length, reader, announced, given_up: AtomicU64::new(0), sleep }
    }

    /// If this node leads at this moment and knows all that earlier leaders acknowledged: for how long that has been
    /// proven.
    pub fn proven_for(&self) -> Option<Duration> {
        if !self.is_used() {
            return None;
        }
        let (length, age) = {
            let raft = self.metrics.borrow_watched();
            let term = raft.current_term;
            let given_up = term <= self.given_up.load(Ordering::Acquire);
            let leads =
                raft.state == ServerState::Leader && (!given_up || planted::is(Bug::LeaseKeptInHandover));
            // The first entry of a leader's own term stands behind everything of the terms before.
            let applied_under = raft.last_applied.as_ref().map(|last| *last.committed_leader_id());
            let own = leader_of(&raft)?;
            // A leader without a vote may depend on a sole voter, which elects itself without a message to hold back.
            let voters = raft.membership_config.membership().get_joint_config();
            if !leads || applied_under != Some(own) || !voters.iter().any(|set| set.contains(&raft.id)) {
                return None;
            }
            // This node is itself one of the quorum that promised. Raft's metrics lag behind its decisions; a vote for
            // another is known here before it leaves the node.
            if !self.reader.latest_vote().is_for(own) {
                return None;
            }
            // The clocks are read last: a pause before this line makes the proof older, never younger.
            (self.length.promised(), quorum_age(&raft)?)
        };
        let awake = match &self.sleep {
            Some(sleep) => sleep.awake_for(Clocks::read()?),
            None => Duration::MAX,
        };
        let holds = age < length && age < awake;
        (holds || planted::is(Bug::LeaseNeverExpires)).then_some(age)
    }

    /// Whether this node reads by leases at all.
    pub fn is_used(&self) -> bool {
        !self.length.least().is_zero()
    }

    /// Whether a follower's lease may rest on this one, which has been proven for `age`, and last for `length`.
    pub fn covers(&self, age: Duration, length: Duration) -> bool {
        let raft = self.metrics.borrow_watched();
        // An entry may outlast the caller that waited for it.
        let is_all_applied = raft.last_log_index == raft.last_applied.as_ref().map(LogId::index);
        // A sole voter leads again as soon as it has restarted, and has forgotten what it granted.
        let others_vote = raft.membership_config.membership().voter_ids().any(|voter| voter != raft.id);
        is_all_applied && others_vote && age + length < self.length.least()
    }

    /// With the lease proven: the index up to which this node must have applied before it may read.
    ///
    /// Covers every entry whose effect a client may have seen: a follower can apply an entry that this leader
    /// announced as committed before the leader does, and views here see an entry before it counts as
    /// applied.
    pub fn read_index(&self) -> u64 {
        self.reader.visible_index().max(self.announced.index())
    }

    /// Gives up the lease, whatever the term, until [`LeaderLease::resume_after`].
    pub fn give_up(&self) {
        self.given_up.store(NO_TERM, Ordering::Release);
    }

    /// Allows leases again, in later terms than `term`.
    pub fn resume_after(&self, term: u64) {
        self.given_up.store(term, Ordering::Release);
    }
}

/// At a leader: how long ago it sent the newest message that a quorum has answered. `None`: there is none yet.
pub(crate) fn quorum_age(raft: &RaftMetrics) -> Option<Duration> {
    if is_quorum(&raft.membership_config, |voter| voter == raft.id) {
        return Some(Duration::ZERO);
    }
    raft.last_quorum_acked.map(|sent| sent.elapsed())
}

/// The leader that this node believes in. The vote among the metrics is what is on disk, and lags behind.
pub(crate) fn leader_of(raft: &RaftMetrics) -> Option<LeaderId> {
    raft.current_leader.map(|node_id| LeaderId { term: raft.current_term, node_id })
}

/// The highest commit index that this node has sent to another, as the leader.
#[derive(Clone, Default)]
pub struct AnnouncedCommit(Arc<AtomicU64>);

impl AnnouncedCommit {
    /// To be called before a message with this commit index leaves the node.
    pub fn note(&self, index: u64) {
        self.0.fetch_max(index, Ordering::AcqRel);
    }

    fn index(&self) -> u64 {
        self.0.load(Ordering::Acquire)
    }
}

/// Both clocks at about one moment, in nanoseconds.
#[derive(Clone, Copy)]
struct Clocks {
    /// Stands still while the machine sleeps.
    monotonic: u64,
    /// Runs on.
    boot: u64,
}

impl Clocks {
    /// `None`: the process was paused between the readings, so that they do not belong together.
    fn read() -> Option<Self> {
        let before = nanoseconds(ClockId::Boottime);
        let monotonic = nanoseconds(ClockId::Monotonic);
        let boot = nanoseconds(ClockId::Boottime);
        let together = boot.saturating_sub(before) <= READING_MAX.as_nanos() as u64;
        together.then_some(Self { monotonic, boot })
    }

    fn at_start() -> Self {
        loop {
            if let Some(clocks) = Self::read() {
                return clocks;
            }
        }
    }
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let nanoseconds = i128::from(time.tv_sec) * 1_000_000_000 + i128::from(time.tv_nsec);
    u64::try_from(nanoseconds).unwrap_or(0)
}

/// Notices that the machine slept.
struct SleepWatch {
    /// How far the boot clock is ahead of the monotonic one, in nanoseconds.
    slept: AtomicU64,
    /// When sleep was noticed last, on the monotonic clock.
    noticed: AtomicU64,
}

impl SleepWatch {
    fn new(clocks: Clocks) -> Self {
        let slept = clocks.boot.saturating_sub(clocks.monotonic);
        Self { slept: AtomicU64::new(slept), noticed: AtomicU64::new(0) }
    }

    /// For how long the machine has been awake, as far as this watch knows.
    fn awake_for(&self, now: Clocks) -> Duration {
        let slept = now.boot.saturating_sub(now.monotonic);
        let known = self.slept.load(Ordering::Acquire);
        if slept > known.saturating_add(SLEEP_MIN.as_nanos() as u64) {
            // In this order: a reader that sees the new difference also sees when it was noticed.
            self.noticed.fetch_max(now.monotonic, Ordering::Release);
            self.slept.store(slept, Ordering::Release);
        }
        Duration::from_nanos(now.monotonic.saturating_sub(self.noticed.load(Ordering::Acquire)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn at(monotonic: u64, slept: u64) -> Clocks {
        Clocks { monotonic, boot: monotonic + slept }
    }

    #[test]
    fn a_machine_that_never_slept_since_the_start_is_awake() {
        let watch = SleepWatch::new(at(10 * SECOND, 3 * SECOND));
        assert_eq!(watch.awake_for(at(11 * SECOND, 3 * SECOND)), Duration::from_secs(11));
    }

    #[test]
    fn sleep_is_noticed_at_the_first_look_and_counts_from_there() {
        let watch = SleepWatch::new(at(10 * SECOND, 0));
        assert_eq!(watch.awake_for(at(11 * SECOND, SECOND)), Duration::ZERO);
        assert_eq!(watch.awake_for(at(12 * SECOND, SECOND)), Duration::from_secs(1));
        assert_eq!(watch.awake_for(at(13 * SECOND, 2 * SECOND)), Duration::ZERO, "a second sleep");
    }

    #[test]
    fn the_time_between_two_readings_is_no_sleep() {
        let watch = SleepWatch::new(at(10 * SECOND, 0));
        assert!(watch.awake_for(at(11 * SECOND, SLEEP_MIN.as_nanos() as u64 / 2)) > Duration::ZERO);
    }
}
