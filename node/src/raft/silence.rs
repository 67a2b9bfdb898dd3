//! Detects a lost leader, and decides which follower stands for election first.
//!
//! openraft waits for the end of the leader's lease, and then for a random time, so that followers do not stand all at once.
//! Here they stand in turns, the first as soon as the leader has been silent for too long. That time follows the leader's
//! past messages: some times the longest pause between two of its messages, which holds the heartbeats' interval, the way,
//! and the waiting for a processor at both ends. It is never less than the lease, which openraft keeps by itself. It is no
//! more either if the leader's machine says that no process listens there any more: then its process has ended.
//!
//! A leader's message also carries the length of its read lease. The receiver keeps its vote for longer than
//! that, whatever its own settings are.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::log;
use conclave_storage::Raft;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::dial::Dialer;
use super::fence::Fence;

/// A leader may be silent for this many times its longest pause.
const PAUSES: u32 = 2;
/// Any leader may be silent for so long, unless its process has ended.
const SILENCE_MIN: Duration = Duration::from_millis(300);
/// No leader may be silent for longer, however irregular it was.
const SILENCE_MAX: Duration = Duration::from_millis(450);
/// Pauses are remembered for once to twice as long.
const MEMORY: Duration = Duration::from_secs(120);
/// After this much silence, check whether the leader's port still accepts connections.
const DOUBT: Duration = Duration::from_millis(100);
/// A timer that is later than this shows that this node itself was starved: queued messages are handled
/// first.
const LATE: Duration = Duration::from_millis(20);
/// How long that may take: about a heartbeat.
const CATCHING_UP: Duration = Duration::from_millis(50);
/// The others noticed the silence within this time, unless they heard more.
const AGREEMENT: Duration = Duration::from_millis(10);
/// The next in turn stands so much later.
const TURN: Duration = Duration::from_millis(50);
/// Pause before the first node in turn asks again for votes that were refused.
const REPEAT: Duration = Duration::from_millis(25);
/// How long an election may take.
const CANDIDACY: Duration = Duration::from_millis(150);
/// After this many attempts, elections are left to openraft.
const ATTEMPTS: u32 = 6;

/// The messages that this node has heard of its leader.
pub struct Silence {
    /// Until then openraft keeps this node's vote. `None`: the operator has set the timeouts, and openraft alone keeps them.
    least: Option<Duration>,
    heard: Mutex<Heard>,
    again: Notify,
}

#[derive(Default)]
struct Heard {
    last: Option<Message>,
    /// The longest pause in the older and in the newer half of the remembered time.
    longest_pauses: [Duration; 2],
    newer_since: Option<Instant>,
}

#[derive(Clone, Copy)]
struct Message {
    term: u64,
    leader: u64,
    at: Instant,
    /// For how long this node keeps its vote.
    promised: Duration,
    /// No process listened at its address since.
    gone: bool,
}

impl Heard {
    fn note_pause(&mut self, pause: Duration, now: Instant) {
        if self.newer_since.is_none_or(|since| now - since > MEMORY) {
            self.longest_pauses = [self.longest_pauses[1], Duration::ZERO];
            self.newer_since = Some(now);
        }
        self.longest_pauses[1] = self.longest_pauses[1].max(pause);
    }
}

impl Silence {
    pub fn new(least: Option<Duration>) -> Self {
        Self { least, heard: Mutex::default(), again: Notify::new() }
    }

    /// Records a leader's message, and returns how long this node keeps its vote for that leader. `lease_ms`:
    /// the length of the leader's read lease, if it sent one.
    pub fn hear(&self, vote: &log::Vote, lease_ms: Option<u32>) -> Duration {
        let now = Instant::now();
        let mut heard = self.heard.lock();
        match heard.last {
            // It was deposed, and does not know yet.
            Some(last) if last.term > vote.term => return last.promised,
            Some(last) if last.term == vote.term => heard.note_pause(now - last.at, now),
            _ => {}
        }
        // Clocks may run at different speeds.
        let promised = Duration::from_millis(u64::from(lease_ms.unwrap_or(0))) * 4 / 3;
        heard.last = Some(Message { term: vote.term, leader: vote.node_id, at: now, promised, gone: false });
        drop(heard);
        self.again.notify_waiters();
        promised
    }

    /// Whether this node has promised its vote to the leader of an earlier term than `term`.
    pub fn binds(&self, term: u64) -> bool {
        let last = self.heard.lock().last;
        last.is_some_and(|last| last.term < term && last.at.elapsed() < last.promised)
    }

    /// Whether this node would do without the leader that it heard last. That of a node whose timeouts were set is openraft's
    /// business.
    pub fn is_over(&self) -> bool {
        self.least.is_none() || self.ends().is_none_or(|end| end <= Instant::now())
    }

    /// When the leader counts as lost, if it goes on to be silent.
    fn ends(&self) -> Option<Instant> {
        let heard = self.heard.lock();
        let (last, least) = (heard.last?, self.least?);
        let longest = heard.longest_pauses.into_iter().max().unwrap_or_default();
        let regular = (longest * PAUSES).clamp(SILENCE_MIN.max(least), SILENCE_MAX.max(least));
        let patience = if last.gone { least } else { regular };
        Some(last.at + patience.max(last.promised))
    }

