//! Gives stateright the moves that it tries in each state.

use std::time::Duration;

use conclave_consensus::LEASE_MAX;
use stateright::{Model, Property};

use crate::bounds::Bounds;
use crate::cluster::message::Kind;
use crate::cluster::{Cluster, Event, Move};
use crate::invariants;
use crate::node::Change;
use crate::raft::{Membership, Role};

impl Model for Bounds {
    type State = Cluster;
    type Action = Move;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::new(self)]
    }

    fn actions(&self, cluster: &Cluster, moves: &mut Vec<Move>) {
        moves.extend([Move::Tick, Move::DeliverDelayed]);
        for id in self.nodes().iter() {
            moves.extend(self.events(cluster, id).into_iter().map(|event| Move::At(id, event)));
        }
    }

    fn next_state(&self, cluster: &Cluster, next_move: Move) -> Option<Cluster> {
        cluster.after(next_move, self)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        invariants::all(self)
    }
}

impl Bounds {
    /// Returns the events to try at a node. `Cluster::after` rejects those that are impossible.
    fn events(&self, cluster: &Cluster, id: u64) -> Vec<Event> {
        let node = cluster.node(id);
        let others = self.nodes().without(id);
        let mut events =
            vec![Event::CarryOutAction, Event::ReleaseVote, Event::SuspectLeader, Event::EndChange];
        events.extend(self.settings.iter().copied().map(Event::Restart));
        events.extend(others.iter().map(Event::GetPreVote));
        events.push(Event::ClaimPrecedence);

        let kinds: &[Kind] = match node.raft.role {
            Role::Follower => &[],
            Role::Candidate { .. } => &[Kind::VoteRequest],
            Role::Leader { .. } if self.has_leases() => &[Kind::Append, Kind::Heartbeat],
            Role::Leader { .. } => &[Kind::Append],
            Role::Transferring { .. } => &[Kind::Append, Kind::Transfer],
        };
        for &kind in kinds {
            events.extend(others.iter().flat_map(|to| {
                [Event::Send(kind, to), Event::SendDelayed(kind, to), Event::SendOneWay(kind, to)]
            }));
        }

        if node.raft.is_leader() {
            events.extend([Event::Write, Event::Resign]);
            events.extend([Duration::ZERO, LEASE_MAX].map(Event::MeasureDistance));
            events.extend(others.iter().map(Event::HandOver));
            match node.change {
                None => events.push(Event::BeginChange),
                Some(Change::Begun) => {
                    events.extend(changes(node.raft.effective(), id).map(Event::ProposeChange))
                }
                Some(Change::Proposed) => {}
            }
        }

        if self.budget.promotions > 0 {
            let ballots = 1..=cluster.past.foundings.len() as u64 + 1;
            events.extend(ballots.map(|number| Event::FoundEpoch { number }));
            events.extend(others.iter().map(Event::HearStanding));
        }
        if node.epoch.is_in_promotion() {
            events.extend(others.subsets().map(|answered| Event::ConcludeSurvey { answered }));
        }
        events
    }
}

/// Returns the possible changes of the voters: another member gains its vote, loses it, or is removed. A
/// leader never changes its own membership, but leaves that to its successor.
fn changes(now: Membership, leader: u64) -> impl Iterator<Item = Membership> {
    let all = now.members.without(leader).iter().flat_map(move |id| {
        [
            Membership { voters: now.voters.with(id), ..now },
            Membership { voters: now.voters.without(id), ..now },
            Membership { voters: now.voters.without(id), members: now.members.without(id) },
        ]
    });
    all.filter(move |next| next.voters != now.voters && next.voters.iter().next().is_some())
}
