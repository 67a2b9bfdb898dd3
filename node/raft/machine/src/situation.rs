//! What the machine is shown at each step: Raft's state, the epoch on disk, and measurements.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::log::LogId;

use crate::epoch::EpochState;

/// No node has this id. A leader resigns by voting for it, which any candidate of the same term outranks.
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
    /// A quorum has elected it.
    pub is_committed: bool,
}

#[derive(Debug)]
pub struct Situation {
    pub raft: RaftState,
    pub epoch: EpochState,
    /// The node has checked that its data is no older copy.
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
    /// Raft cannot take back the entries up to this index.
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

    /// Until the loss of its vote is committed, a node may have the only log that can be elected.
    pub fn may_lead(&self, node_id: u64) -> bool {
        self.effective.votes(node_id) || self.committed.votes(node_id)
    }
}

#[derive(Debug)]
pub struct Members {
    /// Two in the middle of a joint change: the old voters and the new.
    pub voter_sets: Vec<BTreeSet<u64>>,
    /// Of all members, by node id.
    pub zones: BTreeMap<u64, String>,
}

impl Members {
    pub fn votes(&self, node_id: u64) -> bool {
        self.voter_sets.iter().any(|voters| voters.contains(&node_id))
    }

    /// Whether the node votes also after a change that has begun.
    pub fn keeps_vote(&self, node_id: u64) -> bool {
        self.voter_sets.last().is_some_and(|voters| voters.contains(&node_id))
    }

    pub fn of_zone(&self, zone: &str) -> Vec<u64> {
        let members = self.zones.iter().filter(|(_, theirs)| !zone.is_empty() && *theirs == zone);
        members.map(|(node_id, _)| *node_id).collect()
    }
}

/// Whether the voters that `counts` are a majority of each set.
pub fn is_quorum(voter_sets: &[BTreeSet<u64>], counts: impl Fn(u64) -> bool) -> bool {
    voter_sets.iter().all(|voters| voters.iter().filter(|voter| counts(**voter)).count() > voters.len() / 2)
}

/// Estimates, and the timeouts that follow from them. Wrong values cost availability, never safety.
#[derive(Debug, Default)]
pub struct Measurements {
    /// No leader has been heard for too long.
    pub is_leader_lost: bool,
    /// A quorum has confirmed a leader within the last seconds.
    pub is_leader_confirmed: bool,
    /// The other members that answer, the fittest first.
    pub reached: Vec<u64>,
    /// The longest to a voter.
    pub round_trip: Duration,
    /// How long this node lets others stand first.
    pub turn: Duration,
    pub canvass_timeout: Duration,
    /// How long a first election is left alone, beside its round trips.
    pub election_timeout: Duration,
    pub handover_timeout: Duration,
    /// A promotion that is not committed is given up when another epoch has had a leader for so long.
    pub withdrawal_delay: Duration,
    /// The cluster's time, in Unix milliseconds.
    pub now_ms: u64,
    /// This node has all writes that were acknowledged before this time.
    pub complete_until_ms: u64,
}
