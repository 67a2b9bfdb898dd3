//! Promotes a zone whose cluster has lost its voters, and fences the nodes that a promotion has left behind.
//!
//! A promotion is an election among the zone's members, with a new epoch as the ballot. The member with the most advanced log, the
//! *founder*, enters the epoch first. When a majority has followed, it appends a membership with the zone's members as voters, which Raft
//! then commits. Nodes only tell each other their [`Standing`], and each takes the step that follows from what it hears. So a promotion goes on
//! after any crash. `node/docs/internals/promotion.md` has the argument for safety.

mod history;
mod request;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use conclave_proto::peer::{
    CommittedPrefix, Departure, Epoch, EpochRecord, FoundEpochRequest, History, Promotion, Standing,
};
use conclave_storage::convert::{log_id_from_proto, log_id_to_proto};
use conclave_storage::types::{
    AppendEntriesRequest, Entry, EntryPayload, LeaderId, LogId, Membership, Node, StoredMembership, Suffrage,
    Vote, VoteRequest,
};
use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::Status;

pub use self::history::shared_index;
pub use self::request::PromotionError;
use super::dependencies::Dependencies;
use super::election::{Election, NOBODY};
use super::epoch::{Epochs, NUMBER_MAX, State, first_term, number_of};
use super::read_index::ReadIndexService;
use super::rollback_check::StartupGate;
use super::roster::log_index;

/// How long a member may take to answer, on a new connection over a long link.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between two surveys.
const PAUSE: Duration = Duration::from_millis(250);
/// How often a node looks whether its epoch is committed, until it is.
const COMMIT_POLL: Duration = Duration::from_millis(50);
/// A node has a leader if a quorum has confirmed one within this time. An idle node asks every one to two seconds.
const LEADER_MEMORY: Duration = Duration::from_secs(3);
/// A promotion that is not committed is given up when another epoch has had a leader for so long.
const WITHDRAWAL_DELAY: Duration = Duration::from_secs(10);
/// Pause after a departure could not be recorded.
const DISK_PAUSE: Duration = Duration::from_secs(1);
/// Least time between two log lines about failed steps: each message of a member repeats the step.
const LOG_PAUSE: Duration = Duration::from_secs(10);

/// The other members that have answered, by node id.
type Standings = BTreeMap<u64, Standing>;

/// This node's part in promotions.
pub struct Promotions {
    election: Arc<Election>,
    read_index: ReadIndexService,
    startup_gate: StartupGate,
    /// Held during each step that changes the epoch or the log.
    stepping: Mutex<()>,
    /// Cancelled when the members have been told of this node's departure.
    announced: CancellationToken,
    failure_logged: parking_lot::Mutex<Option<Instant>>,
}

/// This node's log at one moment.
struct Log {
    term: u64,
    last: Option<LogId>,
    /// Raft cannot take back the entries up to this index.
    fixed_index: u64,
    history: History,
    membership: Arc<StoredMembership>,
}

impl Log {
    fn shared_index(&self, promotion: &Promotion) -> u64 {
        promotion.history.as_ref().map_or(0, |theirs| shared_index(&self.history, theirs))
    }

    /// Whether the promoted history can continue this log. As in any election, a node supports no candidate that has less than itself.
    /// Nor does it follow later: it may have the only copy of acknowledged writes.
    fn fits(&self, promotion: &Promotion) -> bool {
        let is_not_ahead = self.last <= promotion.cut.as_ref().map(log_id_from_proto);
        is_not_ahead && self.fixed_index <= self.shared_index(promotion)
            || planted::is(Bug::PromotedFromBehind)
    }
}

impl Promotions {
    pub(super) fn new(
        election: Arc<Election>,
        read_index: ReadIndexService,
        startup_gate: StartupGate,
    ) -> Arc<Self> {
        let this = Self {
            election,
            read_index,
            startup_gate,
            stepping: Mutex::default(),
            announced: CancellationToken::new(),
            failure_logged: parking_lot::Mutex::default(),
        };
        this.fence_if_departed();
        Arc::new(this)
    }

    fn parts(&self) -> &Dependencies {
        &self.election.dependencies
    }

    fn epochs(&self) -> &Epochs {
        &self.parts().roster.epochs
    }

