//! A state of the whole cluster, and the moves that lead to the next.
//!
//! A node that is down, paused or cut off needs no move: the checker also tries all orders in which that node has no part.

pub mod message;

use std::sync::Arc;
use std::time::Duration;

use conclave_consensus::epoch::EpochState;
use conclave_consensus::{Action, LeaderId, Settings, Standings, Vote};
use conclave_proto::peer::{FoundEpochRequest, Standing};

use self::message::{Kind, Message};
use crate::bounds::{Bounds, Budget};
use crate::node::{Change, Node, older};
use crate::past::Past;
use crate::raft::{Membership, Nodes, Payload, Raft, Role};

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cluster {
    pub nodes: Vec<Arc<Node>>,
    /// The one message that is delayed in the network, if any. Any other move may overtake it.
    pub delayed: Option<Arc<Message>>,
    pub budget: Budget,
    pub past: Past,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Move {
    Tick,
    DeliverDelayed,
    /// An event happens at the node with this id.
    At(u64, Event),
}

/// Something that happens at one node. A `u64` without a name is the id of the other node that takes part.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    Send(Kind, u64),
    SendDelayed(Kind, u64),
    /// The message arrives, but its answer is lost.
    SendOneWay(Kind, u64),
    /// The node tells a candidate of the vote that it has held back, if its promise allows that by now.
    ReleaseVote,
    /// The node carries out the action that its machine has decided on.
    CarryOutAction,
    /// The node suspects that its leader has failed, rightly or not.
    SuspectLeader,
    GetPreVote(u64),
    MeasureDistance(Duration),
    /// From now on the node believes that it reaches more voters than any other node, rightly or not.
    ClaimPrecedence,
    Restart(Settings),
    Write,
    Resign,
    HandOver(u64),
    BeginChange,
    ProposeChange(Membership),
    EndChange,
    FoundEpoch {
        number: u64,
    },
    HearStanding(u64),
    ConcludeSurvey {
        answered: Nodes,
    },
}

impl Cluster {
    /// Returns the initial state: node 1 leads, and all promises have run out.
    pub fn new(bounds: &Bounds) -> Self {
        let leader = LeaderId { term: 1, node_id: 1 };
        let membership = Membership { voters: (1..=bounds.voters).collect(), members: bounds.nodes() };
        let start = |id| {
            let leading = Role::Leader { have_log: Nodes::default(), ages: Default::default() };
            let role = if id == leader.node_id { leading } else { Role::Follower };
            let mut raft =
                Raft { id, vote: Vote { leader, is_committed: true }, log: Vec::new(), commit: 0, role };
            raft.append(leader, Payload::Membership(membership));
            let mut node = Node::start(raft, EpochState::default(), bounds.settings[0], bounds);
            node.machine.promise.renew(leader, Duration::ZERO);
            node.step(bounds, false);
            Arc::new(node)
        };
        Self {
            nodes: bounds.nodes().iter().map(start).collect(),
            delayed: None,
            budget: bounds.budget,
            past: Past::default(),
        }
    }

