//! When this node stands for election, and how it answers candidates.
//!
//! openraft has one fixed timeout for suspecting a leader, keeping a vote and giving up a call, and no value suits both a quick takeover and
//! a long link. So it counts and stores votes, and the timing is here. Once the leader is lost ([`super::silence`]), the voters stand in
//! turns. Each first asks the others whether they would vote (pre-vote), so a node that is merely cut off deposes no leader.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_storage::types::{LeaderId, LogId, RaftError, Vote, VoteRequest, VoteResponse};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::dependencies::Dependencies;
use super::dial::Dialer;
use super::network::Network;
use super::promise::Promise;
use super::roster::is_quorum;
use super::silence::Silence;
use super::successor::is_much_slower;

/// The others noticed the silence within this time, unless they heard more.
const AGREEMENT: Duration = Duration::from_millis(10);
/// The next in turn stands so much later, and two round trips.
const TURN: Duration = Duration::from_millis(50);
/// A node whose disk is much slower than a majority's lets all others go first for so long.
const SLOW_DISK_DELAY: Duration = Duration::from_secs(1);
/// Pause before a voter that has refused is asked again.
const REPEAT: Duration = Duration::from_millis(25);
/// For how long, beside the time for calls, a pre-vote counts.
const PRE_VOTE_LIFE: Duration = Duration::from_secs(1);
/// How long an election is left alone after this node has saved its vote, beside three round trips.
const ELECTION_TIME: Duration = Duration::from_millis(150);
/// That time is doubled for each further term without a leader, at most so often.
const DOUBLINGS_MAX: u64 = 3;
/// No node has this id. A leader resigns by voting for it, which any candidate of the same term outranks.
pub(super) const NOBODY: u64 = 0;

/// This node's part in elections.
pub struct Election {
    pub(super) dependencies: Dependencies,
    pub(super) promise: Arc<Promise>,
    pub(super) silence: Arc<Silence>,
    /// The election timeouts, if the operator has set them.
    set_timeouts: Option<Range<Duration>>,
    observed: Mutex<Observed>,
}

struct Observed {
    /// The candidate or leader that had this node's vote at the last look.
    candidate: Option<LeaderId>,
    /// Until then its election may still succeed.
    undisturbed_until: Instant,
    /// The newest term that is known to have had a leader.
    led_term: u64,
}

/// Raft's state as a voter.
struct VoterState {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// This node does not lead, has no leader, and knows of no election that is under way.
    needs_leader: bool,
}

impl VoterState {
    fn request_for(&self, node_id: u64) -> VoteRequest {
        let leader_id = LeaderId { term: self.vote.leader_id.term + 1, node_id };
        VoteRequest::new(Vote { leader_id, committed: false }, self.last_log_id)
    }
}

impl Election {
    pub fn new(
        dependencies: Dependencies,
        promise: Arc<Promise>,
        silence: Arc<Silence>,
        set_timeouts: Option<Range<Duration>>,
    ) -> Self {
        let observed =
            Mutex::new(Observed { candidate: None, undisturbed_until: Instant::now(), led_term: 0 });
        Self { dependencies, promise, silence, set_timeouts, observed }
    }

    /// Answers a node that would like to stand. Its term does not matter: if that is too low, its election tells it.
    pub async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse, RaftError> {
        let state = self.state().await?;
        let is_granted = state.needs_leader && request.last_log_id >= state.last_log_id;
        Ok(VoteResponse::new(state.vote, state.last_log_id, is_granted))
    }

    /// Answers a candidate, once no lease depends on this node any more.
    pub async fn vote(&self, mut request: VoteRequest) -> Result<VoteResponse, RaftError> {
        // Lifts openraft's own lease, which is far longer than the promise that stands in for it.
        request.leadership_transfer_from = Some(self.state().await?.vote);
        let answer = self.dependencies.raft.vote(request).await?;
        if answer.vote_granted && !planted::is(Bug::VoteWithinLease) {
            self.promise.over().await;
        }
        // A leader is one of the quorum behind the leases that it has granted.
        self.dependencies.grants.over().await;
        self.observe(answer.vote);
        Ok(answer)
    }

    /// Ends this node's leadership without a successor.
    pub async fn resign(&self) -> Result<(), RaftError> {
        let state = self.state().await?;
        if state.vote.committed && state.vote.leader_id.node_id == self.dependencies.node_id {
            self.vote(state.request_for(NOBODY)).await?;
        }
        Ok(())
    }