    /// Surveys the members while this node's epoch is not settled, and whenever another epoch is met. Else it sends nothing.
    pub(super) async fn run(self: Arc<Self>) {
        self.startup_gate.opened().await;
        let mut opposed_since = None;
        while !self.parts().fence.is_fenced() {
            let state = self.epochs().state();
            if state.is_settled() && (state.epoch().number == 0 || state.record.promotion.is_some()) {
                opposed_since = None;
                self.epochs().news.notified().await;
            }
            // A survey that began in the middle of a step would be of no use.
            drop(self.stepping.lock().await);
            let epoch = self.epochs().current();
            let standings = self.survey(SURVEY_TIMEOUT).await;
            self.log_failure(self.advance(epoch, &standings, &mut opposed_since).await);
            sleep(PAUSE).await;
        }
    }

    /// Tells the members once this node has departed: the others of its site may have no link to the promoted one.
    pub(super) async fn announce_departure(self: Arc<Self>) {
        self.epochs().departed().await;
        self.survey(SURVEY_TIMEOUT).await;
        self.announced.cancel();
    }

    /// Whether this node has departed and said so. Its data can be set aside then.
    pub fn has_departed(&self) -> bool {
        self.announced.is_cancelled()
    }

    /// Records that an epoch is committed as soon as this node has applied its membership.
    pub(super) async fn watch_commits(self: Arc<Self>) {
        loop {
            self.epochs().uncommitted().await;
            sleep(COMMIT_POLL).await;
            let _one_step = self.stepping.lock().await;
            self.log_failure(self.note_commit());
        }
    }

    fn note_commit(&self) -> Result<(), Status> {
        let (state, applied) = (self.epochs().state(), self.parts().reader.membership());
        let number = state.epoch().number;
        if !state.is_committed() && applied.log_id().is_some_and(|id| number_of(id.leader_id.term) == number)
        {
            hit(Point::EpochCommitted);
            self.epochs().save(|record| record.committed = true).map_err(failed)?;
        }
        Ok(())
    }

