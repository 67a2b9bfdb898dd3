//! Lists and changes the members of the cluster. A new node first becomes a learner, and a voter only once it
//! has caught up. Changes are made one at a time.
//!
//! All changes are made by the leader and are idempotent: repeating a change completes it, even if a leader
//! died halfway through it. A node id is never given to another node, because it stands for one log.

pub mod guard;
pub mod placement;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_consensus::Machine;
use conclave_node_certificates::KeyPin;
use conclave_storage::Raft;
use conclave_storage::types::{ChangeMembers, ClientWriteError, Node, RaftError};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::ChangeMembershipError;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use self::guard::{POLL, UnfitMembers};
use crate::dependencies::Dependencies;
use crate::leadership::Leadership;
use crate::{Peers, Proposer};

/// How long a change may wait for a quorum: it has two entries, and each may wait for several slow syncs.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long another node may take to become leader. Its own vote, the other nodes' votes and its first entry
/// are synced one after the other.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(20);

/// Why a membership change was not made, or why it is unknown whether it was.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The change was not made, because this node is not the leader, or no longer is. Repeat it at the leader.
    #[error("this node is not the leader")]
    NotLeader,
    #[error("node {0} is not a member")]
    NotMember(u64),
    #[error("this is the cluster's only voter: add another node first, or promote one")]
    LastVoter,
    #[error(
        "this would stop the cluster, so nothing was changed: only {living} of the {voters} remaining \
         voters would work, which is not a majority. {unfit}. First repair that, or remove what is lost \
         for good: {}",
        .unfit.removals()
    )]
    NoMajorityLeft { living: usize, voters: usize, unfit: UnfitMembers },
    /// The change itself cannot be made without these unfit members.
    #[error("the membership cannot be changed now: {0}. Repair that, and try again")]
    NotNow(UnfitMembers),
    #[error("no other voter can become the leader, so nothing was changed: {0}. Repair that first")]
    NoSuccessor(UnfitMembers),
    #[error("no other voter has taken over the leadership in time: see 'conclave members'")]
    NotTakenOver,
    #[error(
        "{0} is pending: it is in the log, and can still take effect when enough voters are back. Start the \
         nodes that are down, and then see 'conclave members'"
    )]
    Pending(String),
    /// The change may have been made: repeat it.
    #[error("the change was not confirmed in time: {0}")]
    Unknown(String),
    #[error("raft refused the change: {0}")]
    Refused(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Leader,
    Voter,
    /// The member replicates the log, but does not vote.
    Learner,
}

/// A member as this node sees it. Only the leader knows a member's progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub node_id: u64,
    pub node: Node,
    pub role: Role,
    /// The last log index that the member is known to have stored.
    pub last_log_index: Option<u64>,
    /// The time since the member last answered the leader.
    pub last_contact: Option<Duration>,
}

impl Member {
    /// Whether the member is meant to vote, but is still a learner.
    pub fn awaits_vote(&self) -> bool {
        self.role == Role::Learner && self.node.suffrage.is_voter()
    }

    /// Whether the member still votes, but is no longer meant to.
    pub fn awaits_demotion(&self) -> bool {
        self.role != Role::Learner && !self.node.suffrage.is_voter()
    }
}

/// Lists and changes the members. Cheap to clone.
#[derive(Clone)]
pub struct Membership {
    node_id: u64,
    raft: Raft,
    /// Held during a change, so that the next change begins only when this one is committed.
    changing: Arc<Mutex<()>>,
    /// The members that should lead, as set by `prefer_leaders`.
    preferred: Arc<parking_lot::Mutex<BTreeSet<u64>>>,
    leadership: Arc<Leadership>,
    peers: Peers,
    proposer: Proposer,
}

/// The right to change the membership.
struct Changing<'a> {
    leadership: &'a Leadership,
    _one_at_a_time: MutexGuard<'a, ()>,
}

impl Drop for Changing<'_> {
    fn drop(&mut self) {
        self.leadership.with(Machine::end_change);
        self.leadership.request_step();
    }
}

impl Membership {
    pub(crate) fn new(dependencies: Dependencies, proposer: Proposer) -> Self {
        let Dependencies { node_id, raft, leadership, peers, .. } = dependencies;
        Self {
            node_id,
            raft,
            leadership,
            peers,
            proposer,
            changing: Arc::default(),
            preferred: Arc::default(),
        }
    }

    /// Lists all members in the order of their ids. A voter counts as a voter until its removal is committed.
    pub fn members(&self) -> Vec<Member> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let membership = metrics.membership_config.membership();
        let committed = metrics.committed_membership_config.membership();