    /// Stands for election whenever a leader is needed. Ends with Raft, or when this node is removed.
    pub async fn stand_when_needed(&self, network: &Network, dialer: &Dialer) -> Result<(), RaftError> {
        let Dependencies { node_id, raft, roster, fence, .. } = &self.dependencies;
        let may_stand = |state: &VoterState| state.needs_leader && roster.epochs.may_stand(state.last_log_id);
        while !fence.is_fenced() {
            roster.leader_changed(Some(*node_id)).await;
            self.silence.lost(dialer).await;
            let state = self.state().await?;
            let Some(delay) = self.delay().filter(|_| may_stand(&state)) else {
                sleep(REPEAT).await;
                continue;
            };
            sleep(delay).await;
            let life = PRE_VOTE_LIFE + roster.health.call_grace();
            let is_supported = timeout(life, self.canvass(network, state.request_for(*node_id))).await;
            let now = self.state().await?;
            if is_supported == Ok(true) && may_stand(&now) && now.vote == state.vote && !fence.is_fenced() {
                raft.trigger().elect(false).await?;
                self.state().await?;
            }
            sleep(REPEAT).await;
        }
        Ok(())
    }

    /// Asks the voters until a quorum would elect this node, or a leader is heard.
    async fn canvass(&self, network: &Network, request: VoteRequest) -> bool {
        let Dependencies { node_id, roster, .. } = &self.dependencies;
        let (membership, request) = (roster.effective(), &request);
        let ask = |voter: u64| async move {
            while self.silence.is_over() {
                if network.pre_vote(voter, request).await.is_ok_and(|answer| supports(&answer, request)) {
                    return Some(voter);
                }
                sleep(REPEAT).await;
            }
            None
        };
        let mut answers: FuturesUnordered<_> =
            membership.membership().voter_ids().filter(|voter| voter != node_id).map(ask).collect();
        let mut supporters = BTreeSet::from([*node_id]);
        while !is_quorum(&membership, |voter| supporters.contains(&voter)) {
            let Some(Some(voter)) = answers.next().await else { return false };
            supporters.insert(voter);
        }
        true
    }

    /// How long this node lets others go first; `None` if it has no vote.
    fn delay(&self) -> Option<Duration> {
        let Dependencies { node_id, roster, reader, .. } = &self.dependencies;
        // Until its removal is committed, a node may have the only log that can be elected.
        let (effective, committed) = (roster.effective(), roster.committed());
        let voters: BTreeSet<u64> =
            effective.membership().voter_ids().chain(committed.membership().voter_ids()).collect();
        if !voters.contains(node_id) || voters.len() == 1 {
            return voters.contains(node_id).then_some(Duration::ZERO);
        }
        if let Some(timeouts) = &self.set_timeouts {
            return Some(rand::random_range(timeouts.clone()));
        }
        let (lost, syncs) = (self.silence.leader().map(|leader| leader.node_id), roster.health.syncs());
        // The leader's whole site may be gone.
        let may_stand = |voter: &&u64| Some(**voter) != lost && !roster.health.is_overdue(**voter);
        let before = voters.range(..node_id).filter(may_stand).count() as u32;
        let turns = AGREEMENT + (TURN + 2 * roster.health.longest_round_trip()) * before;
        let own = reader.disk_latency().sustained();
        let is_quicker = |voter| syncs.get(&voter).is_some_and(|theirs| is_much_slower(own, *theirs));
        Some(if is_quorum(&effective, is_quicker) { turns + SLOW_DISK_DELAY } else { turns })
    }

    /// Asks Raft itself, which does not answer while it saves a vote. So on slow disks an election has all the time that its syncs take.
    async fn state(&self) -> Result<VoterState, RaftError> {
        let Dependencies { node_id, raft, .. } = &self.dependencies;
        let (vote, last_log_id) =
            raft.with_raft_state(|state| (*state.vote_ref(), state.log_ids.last().copied())).await?;
        let leads = vote.committed && vote.leader_id.node_id == *node_id;
        let is_under_way = self.observe(vote) > Instant::now();
        Ok(VoterState { vote, last_log_id, needs_leader: !leads && !is_under_way && self.silence.is_over() })
    }

    /// Takes note of this node's vote. Returns until when the election that it was given in is left alone.
    fn observe(&self, vote: Vote) -> Instant {
        let (candidate, mut observed) = (vote.leader_id, self.observed.lock());
        if vote.committed || observed.candidate.is_none() {
            (observed.led_term, observed.undisturbed_until) = (candidate.term, Instant::now());
        } else if observed.candidate < Some(candidate) && candidate.node_id != NOBODY {
            let failed = candidate.term.saturating_sub(observed.led_term + 1).min(DOUBLINGS_MAX);
            let link = self.dependencies.roster.health.longest_round_trip();
            observed.undisturbed_until = Instant::now() + ELECTION_TIME * (1 << failed) + 3 * link;
        }
        observed.candidate = observed.candidate.max(Some(candidate));
        observed.undisturbed_until
    }
}

/// Earlier releases also refuse a pre-vote for its term. An election cannot disturb such a node, and is the way to learn that term.
fn supports(answer: &VoteResponse, request: &VoteRequest) -> bool {
    answer.vote_granted
        || answer.vote.leader_id > request.vote.leader_id && answer.last_log_id <= request.last_log_id
}
