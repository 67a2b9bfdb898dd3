//! Stands in for openraft, whose engine is private. It has the behaviour that
//! `node/docs/internals/consensus.md` assumes of openraft.

use conclave_consensus::{LeaderId, Vote};
use conclave_proto::log::LogId;

pub const NODES_MAX: usize = 4;

/// A set of node ids, as one bit for each id.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Nodes(u8);

impl Nodes {
    pub fn contains(self, node: u64) -> bool {
        self.0 & 1 << node != 0
    }

    pub fn with(self, node: u64) -> Self {
        Self(self.0 | 1 << node)
    }

    pub fn without(self, node: u64) -> Self {
        Self(self.0 & !(1 << node))
    }

    pub fn iter(self) -> impl Iterator<Item = u64> {
        (1..=NODES_MAX as u64).filter(move |node| self.contains(*node))
    }

    pub fn subsets(self) -> impl Iterator<Item = Self> {
        (0..=self.0).filter(move |bits| bits & self.0 == *bits).map(Self)
    }

    pub fn is_majority_of(self, voters: Self) -> bool {
        (self.0 & voters.0).count_ones() > voters.0.count_ones() / 2
    }
}

impl FromIterator<u64> for Nodes {
    fn from_iter<I: IntoIterator<Item = u64>>(nodes: I) -> Self {
        nodes.into_iter().fold(Self::default(), Self::with)
    }
}

impl std::fmt::Debug for Nodes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

/// The members of the cluster, and which of them vote. There are no joint configurations, because voters change
/// one at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Membership {
    pub voters: Nodes,
    pub members: Nodes,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Payload {
    Blank,
    Write,
    Membership(Membership),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Entry {
    pub id: LogId,
    pub payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Raft {
    pub id: u64,
    pub vote: Vote,
    /// The first entry is always a membership.
    pub log: Vec<Entry>,
    /// The index of the last entry that this node knows to be committed.
    pub commit: usize,
    pub role: Role,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Role {
    Follower,
    Candidate {
        votes: Nodes,
    },
    Leader {
        /// The nodes that are known to have the leader's whole log.
        have_log: Nodes,
        /// For each node id, the ticks since the leader sent the newest message that the node has answered.
        ages: [Option<u8>; NODES_MAX + 1],
    },
    /// A leader that neither writes nor reads, until its vote changes.
    Transferring {
        to: u64,
    },
}

impl Raft {
    pub fn last(&self) -> LogId {
        self.log[self.log.len() - 1].id
    }

    /// Returns the memberships in the log, newest first.
    pub fn memberships(&self) -> impl Iterator<Item = (LogId, Membership)> {
        self.log.iter().rev().filter_map(|entry| match entry.payload {
            Payload::Membership(membership) => Some((entry.id, membership)),
            _ => None,
        })
    }

    /// Returns the newest membership in the log, which is in effect even before it is committed.
    pub fn effective(&self) -> Membership {
        self.memberships().next().expect("the first entry is one").1
    }

    /// Returns the newest membership up to the commit index.
    pub fn applied(&self) -> (LogId, Membership) {
        self.memberships().find(|(id, _)| id.index <= self.commit as u64).expect("the first entry is one")
    }

    /// Returns the newest committed membership. A membership counts as committed as soon as another follows
    /// it.
    pub fn committed(&self) -> (LogId, Membership) {
        match self.memberships().nth(1) {
            Some((id, previous)) if id.index > self.commit as u64 => (id, previous),
            _ => self.applied(),
        }
    }

    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader { .. })
    }

    /// Returns whether the node leads, and has committed an entry of its own.
    pub fn is_established(&self) -> bool {
        let LogId { term, node_id, .. } = self.log[self.commit].id;
        self.is_leader() && LeaderId { term, node_id } == self.vote.leader
    }

    /// Adopts `vote` if it is higher than the node's own. Returns whether the node has this vote afterwards.
    pub fn accept(&mut self, vote: Vote) -> bool {
        if vote > self.vote {
            self.vote = vote;
            self.role = Role::Follower;
        }
        vote == self.vote
    }

    pub fn vote_for(&mut self, leader: LeaderId) -> bool {
        self.accept(Vote { leader, is_committed: false })
    }

    /// Starts an election in the next term. Does not check that the node is a voter.
    pub fn elect(&mut self) {
        if matches!(self.role, Role::Follower | Role::Candidate { .. }) {
            self.vote_for(LeaderId { term: self.vote.leader.term + 1, node_id: self.id });
            self.role = Role::Candidate { votes: Nodes::default() };
            self.count_vote(self.id);
        }
    }

    pub fn count_vote(&mut self, voter: u64) {
        let Role::Candidate { votes } = self.role else { return };
        let votes = votes.with(voter);
        self.role = Role::Candidate { votes };
        if votes.is_majority_of(self.effective().voters) {
            self.vote.is_committed = true;
            self.role = Role::Leader { have_log: Nodes::default(), ages: Default::default() };
            self.propose(Payload::Blank);
        }
    }

    pub fn append(&mut self, author: LeaderId, payload: Payload) {
        let id = LogId { term: author.term, node_id: author.node_id, index: self.log.len() as u64 };
        self.log.push(Entry { id, payload });
    }

    pub fn propose(&mut self, payload: Payload) {
        if let Role::Leader { have_log, .. } = &mut self.role {
            *have_log = Nodes::default();
            self.append(self.vote.leader, payload);
            self.count_copy(self.id);
        }
    }

    /// Records that `node` has this leader's whole log, and commits the log once a majority has it.
    pub fn count_copy(&mut self, node: u64) {
        let voters = self.effective().voters;
        let last = self.log.len() - 1;
        if let Role::Leader { have_log, .. } = &mut self.role
            && self.commit < last
        {
            *have_log = have_log.with(node);
            if have_log.is_majority_of(voters) {
                *have_log = Nodes::default();
                self.commit = last;
            }
        }
    }

    /// Adopts the leader's log. Entries are sent before they are committed, so only a later message can
    /// report their commit.
    pub fn replicate(&mut self, log: &[Entry], commit: usize) {
        if self.log.starts_with(log) {
            self.commit = self.commit.max(commit);
        } else {
            self.log = log.to_vec();
            self.commit = self.commit.min(log.len() - 1);
        }
    }

    /// Returns the ticks since the leader sent the newest message that a quorum has answered. Returns `None`
    /// if there is no such message, or the node does not lead.
    pub fn quorum_age(&self) -> Option<u8> {
        let Role::Leader { mut ages, .. } = self.role else { return None };
        ages[self.id as usize] = Some(0);
        let voters = self.effective().voters;
        let is_enough = |limit: &u8| {
            let answered =
                voters.iter().filter(|voter| ages[*voter as usize].is_some_and(|age| age <= *limit));
            answered.collect::<Nodes>().is_majority_of(voters)
        };
        ages.into_iter().flatten().filter(is_enough).min()
    }

    /// Restarts as after a power cut. The node keeps its log and the leader that it voted for, but forgets that
    /// the vote and the entries were committed.
    pub fn restart(&mut self) {
        self.vote.is_committed = false;
        self.commit = 0;
        self.role = Role::Follower;
    }
}
