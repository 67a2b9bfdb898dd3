//! The machine's input at each step: Raft's state, the epoch on disk, and measurements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::log::LogId;

use crate::epoch::EpochState;

/// A node ID that no node has. A leader resigns by voting for this ID. Any real candidate of the same term
/// outranks that vote.
pub const NOBODY: u64 = 0;

/// A candidate or leader. As in openraft, a term can have several, and the higher id prevails.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaderId {
    pub term: u64,
    pub node_id: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Vote {
    pub leader: LeaderId,
    /// Whether a quorum has elected `leader`.
    pub is_committed: bool,
}

#[derive(Debug)]
pub struct Situation {
    pub raft: RaftState,
    pub epoch: EpochState,
    /// Whether the node has passed its startup check, which makes sure that its data is not an older copy.
    pub takes_part: bool,
    pub is_fenced: bool,
    pub measured: Measurements,
}

#[derive(Debug)]
pub struct RaftState {
    pub vote: Vote,
    /// The last entry of each recent leader, newest first.
    pub ends: Vec<LogId>,
    pub committed_index: u64,
    /// The index up to which Raft can no longer truncate the log.
    pub fixed_index: u64,
    /// The newest membership in the log.
    pub effective: Arc<Members>,
    pub committed: Arc<Members>,
    /// The term of the newest membership that is applied.
    pub applied_membership_term: u64,
}

impl RaftState {
    pub fn last(&self) -> Option<LogId> {
        self.ends.first().copied()
    }

    /// Whether the node is a voter in the effective or the committed membership. A node may lead until the
    /// loss of its vote is committed, because until then it may have the only log that can win an election.
    pub fn may_lead(&self, node_id: u64) -> bool {
        self.effective.votes(node_id) || self.committed.votes(node_id)
    }
}

#[derive(Debug)]
pub struct Members {
    /// The sets of voters. There are two in the middle of a joint change: the old voters, then the new.
    pub voter_sets: Vec<BTreeSet<u64>>,
    /// The zone of every member, by node id.
    pub zones: BTreeMap<u64, String>,
}

impl Members {
    pub fn votes(&self, node_id: u64) -> bool {
        self.voter_sets.iter().any(|voters| voters.contains(&node_id))
    }

    /// Whether the node will be a voter once any joint change that has begun is complete.
    pub fn keeps_vote(&self, node_id: u64) -> bool {
        self.voter_sets.last().is_some_and(|voters| voters.contains(&node_id))
    }

    /// Returns the members in `zone`. The empty name matches no member.
    pub fn in_zone(&self, zone: &str) -> Vec<u64> {
        let members = self.zones.iter().filter(|(_, theirs)| !zone.is_empty() && *theirs == zone);
        members.map(|(node_id, _)| *node_id).collect()
    }
}

/// Whether the voters for which `counts` is true are a majority of each set.
pub fn is_quorum(voter_sets: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    voter_sets.iter().all(|voters| voters.iter().filter(|voter| counts(**voter)).count() > voters.len() / 2)
}

/// Estimates, and the timeouts that follow from them. Wrong values cost availability, never safety.
#[derive(Debug, Default)]
pub struct Measurements {
    /// Whether the leader has been silent for too long, or no leader was heard at all.
    pub is_leader_lost: bool,
    /// Whether a quorum has confirmed a leader within the last seconds.
    pub is_leader_confirmed: bool,
    /// The other members that answer. Those that would make the best leader come first.
    pub reached: Vec<u64>,
    /// The other members that reach fewer voters than this node does.
    pub outreached: BTreeSet<u64>,
    /// The longest round trip to a voter.
    pub round_trip: Duration,
    /// How long this node lets other voters stand for election first.
    pub turn: Duration,
    /// How long this node asks for pre-votes before it starts over.
    pub canvass_timeout: Duration,
    /// How long a first election may run undisturbed, in addition to its round trips.
    pub election_timeout: Duration,
    /// How long a leader waits for its successor to take over before it resigns.
    pub handover_timeout: Duration,
    /// An uncommitted promotion is given up when another epoch has had a leader for this long.
    pub withdrawal_delay: Duration,
    /// The cluster's time, in Unix milliseconds.
    pub now_ms: u64,
    /// The cluster's time before which all acknowledged writes are known to be at this node, in Unix
    /// milliseconds.
    pub complete_until_ms: u64,
}