    /// Exchanges standings with all other members, and acts on each answer as it arrives.
    pub(super) async fn survey(self: &Arc<Self>, wait: Duration) -> BTreeMap<u64, Standing> {
        let Dependencies { node_id, peers, .. } = self.parts();
        let Ok(own) = &self.standing().await else { return Standings::new() };
        let deadline = Instant::now() + wait;
        let asked = own.members.iter().filter(|member| *member != node_id).map(|member| async move {
            let theirs = peers.exchange_standings(*member, own.clone(), deadline).await.ok()?;
            self.hear(theirs.clone()).await;
            Some((*member, theirs))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    pub(super) async fn standing(&self) -> Result<Standing, Status> {
        let Dependencies { node_id, roster, fence, .. } = self.parts();
        let (log, state) = (self.log().await?, self.epochs().state());
        let voters: BTreeSet<u64> = log.membership.membership().voter_ids().collect();
        let committed = roster.committed();
        let members = log.membership.membership().nodes().chain(committed.membership().nodes());
        let members: BTreeSet<u64> = members.map(|(member, _)| *member).collect();
        Ok(Standing {
            committed: state.is_committed(),
            epoch: state.record.epoch,
            ballot: state.ballot.max(state.epoch().number),
            invites: state.is_unopposed && state.active().is_some(),
            last_log_id: log.last.as_ref().map(log_id_to_proto),
            has_leader: self.has_leader(&state),
            fenced: fence.is_fenced(),
            votes: voters.contains(node_id),
            reached_voters: roster.health.reached().into_keys().filter(|id| voters.contains(id)).collect(),
            members: members.into_iter().collect(),
            promotion: state.record.promotion,
            superseded_by: state.record.departure.and_then(|departure| departure.promotion),
        })
    }

    fn has_leader(&self, state: &State) -> bool {
        let memory = LEADER_MEMORY + self.parts().roster.health.call_grace();
        state.is_settled() && self.read_index.age().is_some_and(|age| age < memory)
    }

    /// Asks Raft itself, since its metrics lag.
    async fn log(&self) -> Result<Log, Status> {
        let read = self.parts().raft.with_raft_state(|raft| {
            let ends = history::leader_ends(raft.log_ids.last().copied(), |index| raft.log_ids.get(index));
            let committed = raft.local_committed().map_or(0, LogId::index);
            let memberships =
                (raft.membership_state.effective().clone(), raft.membership_state.committed().clone());
            (raft.vote_ref().leader_id.term, ends, committed, memberships)
        });
        let (term, ends, committed_index, (membership, fallback)) = read.await.map_err(failed)?;
        let state = self.epochs().state();
        let own = CommittedPrefix { epoch: Some(state.epoch()), index: committed_index };
        let own = state.is_committed().then_some(own);
        let earlier = state.record.promotion.and_then(|promotion| promotion.history).unwrap_or_default();
        // This node may not have all that the founder had.
        let within =
            |prefix: CommittedPrefix| CommittedPrefix { index: prefix.index.min(committed_index), ..prefix };
        let committed = earlier.committed.into_iter().map(within).chain(own).collect();
        Ok(Log {
            term,
            last: ends.first().copied(),
            // Raft can take back only the newest membership.
            fixed_index: committed_index.max(log_index(&fallback).unwrap_or(0)),
            history: History { ends: ends.iter().map(log_id_to_proto).collect(), committed },
            membership,
        })
    }

    /// Acts on the standing of a member. In a task of its own, so that a caller that is cancelled leaves no step half made.
    pub(super) async fn hear(self: &Arc<Self>, theirs: Standing) {
        let (promotion, is_committed) = match theirs {
            _ if self.parts().fence.is_fenced() => return,
            Standing { superseded_by: Some(promotion), .. }
            | Standing { promotion: Some(promotion), committed: true, .. } => (promotion, true),
            Standing { promotion: Some(promotion), invites: true, .. } => (promotion, false),
            _ => return,
        };
        let this = Arc::clone(self);
        let met = tokio::spawn(async move { this.meet(promotion, is_committed).await });
        let mut fenced = self.parts().fence.watch();
        tokio::select! {
            biased;
            met = met => self.log_failure(met.unwrap_or_else(|error| Err(failed(error)))),
            // Its departure may wait for the disk.
            _ = fenced.wait_for(|fenced| *fenced) => {}
        }
    }

    /// Enters the promotion's epoch if this node can. If it cannot, and that epoch is committed, the node departs.
    async fn meet(&self, promotion: Promotion, is_committed: bool) -> Result<(), Status> {
        let Dependencies { node_id, fence, .. } = self.parts();
        let _one_step = self.stepping.lock().await;
        let (state, epoch) = (self.epochs().state(), promotion.epoch());
        if epoch < state.epoch() || !(1..=NUMBER_MAX).contains(&epoch.number) || fence.is_fenced() {
            return Ok(());
        }
        if epoch == state.epoch() {
            let learn = |record: &mut EpochRecord| {
                record.committed |= is_committed;
                record.promotion.get_or_insert(promotion);
            };
            return self.epochs().save(learn).map_err(failed);
        }
        let is_free = epoch.number > state.epoch().number && epoch.number >= state.ballot;
        let is_willing = is_committed || !self.has_leader(&state) || planted::is(Bug::PromotedWhileAnswering);
        if is_free && is_willing && promotion.voters.contains(node_id) && self.log().await?.fits(&promotion) {
            if !self.startup_gate.is_open() {
                // Its data may be an older copy.
                return Ok(());
            }
            if !is_committed {
                self.epochs().check_disk().map_err(failed)?;
            }
            // A message that was on its way to Raft may have changed the log.
            if self.leave_for(epoch.number).await?.fits(&promotion) {
                return self.enter(promotion, is_committed);
            }
        }
        if is_committed && !planted::is(Bug::OldSiteNotFenced) {
            let shared_index = self.log().await?.shared_index(&promotion);
            self.depart(Departure { epoch: Some(epoch), promotion: Some(promotion), shared_index }).await;
        }
        Ok(())
    }

    /// Begins a promotion from this node's log, or only describes it.
    pub(super) async fn found(self: &Arc<Self>, request: FoundEpochRequest) -> Result<Promotion, Status> {
        let this = Arc::clone(self);
        let founded = tokio::spawn(async move {
            let _one_step = this.stepping.lock().await;
            let state = this.epochs().state();
            if request.number <= state.ballot.max(state.epoch().number) {
                return Err(Status::failed_precondition("another promotion is under way"));
            }
            if this.has_leader(&state) && !planted::is(Bug::PromotedWhileAnswering) {
                return Err(Status::failed_precondition("it has a leader"));
            }
            let draft = this.draft(&request, this.log().await?)?;
            if request.dry_run {
                return Ok(draft);
            }
            this.epochs().check_disk().map_err(failed)?;
            let promotion = this.draft(&request, this.leave_for(request.number).await?)?;
            this.enter(promotion.clone(), false).map(|()| promotion)
        });
        founded.await.map_err(failed)?
    }

    fn draft(&self, request: &FoundEpochRequest, log: Log) -> Result<Promotion, Status> {
        let Dependencies { node_id, reader, clock, fence, .. } = self.parts();
        let voters = members_of(&log.membership, &request.zone);
        if !voters.contains(node_id) || fence.is_fenced() {
            return Err(Status::failed_precondition("it is no member of the zone"));
        }
        if request.number > NUMBER_MAX {
            return Err(Status::failed_precondition(
                "the cluster has used up its epochs: restore a backup into a new one",
            ));
        }
        // A repeated promotion has no more of the old site than the first had, whatever the zone has written since.
        let is_repeated = log.membership.membership().voter_ids().all(|voter| voters.contains(&voter));
        let earlier = self.epochs().promotion().filter(|earlier| is_repeated && earlier.zone == request.zone);
        // Whatever this node's clock says, the epoch must outrank those that it follows.
        let after_ms = request.after_ms.max(self.epochs().current().began_ms);
        let began_ms = clock.now_ms(reader.applied_time_ms()).max(after_ms.saturating_add(1));
        Ok(Promotion {
            epoch: Some(Epoch { began_ms, number: request.number, founder: *node_id }),
            zone: request.zone.clone(),
            voters,
            cut: log.last.as_ref().map(log_id_to_proto),
            history: Some(log.history),
            complete_until_ms: earlier.map_or(self.complete_until_ms(), |earlier| earlier.complete_until_ms),
        })
    }

    /// This node has all writes that were acknowledged before this time of the cluster.
    pub fn complete_until_ms(&self) -> u64 {
        let Dependencies { reader, clock, .. } = self.parts();
        let applied_ms = reader.applied_time_ms();
        let now_ms = clock.now_ms(applied_ms);
        applied_ms.max(self.read_index.age().map_or(0, |age| now_ms.saturating_sub(age.as_millis() as u64)))
    }

    /// Leaves all epochs below `number` for good. Returns the log, which is on disk, and which none of them can change any more.
    async fn leave_for(&self, number: u64) -> Result<Log, Status> {
        self.epochs().set_ballot(number);
        self.epochs().news.notify_one();
        let vote = self.vote_for_nobody(first_term(number)).await?;
        let ballot = number_of(vote.leader_id.term);
        self.epochs().set_ballot(ballot);
        if ballot != number {
            return Err(Status::unavailable("a new leader has called meanwhile"));
        }
        hit(Point::EpochVoted);
        self.log().await
    }

    /// Returns the vote that Raft has afterwards.
    async fn vote_for_nobody(&self, term: u64) -> Result<Vote, Status> {
        let leader_id = LeaderId { term, node_id: NOBODY };
        let request = VoteRequest::new(Vote { leader_id, committed: false }, Some(LogId::new(leader_id, 0)));
        Ok(self.election.vote(request).await.map_err(failed)?.vote)
    }

    fn enter(&self, promotion: Promotion, committed: bool) -> Result<(), Status> {
        let (epoch, cut) = (promotion.epoch(), promotion.cut_index());
        tracing::warn!(
            zone = promotion.zone,
            epoch = epoch.number,
            cut,
            "this node takes part in the promotion of its zone"
        );
        self.parts().roster.forget_vouched();
        self.epochs().set_unopposed(true);
        let entered =
            EpochRecord { epoch: Some(epoch), promotion: Some(promotion), committed, departure: None };
        self.epochs().save(|record| *record = entered).map_err(failed)?;
        hit(Point::EpochEntered);
        Ok(())
    }

    /// Takes the step that follows from a whole survey, which was made in `epoch`, if that is not settled.
    async fn advance(
        &self,
        epoch: Epoch,
        standings: &Standings,
        opposed_since: &mut Option<Instant>,
    ) -> Result<(), Status> {
        let node_id = self.parts().node_id;
        let _one_step = self.stepping.lock().await;
        let log = self.log().await?;
        self.note_commit()?;
        let state = self.epochs().state();
        if !state.is_in_promotion() || state.epoch() != epoch || self.parts().fence.is_fenced() {
            return Ok(());
        }
        let voters = state.record.promotion.as_ref().map_or(&[][..], |promotion| &promotion.voters);
        let has_entry = !state.is_committed()
            && log.last.is_some_and(|last| number_of(last.leader_id.term) == epoch.number);
        let working =
            standings.values().filter(|theirs| theirs.has_leader && Some(theirs.epoch()) != state.active());
        // An epoch that this node knows to be superseded is no way back.
        let working = working.filter(|theirs| theirs.epoch() >= state.record.last_committed());
        if let Some(rival) = working
            .max_by_key(|theirs| (theirs.epoch(), theirs.promotion.is_some()))
            .filter(|_| !planted::is(Bug::PromotedWhileAnswering))
        {
            self.epochs().set_unopposed(false);
            // A voter that does not answer may have committed the entry with this node's help.
            let is_missing = |voter: &u64| {
                *voter != node_id && !standings.contains_key(voter) && rival.members.contains(voter)
            };
            let is_due = opposed_since.get_or_insert_with(Instant::now).elapsed() >= WITHDRAWAL_DELAY;
            if is_due && !(has_entry && voters.iter().any(is_missing)) {
                // If the rival is another promotion, this log may have writes that it lacks.
                let promotion =
                    rival.promotion.clone().filter(|_| rival.epoch() > state.record.last_committed());
                let shared_index = promotion.as_ref().map_or(0, |promotion| log.shared_index(promotion));
                self.depart(Departure { epoch: Some(rival.epoch()), promotion, shared_index }).await;
            }
            return Ok(());
        }
        *opposed_since = None;
        // Of two zones that are promoted at once, the one that would be fenced waits.
        let is_outbid = standings
            .iter()
            .any(|(id, theirs)| theirs.epoch() > epoch && theirs.invites && !voters.contains(id));
        self.epochs().set_unopposed(!is_outbid);
        let has_entered = |voter: &&u64| standings.get(voter).is_some_and(|theirs| theirs.epoch() == epoch);
        let is_elected =
            epoch.founder == node_id && 1 + voters.iter().filter(has_entered).count() > voters.len() / 2;
        if is_elected && !is_outbid && !has_entry && state.active().is_some() {
            self.append_membership(epoch, voters, &log).await?;
        }
        Ok(())
    }

    /// Appends the first entry of the epoch, as if a leader had sent it. The other members stay, without a vote.
    async fn append_membership(&self, epoch: Epoch, voters: &[u64], log: &Log) -> Result<(), Status> {
        let placed = |(node_id, node): (&u64, &Node)| {
            let suffrage = if voters.contains(node_id) { Suffrage::Voter } else { Suffrage::NonVoter };
            (*node_id, Node { suffrage, ..node.clone() })
        };
        let nodes: BTreeMap<u64, Node> = log.membership.membership().nodes().map(placed).collect();
        let membership = Membership::new(vec![voters.iter().copied().collect()], nodes).map_err(failed)?;
        let author = LeaderId { term: first_term(epoch.number), node_id: epoch.founder };
        let log_id = LogId::new(author, log.last.map_or(0, |last| last.index() + 1));
        let request = AppendEntriesRequest {
            vote: Vote { leader_id: LeaderId { term: log.term + 1, node_id: NOBODY }, committed: true },
            prev_log_id: log.last,
            entries: vec![Entry { log_id, payload: EntryPayload::Membership(membership) }],
            leader_commit: None,
        };
        self.parts().raft.append_entries(request).await.map_err(failed)?.map_err(failed)?;
        hit(Point::EpochAppended);
        // Else the node would believe in that leader until the election.
        self.vote_for_nobody(log.term + 2).await.map(drop)
    }

    async fn depart(&self, departure: Departure) {
        while let Err(error) = self.epochs().save(|record| record.departure = Some(departure.clone())) {
            // A full disk must not keep an old site serving.
            self.parts().fence.fence_in_memory();
            tracing::error!(%error, reason = departure.reason(), "this node is fenced and cannot record that: check its disk");
            sleep(DISK_PAUSE).await;
        }
        hit(Point::EpochDeparted);
        self.fence_if_departed();
    }

    fn log_failure(&self, step: Result<(), Status>) {
        let mut logged = self.failure_logged.lock();
        if let Err(status) = step
            && logged.is_none_or(|at| at.elapsed() >= LOG_PAUSE)
        {
            *logged = Some(Instant::now());
            tracing::warn!(
                error = status.message(),
                "a step of a promotion has failed, and will be repeated"
            );
        }
    }

    fn fence_if_departed(&self) {
        if let Some(departure) = self.epochs().departure() {
            self.parts().fence.fence_in_memory();
            tracing::warn!(
                reason = departure.reason(),
                "this node is fenced: it will set its data aside, and rejoin"
            );
        }
    }
}

fn members_of(membership: &StoredMembership, zone: &str) -> Vec<u64> {
    let members = membership.membership().nodes().filter(|(_, node)| !zone.is_empty() && node.zone == zone);
    members.map(|(node_id, _)| *node_id).collect()
}

fn failed(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}
