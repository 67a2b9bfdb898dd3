//! The handles that the proposer, the read index and elections have in common.

use std::sync::Arc;

use conclave_storage::{Raft, StateReader};

use crate::leadership::Leadership;
use crate::leadership::lease::LeaderLease;
use crate::roster::Roster;
use crate::roster::deadlines::Deadlines;
use crate::roster::fence::Fence;
use crate::timing::clock::ClusterClock;
use crate::timing::silence::Silence;
use crate::transport::peers::Peers;

/// The parts of a node that Raft's services and background tasks share.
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
