//! Facts about the past that the invariants need, and that the nodes may have forgotten.

use conclave_consensus::LeaderId;
use conclave_proto::log::LogId;

use crate::bounds::Bounds;
use crate::node::Node;
use crate::raft::{Entry, Payload};

#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Past {
    /// The highest leader that was ever elected. It is only tracked if leases are on.
    pub last_elected: LeaderId,
    /// The writes that any node has seen committed, sorted.
    pub acknowledged: Vec<LogId>,
    /// The founder's id and the ballot of each attempt to found an epoch, the earliest first.
    pub foundings: Vec<(u64, u64)>,
    /// Whether a node has ever removed a committed entry or an acknowledged write from its log.
    pub has_truncated_commit: bool,
}

impl Past {
    /// Records what one move has changed at a node.
    pub fn record(&mut self, before: &Node, after: &Node, bounds: &Bounds) {
        let raft = &after.raft;
        if raft.is_leader() && bounds.has_leases() {
            self.last_elected = self.last_elected.max(raft.vote.leader);
        }

        for Entry { id, payload } in &raft.log[..=raft.commit] {
            if let (Payload::Write, Err(place)) = (payload, self.acknowledged.binary_search(id)) {
                self.acknowledged.insert(place, *id);
            }
        }

        let mut truncated =
            before.raft.log.iter().filter(|entry| !raft.log.contains(entry)).map(|entry| entry.id);
        self.has_truncated_commit |=
            truncated.any(|id| id.index <= before.raft.commit as u64 || self.acknowledged.contains(&id));
    }
}
