//! Raft's messages, and what a node does when one arrives. This mirrors the server's `PeerService` and `Network`.

use std::time::Duration;

use conclave_consensus::Vote;
use conclave_proto::log::LogId;
use conclave_proto::peer::Epoch;

use super::Cluster;
use crate::raft::{Entry, Role};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Heartbeat,
    Append,
    VoteRequest,
    Transfer,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Message {
    pub to: u64,
    epoch: Epoch,
    /// The sender's vote.
    vote: Vote,
    /// The message's age in ticks, or `None` if its answer proves no lease.
    pub age: Option<u8>,
    body: Body,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Body {
    Append { log: Vec<Entry>, commit: usize, lease: Duration },
    VoteRequest { last: LogId },
    Transfer { successor: u64, last: LogId },
}

impl Cluster {
    /// Builds a message from one node to another. Returns `None` if the node would send no such message now.
    pub fn send(&mut self, kind: Kind, from: u64, to: u64) -> Option<Message> {
        let sender = self.node(from);
        let raft = &sender.raft;
        let vote = raft.vote;
        let epoch = sender.epoch.active()?;
        if !raft.effective().members.contains(to) {
            return None;
        }
        let lease = sender.machine.lease.stated();

        let body = match (kind, raft.role) {
            (Kind::Heartbeat, Role::Leader { .. }) => Body::Append { log: Vec::new(), commit: 0, lease },
            (Kind::Append, Role::Leader { .. } | Role::Transferring { .. }) => {
                Body::Append { log: raft.log.clone(), commit: raft.commit, lease }
            }
            (Kind::Transfer, Role::Transferring { to }) => {
                Body::Transfer { successor: to, last: raft.last() }
            }
            (Kind::VoteRequest, Role::Candidate { .. }) if raft.effective().voters.contains(to) => {
                let body = Body::VoteRequest { last: raft.last() };
                // A candidate's vote for itself is held back like any other, and its requests wait with it.
                let held_for = self.node_mut(from).machine.promise.hold_vote(vote.leader);
                if !held_for.is_zero() {
                    return None;
                }
                body
            }
            _ => return None,
        };

        let age = matches!(body, Body::Append { lease, .. } if !lease.is_zero()).then_some(0);
        Some(Message { to, epoch, vote, age, body })
    }

    /// Delivers a message. Its answer reaches the sender at once, except for a granted vote, which is held
    /// until [`Event::ReleaseVote`](super::Event::ReleaseVote).
    pub fn deliver(&mut self, message: Message) {
        let Message { to, epoch, vote, age, body } = message;
        if !self.node(to).epoch.admits(Some(epoch)) {
            return;
        }

        let from = vote.leader.node_id;
        let receiver = self.node_mut(to);
        match &body {
            Body::Append { log, commit, lease } => {
                receiver.machine.promise.renew(vote.leader, *lease);
                if receiver.raft.accept(vote) {
                    receiver.raft.replicate(log, *commit);
                }
            }
            Body::VoteRequest { last } => {
                if receiver.epoch.is_eligible(Some(*last))
                    && *last >= receiver.raft.last()
                    && receiver.raft.accept(vote)
                {
                    receiver.machine.promise.hold_vote(vote.leader);
                    receiver.held_vote = Some(vote.leader);
                }
            }
            Body::Transfer { successor, last } => {
                receiver.machine.promise.release(vote.leader);
                if *successor == to && receiver.raft.vote == vote && receiver.raft.last() >= *last {
                    receiver.raft.elect();
                }
                return;
            }
        }

        // The sender handles the answer, unless its vote has changed since it sent the message.
        let theirs = receiver.raft.vote;
        let sender = &mut self.node_mut(from).raft;
        if sender.vote != vote {
            return;
        }
        if theirs > vote {
            sender.vote_for(theirs.leader);
        } else if let (Body::Append { log, .. }, Role::Leader { ages, .. }) = (body, &mut sender.role) {
            // Answers may arrive out of order, so keep the age of the newest message that was answered.
            ages[to as usize] = ages[to as usize].into_iter().chain(age).min();
            if log == sender.log {
                sender.count_copy(to);
            }
        }
    }
}
