use std::sync::Arc;
use std::time::Duration;

use super::*;
use crate::epoch::EpochState;
use crate::{LeaderId, Measurements, Members, PROMISE_MAX, RaftState, Settings, Vote};

const MS: Duration = Duration::from_millis(1);
const TURN: Duration = Duration::from_millis(10);
const CANVASS_TIMEOUT: Duration = Duration::from_secs(1);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
const LAST: LogId = LogId { term: 1, node_id: 1, index: 7 };

/// One of three voters, whose logs all end with [`LAST`].
struct Voter {
    machine: Machine,
    situation: Situation,
}

impl Voter {
    /// Returns a voter that hears no leader. Its vote is still for node 1, which was elected in term 1.
    fn new(node_id: u64, outreached: &[u64]) -> Self {
        let leader = LeaderId { term: 1, node_id: 1 };
        let settings = Settings { lease: Duration::ZERO, is_lease_fixed: false, promise: Duration::ZERO };
        let mut machine = Machine::start(node_id, settings, leader, Duration::ZERO);
        machine.advance(PROMISE_MAX);

        let zones = [1, 2, 3].map(|member| (member, String::new())).into();
        let members = Arc::new(Members { voter_sets: vec![[1, 2, 3].into()], zones });
        let raft = RaftState {
            vote: Vote { leader, is_committed: true },
            ends: vec![LAST],
            committed_index: LAST.index,
            fixed_index: LAST.index,
            effective: Arc::clone(&members),
            committed: members,
            applied_membership_term: 1,
        };
        let measured = Measurements {
            is_leader_lost: true,
            outreached: outreached.iter().copied().collect(),
            turn: TURN,
            canvass_timeout: CANVASS_TIMEOUT,
            handover_timeout: HANDOVER_TIMEOUT,
            ..Measurements::default()
        };
        let epoch = EpochState::default();
        Self { machine, situation: Situation { raft, epoch, takes_part: true, is_fenced: false, measured } }
    }

    fn step_after(&mut self, elapsed: Duration) -> Option<Action> {
        self.machine.advance(elapsed);
        self.machine.step(&self.situation)
    }

    fn grants(&mut self, candidate: u64) -> bool {
        self.machine.grants_pre_vote(&self.situation, candidate, Some(LAST))
    }
}

#[test]
fn of_two_nodes_that_canvass_at_once_only_the_one_that_reaches_more_voters_stands() {
    // Raft would prefer the higher id.
    let mut connected = Voter::new(2, &[3]);
    let mut cut_off = Voter::new(3, &[]);
    for voter in [&mut connected, &mut cut_off] {
        assert_eq!(voter.step_after(Duration::ZERO), None);
        assert_eq!(voter.step_after(TURN), Some(Action::Canvass));
    }

    assert!(!connected.grants(3));
    assert!(cut_off.grants(2));
    connected.machine.count_pre_vote(3);
    assert_eq!(connected.step_after(MS), Some(Action::Elect));
}

#[test]
fn precedence_ends_after_one_attempt_and_returns_only_with_a_leader() {
    let mut voter = Voter::new(2, &[3]);
    assert!(!voter.grants(3));
    voter.step_after(TURN);
    assert!(!voter.grants(3));
    voter.step_after(CANVASS_TIMEOUT);
    assert!(voter.grants(3));

    voter.situation.raft.vote = Vote { leader: LeaderId { term: 2, node_id: 2 }, is_committed: false };
    voter.step_after(MS);
    assert!(voter.grants(3), "a failed election has renewed the precedence");

    voter.situation.measured.is_leader_lost = false;
    voter.step_after(MS);
    voter.situation.measured.is_leader_lost = true;
    assert!(!voter.grants(3));
}

#[test]
fn a_node_that_cannot_get_the_candidates_vote_takes_no_precedence() {
    let mut behind = Voter::new(2, &[3]);
    behind.situation.raft.ends = vec![LogId { index: LAST.index - 1, ..LAST }];
    assert!(behind.grants(3));

    let mut fenced = Voter::new(2, &[3]);
    fenced.situation.is_fenced = true;
    assert!(fenced.grants(3));
}

#[test]
fn a_handover_keeps_its_deadline_if_its_leader_is_elected_again() {
    let mut leader = Voter::new(1, &[]);
    leader.machine.hand_over(&leader.situation, 2);
    assert_eq!(leader.step_after(Duration::ZERO), Some(Action::Transfer { to: 2 }));

    // Raft wins another term before it gets the order to hand over, and then takes no more writes.
    leader.situation.raft.vote.leader.term = 2;
    assert_eq!(leader.step_after(MS), None);
    assert_eq!(leader.step_after(HANDOVER_TIMEOUT), Some(Action::Resign { term: 3 }));
}
