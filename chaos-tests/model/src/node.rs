//! One node: the server's own [`Machine`], with stand-ins for Raft, the disk and the driver.

use std::time::Duration;

use conclave_consensus::epoch::{EpochState, first_term};
use conclave_consensus::history::leader_ends;
use conclave_consensus::{
    Action, LEASE_MAX, LeaderId, Machine, Measurements, NOBODY, PROMISE_MAX, RaftState, Settings, Situation,
};

use crate::bounds::Bounds;
use crate::raft::{Membership, Nodes, Payload, Raft, Role};

/// A timeout that ends with the next tick. Any number of other moves may come first.
const NEXT_TICK: Duration = Duration::from_nanos(1);

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Node {
    pub machine: Machine,
    pub raft: Raft,
    pub epoch: EpochState,
    /// An action that the machine has decided on, and that is not carried out yet. Meanwhile Raft's messages
    /// arrive, but the machine takes no step.
    pub action: Option<Action>,
    /// A candidate that Raft has voted for, and that has not been told yet.
    pub held_vote: Option<LeaderId>,
    pub change: Option<Change>,
    /// The cluster's time when this node last founded an epoch.
    pub now_ms: u64,
    /// Whether this node's measurements say that every other node reaches fewer voters.
    pub outreaches_all: bool,
}

/// The progress of a membership change that the machine has allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Change {
    Begun,
    Proposed,
}

impl Node {
    pub fn start(raft: Raft, epoch: EpochState, settings: Settings, bounds: &Bounds) -> Self {
        let mut machine = Machine::start(raft.id, settings, raft.vote.leader, Duration::ZERO);
        if !bounds.has_leases() {
            machine.advance(PROMISE_MAX);
        }
        Self {
            machine,
            raft,
            epoch,
            action: None,
            held_vote: None,
            change: None,
            now_ms: 0,
            outreaches_all: false,
        }
    }

    /// Returns what the server's driver would show the machine about this node.
    pub fn situation(&self, bounds: &Bounds, is_leader_lost: bool) -> Situation {
        let raft = &self.raft;
        let (committed_at, committed) = raft.committed();
        let others = bounds.nodes().without(raft.id);
        let outreached = if self.outreaches_all { others } else { Nodes::default() };
        Situation {
            raft: RaftState {
                vote: raft.vote,
                ends: leader_ends(Some(raft.last()), |index| Some(raft.log[index as usize].id)),
                committed_index: raft.commit as u64,
                fixed_index: committed_at.index.max(raft.commit as u64),
                effective: bounds.members(raft.effective()),
                committed: bounds.members(committed),
                applied_membership_term: raft.applied().0.term,
            },
            epoch: self.epoch.clone(),
            takes_part: true,
            is_fenced: self.epoch.record.departure.is_some(),
            // The other durations are zero, which restricts the machine least.
            measured: Measurements {
                is_leader_lost,
                is_leader_confirmed: raft.is_established(),
                reached: others.iter().collect(),
                outreached: outreached.iter().collect(),
                canvass_timeout: NEXT_TICK,
                handover_timeout: NEXT_TICK,
                now_ms: self.now_ms,
                ..Measurements::default()
            },
        }
    }

    /// Steps the machine until it has nothing to do, or decides on an action, which is then pending. `Canvass` is
    /// skipped, because pre-votes are moves of their own. Does nothing while an action is pending.
    pub fn step(&mut self, bounds: &Bounds, is_leader_lost: bool) {
        if self.action.is_none() {
            let situation = self.situation(bounds, is_leader_lost);
            self.action = std::iter::from_fn(|| self.machine.step(&situation))
                .find(|action| *action != Action::Canvass);
        }
    }

    /// Applies the machine's action to Raft and to the stored epoch, as the server's driver would.
    pub fn carry_out(&mut self, action: Action) {
        let nobody = |term| LeaderId { term, node_id: NOBODY };
        match action {
            Action::Elect => self.raft.elect(),
            Action::Transfer { to } if self.raft.is_leader() => self.raft.role = Role::Transferring { to },
            Action::Canvass | Action::Transfer { .. } => {}
            Action::Resign { term } => drop(self.raft.vote_for(nobody(term))),
            Action::LeaveEpoch { number, .. } => {
                self.epoch.ballot = number;
                self.raft.vote_for(nobody(first_term(number)));
            }
            Action::EnterEpoch(record) | Action::UpdateEpoch(record) => self.epoch.record = *record,
            Action::AppendMembership { voters } => {
                let membership = Membership { voters: voters.into_iter().collect(), ..self.raft.effective() };
                let author = LeaderId { term: first_term(self.epoch.epoch().number), node_id: self.raft.id };
                self.raft.append(author, Payload::Membership(membership));
                self.raft.vote_for(nobody(self.raft.vote.leader.term + 2));
            }
            Action::Depart(departure) => self.epoch.record.departure = Some(*departure),
        }
    }

    /// Advances the node's clock. Clocks drift in the way that is worst for leases: the clock of a node that
    /// does not lead runs a third faster than a leader's, so its promise ends early.
    pub fn tick(&mut self, tick: Duration) {
        if let Role::Leader { ages, .. } = &mut self.raft.role {
            for age in ages {
                *age = older(*age, tick);
            }
            self.machine.advance(tick);
        } else {
            self.machine.advance(Duration::from_nanos((tick.as_nanos() as u64 * 4).div_ceil(3)));
        }
    }

    pub fn has_lease(&self, bounds: &Bounds) -> bool {
        let Some(age) = self.raft.quorum_age() else { return false };
        let members = bounds.members(self.raft.effective());
        bounds.tick * u32::from(age) < self.machine.lease.length(&members.voter_sets)
    }
}

/// Returns the age of a message one tick later, or `None` if the message is then too old for any lease.
pub fn older(age: Option<u8>, tick: Duration) -> Option<u8> {
    age.map(|age| age + 1).filter(|age| tick * u32::from(*age) < LEASE_MAX)
}