        // A voter whose removal is not committed yet is still listed, with its record from the committed membership.
        let voters: BTreeSet<u64> = membership.voter_ids().chain(committed.voter_ids()).collect();
        let nodes: BTreeMap<_, _> = committed
            .nodes()
            .filter(|(node_id, _)| voters.contains(node_id))
            .chain(membership.nodes())
            .collect();

        let member = |(node_id, node): (&u64, &Node)| {
            let role = if metrics.current_leader == Some(*node_id) {
                Role::Leader
            } else if voters.contains(node_id) {
                Role::Voter
            } else {
                Role::Learner
            };

            let (last_log_index, last_contact) = if *node_id == metrics.id {
                (metrics.last_log_index, Some(Duration::ZERO))
            } else {
                let stored = metrics.replication.as_ref().and_then(|all| all.get(node_id)).copied().flatten();
                let heard = metrics.heartbeat.as_ref().and_then(|all| all.get(node_id)).copied().flatten();
                (stored.map(|log_id| log_id.index()), heard.map(|at| at.into_inner().elapsed()))
            };
            Member { node_id: *node_id, node: node.clone(), role, last_log_index, last_contact }
        };
        nodes.into_iter().map(member).collect()
    }

    /// Returns the sets of voters, each of which must give a majority. There are two during a joint change:
    /// the old voters, then the new.
    pub fn quorum_sets(&self) -> Vec<BTreeSet<u64>> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.membership_config.membership().get_joint_config().clone()
    }

    /// The voters, as they are after a pending change.
    pub fn voters(&self) -> BTreeSet<u64> {
        self.quorum_sets().pop().unwrap_or_default()
    }

    /// Returns the member whose change has begun and is not complete, and the kind of change: "removal",
    /// "demotion" or "promotion".
    pub fn pending(&self) -> Option<(u64, &'static str)> {
        // The voters are compared with those of the committed membership. Looking for a joint configuration is
        // not enough, because Raft skips it if every old majority overlaps every new one.
        let committed = self.raft.metrics().borrow_watched().committed_membership_config.clone();
        let before = committed.membership().get_joint_config().first()?;
        let after = self.voters();
        let node_id = *before.symmetric_difference(&after).next()?;

        let kind = if !before.contains(&node_id) {
            "promotion"
        } else if self.is_meant_to_vote(node_id) {
            "removal"
        } else {
            "demotion"
        };
        Some((node_id, kind))
    }

    /// Describes [`Membership::pending`] for a message to the operator.
    pub fn pending_text(&self) -> Option<String> {
        self.pending().map(|(node_id, change)| format!("the {change} of {}", self.name(node_id)))
    }

    /// Returns the member's name for a message, or its ID if it is not known as a member.
    pub fn name(&self, node_id: u64) -> String {
        self.node(node_id).map_or_else(|| format!("node {node_id}"), |node| node.name)
    }

    /// Makes this node a new cluster of one. Does nothing if it has a log already.
    ///
    /// # Errors
    /// [`MembershipError::Refused`] if Raft has stopped.
    pub async fn initialize(&self, node: Node) -> Result<(), MembershipError> {
        let initialized = self.raft.is_initialized().await.map_err(|error| refused_error(&error))?;
        if initialized {
            return Ok(());
        }
        self.raft
            .initialize(BTreeMap::from([(self.node_id, node)]))
            .await
            .map_err(|error| refused_error(&error))
    }

    /// Adds a node as a learner, which replicates the log but does not vote. If the node is a member already,
    /// updates its addresses and zone instead.
    pub async fn add_learner(&self, node_id: u64, node: Node) -> Result<(), MembershipError> {
        let _one_at_a_time = self.begin_change().await?;
        match self.node(node_id) {
            Some(known) => self.relocate(node_id, &known, node).await,
            None => self.change(ChangeMembers::AddNodes(BTreeMap::from([(node_id, node)]))).await,
        }
    }

    /// Makes a learner a voter, if it has caught up. Does nothing unless it is meant to vote.
    ///
    /// # Errors
    /// [`MembershipError::NotNow`] if the learner or a majority of the voters does not work, besides the errors
    /// that all changes have.
    pub async fn promote(&self, node_id: u64) -> Result<(), MembershipError> {
        let _one_at_a_time = self.begin_change().await?;
        let member = self.member(node_id).ok_or(MembershipError::NotMember(node_id))?;
        if !member.awaits_vote() {
            return Ok(());
        }

        let new = BTreeSet::from([node_id]);
        self.check_voters_alive(&(&self.voters() | &new)).await?;
        self.change(ChangeMembers::AddVoterIds(new)).await
    }

    /// Completes a joint change that was left half made. Until then, every decision also needs a majority of
    /// the old voters.
    pub async fn complete(&self) -> Result<(), MembershipError> {
        self.check_leader()?;
        if self.is_joint() {
            drop(self.begin_change().await?);
        }
        Ok(())
    }

    /// Removes a node. Once the removal is committed, no member answers that node.
    ///
    /// A leader that is to remove itself hands over and leaves the removal to its successor.
    ///
    /// # Errors
    /// After such a handover, the error is [`MembershipError::NotLeader`]. The caller repeats the removal at
    /// the new leader.
    pub async fn remove(&self, node_id: u64) -> Result<(), MembershipError> {
        self.remove_after(node_id, std::future::ready(Ok(()))).await
    }

    /// Removes a node as [`Membership::remove`] does, but runs `first` just before the change. `first` runs
    /// only if the removal has passed its checks.
    pub async fn remove_after<E: From<MembershipError>>(
        &self,
        node_id: u64,
        first: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        let one_at_a_time = self.begin_change().await?;
        let Some(member) = self.member(node_id) else { return Ok(()) };

        let removed = BTreeSet::from([node_id]);
        let change = if member.role == Role::Learner {
            ChangeMembers::RemoveNodes(removed)
        } else {
            let goal = &self.voters() - &removed;
            if goal.is_empty() {
                return Err(MembershipError::LastVoter.into());
            }
            self.check_voters_alive(&goal).await?;
            ChangeMembers::RemoveVoters(removed)
        };

        // A leader leaves its own removal to its successor. It first releases the right to change the
        // membership, because the handover would otherwise wait for that.
        if node_id == self.node_id {
            drop(one_at_a_time);
            self.transfer_leadership().await?;
            return Err(MembershipError::NotLeader.into());
        }

        first.await?;
        Ok(self.change(change).await?)
    }

    /// Writes a member's new addresses and zone into the membership.
    pub async fn update_address(&self, node_id: u64, node: Node) -> Result<(), MembershipError> {
        let _one_at_a_time = self.begin_change().await?;
        let known = self.node(node_id).ok_or(MembershipError::NotMember(node_id))?;
        self.relocate(node_id, &known, node).await
    }

    /// Pins the node's current key in the membership. Once that is committed, no member accepts an earlier
    /// key of the node.
    pub async fn pin_key(&self, node_id: u64, key: KeyPin) -> Result<(), MembershipError> {
        let _one_at_a_time = self.begin_change().await?;
        let known = self.node(node_id).ok_or(MembershipError::NotMember(node_id))?;
        let pinned = KeyPin::parse(&known.key_pin);
        if pinned.is_some_and(|pin| pin.origin.generation >= key.origin.generation) {
            return Ok(());
        }

        let node = Node { key_pin: key.to_string(), ..known };
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(node_id, node)]))).await
    }

    /// Replaces a member's record by `node`, but keeps its suffrage and key pin, because the caller may have
    /// read those before another change.
    async fn relocate(&self, node_id: u64, known: &Node, node: Node) -> Result<(), MembershipError> {
        let node = Node { suffrage: known.suffrage, key_pin: known.key_pin.clone(), ..node };
        if node == *known {
            return Ok(());
        }
        self.change(ChangeMembers::SetNodes(BTreeMap::from([(node_id, node)]))).await
    }

    /// Hands leadership to a voter that answers, is unsealed and has the log, and waits until another node leads.
    ///
    /// # Errors
    /// [`MembershipError::LastVoter`] if there is no other voter, [`MembershipError::NoSuccessor`] if no other
    /// voter qualifies, [`MembershipError::NotTakenOver`] after a timeout, or [`MembershipError::NotLeader`].
    pub async fn transfer_leadership(&self) -> Result<(), MembershipError> {
        loop {
            self.check_leader()?;
            let successor = self.find_successor(&self.voters()).await?;
            match self.transfer_leadership_to(successor).await {
                // The successor has lost its vote meanwhile, so choose another.
                Err(MembershipError::NotMember(_)) => {}
                outcome => return outcome,
            }
        }
    }

    /// Hands leadership to `node_id`, and waits until another node leads. Does nothing if `node_id` is this
    /// node.
    ///
    /// # Errors
    /// [`MembershipError::NotMember`] if `node_id` is no voter, [`MembershipError::NotTakenOver`] after a
    /// timeout, or [`MembershipError::NotLeader`].
    pub async fn transfer_leadership_to(&self, node_id: u64) -> Result<(), MembershipError> {
        self.check_leader()?;
        if node_id == self.node_id {
            return Ok(());
        }
        timeout(TRANSFER_TIMEOUT, self.hand_over(node_id)).await.unwrap_or(Err(MembershipError::NotTakenOver))
    }

    /// Tells the consensus machine to hand over to `node_id`, and polls until the outcome is known.
    async fn hand_over(&self, node_id: u64) -> Result<(), MembershipError> {
        let begun = self.leadership.ask(move |machine, situation| {
            machine.hand_over(situation, node_id);
            situation.raft.vote.leader.term
        });
        let term = begun.await.map_err(|_| MembershipError::NotLeader)?;

        loop {
            sleep(POLL).await;
            let stays = self.leadership.with(|machine| machine.stays_leader());
            let now = self.raft.server_metrics().borrow_watched().clone();
            match now.current_leader {
                Some(leader) if leader != self.node_id => return Ok(()),
                // This node was elected again. The caller repeats its request, as after any election.
                Some(_) if now.vote.leader_id.term > term => return Err(MembershipError::NotLeader),
                // The consensus machine has dropped the handover, because the successor is no voter.
                Some(_) if stays => return Err(MembershipError::NotMember(node_id)),
                _ => {}
            }
        }
    }

    /// Fails unless this node is the leader.
    fn check_leader(&self) -> Result<(), MembershipError> {
        if self.raft.is_leader() { Ok(()) } else { Err(MembershipError::NotLeader) }
    }

    fn is_joint(&self) -> bool {
        let metrics = self.raft.server_metrics();
        metrics.borrow_watched().membership_config.membership().get_joint_config().len() > 1
    }

    fn node(&self, node_id: u64) -> Option<Node> {
        self.member(node_id).map(|member| member.node)
    }

    fn member(&self, node_id: u64) -> Option<Member> {
        self.members().into_iter().find(|member| member.node_id == node_id)
    }

    /// Acquires the right to change the membership. Waits for the previous change, and completes it if a
    /// leader died halfway through it.
    async fn begin_change(&self) -> Result<Changing<'_>, MembershipError> {
        let guard = Changing { leadership: &self.leadership, _one_at_a_time: self.changing.lock().await };
        self.check_leader()?;

        // The consensus machine refuses a change once this node has begun to hand over or to resign.
        let may_begin = timeout(CHANGE_TIMEOUT, self.leadership.ask(Machine::begin_change)).await;
        if !matches!(may_begin, Ok(Ok(true))) {
            return Err(MembershipError::NotLeader);
        }

        if self.is_joint() {
            let leaving =
                self.quorum_sets().first().map(|before| before - &self.voters()).unwrap_or_default();
            let is_demotion = leaving.iter().any(|voter| !self.is_meant_to_vote(*voter));
            // Any change ends a joint configuration. This one adds an empty set of voters, and so has no other
            // effect.
            self.change_and_retain(ChangeMembers::AddVoterIds(BTreeSet::new()), is_demotion).await?;
        }
        Ok(guard)
    }

    async fn change(&self, change: ChangeMembers) -> Result<(), MembershipError> {
        self.change_and_retain(change, false).await
    }

    /// Commits a change, and waits until Raft's metrics show it. `retain` says whether nodes that lose their
    /// vote stay as learners.
    async fn change_and_retain(&self, change: ChangeMembers, retain: bool) -> Result<(), MembershipError> {
        let deadline = Instant::now() + CHANGE_TIMEOUT;
        let pending = || {
            MembershipError::Pending(
                self.pending_text().unwrap_or_else(|| "a change of the membership".to_owned()),
            )
        };

        match timeout_at(deadline, self.raft.change_membership(change, retain)).await {
            Ok(Ok(written)) => {
                // Raft may answer before its metrics show the change. Wait for the metrics, because the next
                // change is decided from them.
                let wait = self.raft.wait(Some(CHANGE_TIMEOUT));
                let shown = wait.metrics(
                    |now| *now.committed_membership_config.log_id() >= Some(written.log_id),
                    "the change shows",
                );
                shown.await.map(drop).map_err(|_| pending())
            }
            Ok(Err(RaftError::APIError(error))) => Err(match error {
                ClientWriteError::ForwardToLeader(_) => MembershipError::NotLeader,
                ClientWriteError::LogEntryDiscarded(_) => MembershipError::Unknown(error.to_string()),
                ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => pending(),
                // This node cannot act as the leader yet, because the first entry of its term is not
                // committed.
                ClientWriteError::ChangeMembershipError(ChangeMembershipError::UncommittedLeaderLog(_)) => {
                    MembershipError::NotLeader
                }
                _ => MembershipError::Refused(error.to_string()),
            }),
            Ok(Err(RaftError::Fatal(error))) => Err(MembershipError::Unknown(error.to_string())),
            Err(_) => Err(pending()),
        }
    }
}

fn refused_error(error: &impl std::fmt::Display) -> MembershipError {
    MembershipError::Refused(error.to_string())
}
