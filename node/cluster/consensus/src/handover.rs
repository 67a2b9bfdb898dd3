//! Handovers and resignations. A leader does one thing at a time: it changes the membership, hands over, or
//! resigns.

use std::time::Duration;

use conclave_faults::plant;

use crate::{Action, Machine, Role, Situation};

/// How long a handover waits for a membership change to end. The wait is bounded, because the change may be
/// stuck on the very disk that is the reason for the handover.
const CHANGE_PATIENCE: Duration = Duration::from_millis(500);

/// What a leader is doing at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Duty {
    Serving,
    /// A membership change is under way.
    Changing,
    /// The leader will hand over once the membership change has ended, or `left` has run out.
    AwaitingChange {
        successor: u64,
        left: Duration,
    },
    /// Raft is transferring its leadership. Meanwhile it takes no writes and sends no heartbeats, and it
    /// never gives up by itself, so the leader resigns when `left` has run out.
    HandingOver {
        left: Duration,
    },
    /// The leader resigns at its next step.
    Resigning,
}

impl Machine {
    /// Whether this node leads, and has not begun to give that up.
    pub fn stays_leader(&self) -> bool {
        matches!(self.role, Role::Leading(Duty::Serving | Duty::Changing))
    }

    /// Marks the start of a membership change, and returns whether the change may begin. If so,
    /// [`Machine::end_change`] must follow.
    pub fn begin_change(&mut self, situation: &Situation) -> bool {
        self.observe(situation);
        if !self.stays_leader() {
            return false;
        }

        self.role = Role::Leading(Duty::Changing);
        true
    }

    /// Marks the end of a membership change. A handover that waits for the change becomes due.
    pub fn end_change(&mut self) {
        match &mut self.role {
            Role::Leading(duty @ Duty::Changing) => *duty = Duty::Serving,
            Role::Leading(Duty::AwaitingChange { left, .. }) => *left = Duration::ZERO,
            _ => {}
        }
    }

    /// Schedules a handover to `successor`. If the successor is no voter when the handover is due, this node
    /// stays the leader.
    pub fn hand_over(&mut self, situation: &Situation, successor: u64) {
        self.observe(situation);
        let left = match self.role {
            Role::Leading(Duty::Serving) => Duration::ZERO,
            Role::Leading(Duty::Changing) => CHANGE_PATIENCE,
            _ => return,
        };
        self.role = Role::Leading(Duty::AwaitingChange { successor, left });
    }

    /// Makes a leader resign at its next step. A leader must resign if no quorum answers it. Otherwise the few
    /// followers that still hear it would refuse to elect another leader.
    pub fn resign(&mut self) {
        plant!(LonelyLeaderStays => return);
        if let Role::Leading(duty) = &mut self.role {
            *duty = Duty::Resigning;
        }
    }

    /// Returns a leader's next action, if a handover or a resignation is due.
    pub(crate) fn lead(&mut self, situation: &Situation) -> Option<Action> {
        let Role::Leading(duty) = self.role else { return None };
        let resignation = Some(Action::Resign { term: self.vote.leader.term + 1 });

        match duty {
            // The leader is no longer a voter. It hands over to the fittest voter that answers, or resigns.
            Duty::Serving | Duty::Changing if !situation.raft.may_lead(self.node_id) => {
                plant!(NonVoterLeads => return None);
                for member in &situation.measured.reached {
                    if let Some(transfer) = self.transfer(situation, *member) {
                        return Some(transfer);
                    }
                }
                resignation
            }
            // The handover is due. If the successor cannot take over, this node goes on as any serving leader.
            Duty::AwaitingChange { successor, left } if left.is_zero() => {
                self.role = Role::Leading(Duty::Serving);
                self.transfer(situation, successor).or_else(|| self.lead(situation))
            }
            // The successor has not taken over in time.
            Duty::HandingOver { left } if left.is_zero() => {
                plant!(HandoverWithoutDeadline => return None);
                resignation
            }
            Duty::Resigning => resignation,
            _ => None,
        }
    }

    /// Begins the handover to `to`. Returns `None` if `to` is this node, or is no voter or about to lose its
    /// vote.
    fn transfer(&mut self, situation: &Situation, to: u64) -> Option<Action> {
        if to == self.node_id || !situation.raft.effective.keeps_vote(to) {
            return None;
        }
        self.role = Role::Leading(Duty::HandingOver { left: situation.measured.handover_timeout });
        Some(Action::Transfer { to })
    }
}
