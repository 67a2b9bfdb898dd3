//! What the proposer and the read index have in common.

use std::sync::Arc;

use conclave_storage::{Raft, StateReader};

use super::clock::ClusterClock;
use super::fence::Fence;
use super::follower_lease::Grants;
use super::leader_lease::LeaderLease;
use super::peers::Peers;

/// The parts of a node that proofs and proposals are made with.
#[derive(Clone)]
pub struct Dependencies {
    pub node_id: u64,
    pub raft: Raft,
    pub reader: StateReader,
    pub peers: Peers,
    pub fence: Arc<Fence>,
    pub clock: Arc<ClusterClock>,
    pub lease: Arc<LeaderLease>,
    pub grants: Arc<Grants>,
}
