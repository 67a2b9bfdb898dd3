//! What the proposer, the read index and elections have in common.

use std::sync::Arc;

use conclave_storage::{Raft, StateReader};

use super::clock::ClusterClock;
use super::deadlines::Deadlines;
use super::fence::Fence;
use super::leadership::Leadership;
use super::leadership::lease::LeaderLease;
use super::leadership::silence::Silence;
use super::peers::Peers;
use super::roster::Roster;

/// The parts of a node that they all work with.
#[derive(Clone)]
pub struct Dependencies {
    pub node_id: u64,
    pub raft: Raft,
    pub reader: StateReader,
    pub roster: Arc<Roster>,
    pub deadlines: Deadlines,
    pub peers: Peers,
    pub fence: Arc<Fence>,
    pub clock: Arc<ClusterClock>,
    pub lease: Arc<LeaderLease>,
    pub leadership: Arc<Leadership>,
    pub silence: Arc<Silence>,
}