    /// Returns when the leader that was heard last is lost, with its id.
    async fn lost(&self, dialer: &Dialer) -> u64 {
        loop {
            let again = self.again.notified();
            let Some(last) = self.heard.lock().last else {
                again.await;
                continue;
            };
            sleep_until(last.at + DOUBT).await;
            if self.heard.lock().last.is_none_or(|newest| newest.at != last.at) {
                continue;
            }
            let gone = dialer.is_refused(last.leader).await;
            if let Some(newest) = self.heard.lock().last.as_mut().filter(|newest| newest.at == last.at) {
                newest.gone = gone;
            }
            let Some(end) = self.ends() else { continue };
            sleep_until(end).await;
            let late = end.elapsed();
            if late > LATE && !gone {
                // As if a heartbeat had been so late: the leader may wait for its processor as long.
                self.heard.lock().note_pause(CATCHING_UP + late, Instant::now());
                sleep(CATCHING_UP).await;
            }
            let last = self.heard.lock().last;
            if let Some(last) = last.filter(|_| self.is_over()) {
                return last.leader;
            }
        }
    }

    /// Has this node stand for election whenever its leader is lost, when it is its turn.
    pub async fn stand_in_turn(self: Arc<Self>, node_id: u64, raft: Raft, fence: Arc<Fence>, dialer: Dialer) {
        if self.least.is_none() {
            return;
        }
        loop {
            let leader = self.lost(&dialer).await;
            let again = self.again.notified();
            if let Some(turn) = turn(&raft, node_id, leader) {
                sleep(AGREEMENT + TURN * turn).await;
                for _ in 0..ATTEMPTS {
                    if !self.is_over() || fence.is_fenced() || raft.trigger().elect(true).await.is_err() {
                        break;
                    }
                    sleep(REPEAT * (turn + 1)).await;
                    match stands(&raft, node_id).await {
                        Some(Candidacy::Candidate) => sleep(CANDIDACY).await,
                        Some(Candidacy::Elected) | None => break,
                        Some(Candidacy::No) => {}
                    }
                }
            }
            if self.is_over() {
                again.await;
            }
        }
    }
}

enum Candidacy {
    No,
    Candidate,
    Elected,
}

/// Read from the vote, because Raft's metrics lag behind. `None`: Raft has stopped.
async fn stands(raft: &Raft, node_id: u64) -> Option<Candidacy> {
    let vote = raft.with_raft_state(|state| *state.vote_ref()).await.ok()?;
    Some(match (vote.leader_id.node_id == node_id, vote.committed) {
        (false, _) => Candidacy::No,
        (true, false) => Candidacy::Candidate,
        (true, true) => Candidacy::Elected,
    })
}

/// How many voters may stand before this one; `None` if it has no vote.
fn turn(raft: &Raft, node_id: u64, leader: u64) -> Option<u32> {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    let mut voters: Vec<u64> = metrics.membership_config.membership().voter_ids().collect();
    voters.sort_unstable();
    let before = voters.iter().filter(|voter| **voter != leader).position(|voter| *voter == node_id)?;
    u32::try_from(before).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEAST: Duration = Duration::from_millis(200);

    fn vote(term: u64) -> log::Vote {
        log::Vote { term, node_id: 1, committed: true }
    }

    async fn after(ms: u64) {
        sleep(Duration::from_millis(ms)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_regular_leader_is_lost_after_the_least_silence_and_an_irregular_one_later() {
        let silence = Silence::new(Some(LEAST));
        assert!(silence.is_over(), "none was heard");
        for (pause_ms, silent_ms) in [(50, 300), (150, 300), (400, 450), (50, 450)] {
            for _ in 0..3 {
                after(pause_ms).await;
                silence.hear(&vote(1), Some(150));
            }
            after(silent_ms - 1).await;
            assert!(!silence.is_over(), "{pause_ms}");
            after(1).await;
            assert!(silence.is_over(), "{pause_ms}");
            // A leader of its own: the pause before it says nothing.
            silence.hear(&vote(2), Some(150));
            silence.heard.lock().last = None;
        }
        after(2 * MEMORY.as_millis() as u64).await;
        for term in [3, 5] {
            silence.hear(&vote(term), Some(150));
            after(MEMORY.as_millis() as u64 + 1).await;
            silence.hear(&vote(term + 1), Some(150));
            silence.hear(&vote(term + 1), Some(150));
        }
        after(300).await;
        assert!(silence.is_over(), "the old pauses are forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn a_vote_is_kept_for_longer_than_the_leader_that_was_heard_may_read() {
        for least in [None, Some(LEAST)] {
            let silence = Silence::new(least);
            silence.hear(&vote(7), Some(300));
            after(399).await;
            assert!(silence.binds(8) && !silence.binds(7), "its own leader has it");
            silence.hear(&vote(6), Some(300));
            after(1).await;
            assert!(!silence.binds(8), "a deposed leader renews nothing");
            silence.hear(&vote(7), None);
            assert!(!silence.binds(8), "openraft keeps the promise to a leader that tells nothing");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn nodes_whose_timeouts_were_set_leave_it_to_them() {
        let silence = Silence::new(None);
        silence.hear(&vote(1), Some(150));
        assert!(silence.is_over());
    }
}