    pub fn node(&self, id: u64) -> &Node {
        &self.nodes[id as usize - 1]
    }

    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        Arc::make_mut(&mut self.nodes[id as usize - 1])
    }

    /// Returns the state after a move, or `None` if the move is impossible, exceeds the budget, or changes
    /// nothing.
    pub fn after(&self, next_move: Move, bounds: &Bounds) -> Option<Self> {
        let mut next = self.clone();
        match next_move {
            Move::Tick => {
                for id in bounds.nodes().iter() {
                    next.node_mut(id).tick(bounds.tick);
                }
                if let Some(message) = next.delayed.as_mut().map(Arc::make_mut) {
                    message.age = older(message.age, bounds.tick);
                }
            }
            Move::DeliverDelayed => {
                let message = next.delayed.take()?;
                next.deliver(Arc::unwrap_or_clone(message));
            }
            Move::At(id, event) => next.apply(id, event, bounds)?,
        }

        next.forget_useless_votes();

        // Each node that the move has changed gets to react.
        for (before, node) in self.nodes.iter().zip(&mut next.nodes) {
            if *before == *node {
                continue;
            }

            let node = Arc::make_mut(node);
            node.step(bounds, node.machine.is_canvassing());
            if node.action == Some(Action::Elect) && before.action != node.action {
                spend(&mut next.budget.elections)?;
            }
            next.past.record(before, node, bounds);
        }
        (next != *self).then_some(next)
    }

    /// Lets the event happen at node `id`. Returns `None` if the event is impossible or exceeds the budget. The
    /// state may then be partly changed, and must be discarded.
    fn apply(&mut self, id: u64, event: Event, bounds: &Bounds) -> Option<()> {
        match event {
            Event::Send(kind, to) => {
                let message = self.send(kind, id, to)?;
                self.deliver(message);
            }
            Event::SendDelayed(kind, to) => {
                spend(&mut self.budget.delays)?;
                self.delayed = Some(Arc::new(self.send(kind, id, to)?));
            }
            Event::SendOneWay(kind, to) => {
                spend(&mut self.budget.delays)?;
                let message = self.send(kind, id, to)?;
                // Putting the sender back as it was undoes the effect of the answer.
                let sender = self.node(id).clone();
                self.deliver(message);
                *self.node_mut(id) = sender;
            }
            Event::ReleaseVote => {
                let candidate = self.node(id).held_vote?;
                require(self.node_mut(id).machine.promise.hold_vote(candidate).is_zero())?;
                self.node_mut(id).held_vote = None;
                self.node_mut(candidate.node_id).raft.count_vote(id);
            }
            Event::CarryOutAction => {
                let action = self.node(id).action.clone()?;
                self.node_mut(id).action = None;
                self.node_mut(id).carry_out(action);
            }
            Event::SuspectLeader => {
                require(self.budget.elections > 0)?;
                self.idle(id)?.step(bounds, true);
            }
            Event::GetPreVote(voter) => self.get_pre_vote(id, voter, bounds)?,
            Event::MeasureDistance(distance) => {
                spend(&mut self.budget.distances)?;
                let lease = &mut self.node_mut(id).machine.lease;
                let before = lease.clone();
                lease.follow(distance);
                require(*lease != before)?;
            }
            Event::ClaimPrecedence => {
                spend(&mut self.budget.precedences)?;
                require(!self.node(id).outreaches_all)?;
                self.node_mut(id).outreaches_all = true;
            }
            Event::Restart(settings) => {
                spend(&mut self.budget.restarts)?;
                // A delayed message to this node is lost with its connection.
                self.delayed.take_if(|message| message.to == id);
                let node = self.node_mut(id);
                node.raft.restart();
                *node = Node::start(node.raft.clone(), node.epoch.clone(), settings, bounds);
            }
            Event::Write => {
                spend(&mut self.budget.writes)?;
                require(self.node(id).epoch.takes_writes())?;
                self.node_mut(id).raft.propose(Payload::Write);
            }
            Event::Resign => {
                spend(&mut self.budget.handovers)?;
                self.node_mut(id).machine.resign();
            }
            Event::HandOver(successor) => {
                spend(&mut self.budget.handovers)?;
                let node = self.idle(id)?;
                node.machine.hand_over(&node.situation(bounds, false), successor);
            }
            Event::BeginChange => {
                spend(&mut self.budget.changes)?;
                let node = self.idle(id)?;
                require(node.machine.begin_change(&node.situation(bounds, false)))?;
                node.change = Some(Change::Begun);
            }
            Event::ProposeChange(membership) => {
                let node = self.node_mut(id);
                require(node.raft.is_established() && node.raft.applied().1 == node.raft.effective())?;
                node.raft.propose(Payload::Membership(membership));
                node.change = Some(Change::Proposed);
            }
            Event::EndChange => {
                require(self.node(id).change.is_some())?;
                self.node_mut(id).change = None;
                self.node_mut(id).machine.end_change();
            }
            Event::FoundEpoch { number } => self.found_epoch(id, number, bounds)?,
            Event::HearStanding(other) => {
                let theirs = self.standing(other, bounds)?;
                self.idle(id)?.machine.hear_standing(theirs);
            }
            Event::ConcludeSurvey { answered } => self.conclude_survey(id, answered, bounds)?,
        }
        Some(())
    }

    fn get_pre_vote(&mut self, id: u64, voter: u64, bounds: &Bounds) -> Option<()> {
        let asker = self.node(id);
        require(asker.machine.is_canvassing() && asker.raft.effective().voters.contains(voter))?;
        require(self.node(voter).epoch.admits(asker.epoch.active()))?;
        let last = Some(asker.raft.last());
        let asked = self.idle(voter)?;

        // A refusal is a move too, because it can begin the voter's precedence.
        if asked.machine.grants_pre_vote(&asked.situation(bounds, true), id, last) {
            self.idle(id)?.machine.count_pre_vote(voter);
        }
        Some(())
    }

    /// Asks a node to found an epoch. Any member may be asked at any time, because safety must not depend on
    /// the checks of an operator's request.
    fn found_epoch(&mut self, id: u64, number: u64, bounds: &Bounds) -> Option<()> {
        spend(&mut self.budget.promotions)?;
        // The members of a zone begin in the same state, so it is enough to try the lowest id as the first founder.
        let may_be_any = bounds.has_rival_founders && !self.past.foundings.is_empty();
        require(may_be_any || (1..id).all(|other| bounds.zone(other) != bounds.zone(id)))?;

        // The number of promotions so far serves as the time, so that a later promotion has a later time.
        let now_ms = (bounds.budget.promotions - self.budget.promotions).into();
        self.past.foundings.push((id, number));
        let node = self.idle(id)?;
        node.now_ms = now_ms;
        let request =
            FoundEpochRequest { zone: bounds.zone(id).to_owned(), number, ..FoundEpochRequest::default() };
        node.machine.found_epoch(&node.situation(bounds, false), request).ok().map(drop)
    }

    fn conclude_survey(&mut self, id: u64, answered: Nodes, bounds: &Bounds) -> Option<()> {
        let standings = answered.iter().map(|other| Some((other, self.standing(other, bounds)?)));
        let standings: Standings = standings.collect::<Option<_>>()?;
        if standings.values().any(|theirs| theirs.has_leader) {
            spend(&mut self.budget.sightings)?;
        }

        let node = self.idle(id)?;
        let situation = node.situation(bounds, false);
        // A real survey has already acted on each answer as it arrived, so none may cause an action here.
        for theirs in standings.values() {
            node.machine.hear_standing(theirs.clone());
            require(node.machine.step(&situation).is_none())?;
        }
        node.machine.conclude_survey(&situation, node.epoch.epoch(), standings);
        Some(())
    }

    /// Returns the node's answer to a survey, or `None` if the node is busy with an action.
    fn standing(&self, id: u64, bounds: &Bounds) -> Option<Standing> {
        let node = self.node(id);
        node.action.is_none().then(|| node.machine.standing(&node.situation(bounds, false)))
    }

    /// Returns the node if it has no pending action, so that its driver would take a call now.
    fn idle(&mut self, id: u64) -> Option<&mut Node> {
        self.node(id).action.is_none().then(|| self.node_mut(id))
    }

    /// Drops held votes for elections that have ended, because Raft would ignore them.
    fn forget_useless_votes(&mut self) {
        for id in 1..=self.nodes.len() as u64 {
            let Some(candidate) = self.node(id).held_vote else { continue };
            let theirs = &self.node(candidate.node_id).raft;
            if theirs.vote.leader != candidate || !matches!(theirs.role, Role::Candidate { .. }) {
                self.node_mut(id).held_vote = None;
            }
        }
    }
}

/// Takes one from a budget. Returns `None` if it is used up.
fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

/// Returns `None` unless the condition holds, so that `?` rejects the move.
fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}
