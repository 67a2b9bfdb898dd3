//! A leader does one thing at a time: it changes the membership, hands over, or resigns.

use std::time::Duration;

use conclave_faults::plant;

use crate::{Action, Machine, Role, Situation};

/// How long a handover waits for a change. That may wait for a disk which is the reason for the handover.
const CHANGE_PATIENCE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Duty {
    Serving,
    Changing,
    /// Is to hand over, once the change has ended.
    AwaitingChange {
        successor: u64,
        left: Duration,
    },
    /// Raft takes no writes and sends no heartbeats, and would never end that by itself.
    HandingOver {
        left: Duration,
    },
    Resigning,
}

impl Machine {
    /// Whether this node leads, and has not begun to give that up.
    pub fn stays_leader(&self) -> bool {
        matches!(self.role, Role::Leading(Duty::Serving | Duty::Changing))
    }

    /// Whether a membership change may begin. If so, [`Machine::end_change`] must follow.
    pub fn begin_change(&mut self, situation: &Situation) -> bool {
        self.observe(situation);
        if self.stays_leader() {
            self.role = Role::Leading(Duty::Changing);
        }
        self.stays_leader()
    }

    pub fn end_change(&mut self) {
        match &mut self.role {
            Role::Leading(duty @ Duty::Changing) => *duty = Duty::Serving,
            Role::Leading(Duty::AwaitingChange { left, .. }) => *left = Duration::ZERO,
            _ => {}
        }
    }

    /// If the successor has no vote when its time comes, this node stays the leader.
    pub fn hand_over(&mut self, situation: &Situation, successor: u64) {
        self.observe(situation);
        let left = match self.role {
            Role::Leading(Duty::Serving) => Duration::ZERO,
            Role::Leading(Duty::Changing) => CHANGE_PATIENCE,
            _ => return,
        };
        self.role = Role::Leading(Duty::AwaitingChange { successor, left });
    }

    /// For a leader that no quorum answers: the few followers that still hear it would elect no other.
    pub fn resign(&mut self) {
        plant!(LonelyLeaderStays => return);
        if let Role::Leading(duty) = &mut self.role {
            *duty = Duty::Resigning;
        }
    }

    pub(crate) fn lead(&mut self, situation: &Situation) -> Option<Action> {
        let Role::Leading(duty) = self.role else { return None };
        let resignation = Some(Action::Resign { term: self.vote.leader.term + 1 });
        match duty {
            Duty::Serving | Duty::Changing if !situation.raft.may_lead(self.node_id) => {
                plant!(NonVoterLeads => return None);
                situation
                    .measured
                    .reached
                    .iter()
                    .find_map(|member| self.transfer(situation, *member))
                    .or(resignation)
            }
            Duty::AwaitingChange { successor, left } if left.is_zero() => {
                self.role = Role::Leading(Duty::Serving);
                self.transfer(situation, successor).or_else(|| self.lead(situation))
            }
            Duty::HandingOver { left } if left.is_zero() => {
                plant!(HandoverWithoutDeadline => return None);
                resignation
            }
            Duty::Resigning => resignation,
            _ => None,
        }
    }

    fn transfer(&mut self, situation: &Situation, to: u64) -> Option<Action> {
        if to == self.node_id || !situation.raft.effective.keeps_vote(to) {
            return None;
        }
        self.role = Role::Leading(Duty::HandingOver { left: situation.measured.handover_timeout });
        Some(Action::Transfer { to })
    }
}
