//! The members of a cluster, and their votes.

use std::collections::BTreeMap;

use conclave_schema::{Choice, OneOf, Request, Response};

use super::node::NodeProblem;
use super::strict;

#[derive(Response)]
pub struct ClusterMembers {
    pub members: Vec<ClusterMember>,
    pub zones: Vec<Zone>,
}

#[derive(Response)]
pub struct ClusterMember {
    /// The node's name.
    pub id: String,
    pub raft_id: u64,
    pub api_addr: String,
    pub cluster_addr: String,
    /// What the member does now: `leader`, `voter` or `learner`.
    pub role: OneOf<MemberRole>,
    pub zone: String,
    /// What the member is meant to be: `voter`, `non-voter` or `spare`.
    pub suffrage: OneOf<MemberSuffrage>,
    pub lag_entries: Option<u64>,
    pub lag_ms: Option<u64>,
    pub heavy_callers: Vec<String>,
    /// `alive` or `dead`.
    pub status: OneOf<MemberStatus>,
    pub dead_since: Option<String>,
    /// Whether the member is sealed. Null if that is not known.
    pub sealed: Option<bool>,
    /// Whether the member serves requests. Null if that is not known.
    pub serving: Option<bool>,
    /// Why the member does not serve.
    pub reasons: Vec<NodeProblem>,
    pub warnings: Vec<NodeProblem>,
    /// A change of this member's membership that is not complete.
    pub pending: Option<String>,
    /// How long a sync of the member's disk takes, in milliseconds.
    pub sync_ms: Option<f64>,
    /// The round-trip times to the other members in milliseconds, by their names.
    pub round_trip_ms: BTreeMap<String, f64>,
}

impl ClusterMember {
    /// Whether the member's suffrage is that of a voter. An empty one counts too, because earlier releases
    /// report no suffrage, and have only voters.
    pub fn is_meant_to_vote(&self) -> bool {
        self.suffrage.known_or(MemberSuffrage::Voter) == Some(MemberSuffrage::Voter)
    }
}

/// What a member does at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum MemberRole {
    Leader,
    Voter,
    /// The member replicates the log, but does not vote.
    Learner,
}

/// Whether a member is meant to vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum MemberSuffrage {
    Voter,
    #[api(rename = "non-voter")]
    NonVoter,
    /// The member takes the place of a voter that has died.
    Spare,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum MemberStatus {
    Alive,
    Dead,
}

#[derive(Debug, Default, Response)]
pub struct Zone {
    pub name: String,
    pub voters: Vec<String>,
    pub non_voters: Vec<String>,
    /// Whether the working voters in other zones are a majority. Spares do not count, because it takes a majority to give them a vote.
    pub survives_loss: bool,
    /// How many of the zone's members work now.
    #[api(skip)]
    pub working: usize,
}

#[derive(Response)]
pub struct HaStatus {
    pub nodes: Vec<HaNode>,
}

#[derive(Response)]
pub struct HaNode {
    pub hostname: String,
    pub api_address: String,
    pub cluster_address: String,
    pub active_node: bool,
    pub last_echo: Option<String>,
    pub version: String,
    // Vault and OpenBao may leave this field out.
    #[api(omit_empty)]
    pub upgrade_version: Option<String>,
    #[api(omit_empty)]
    pub redundancy_zone: Option<String>,
}

#[derive(Response)]
pub struct RaftConfiguration {
    pub config: RaftPeers,
}

#[derive(Response)]
pub struct RaftPeers {
    pub servers: Vec<RaftPeer>,
    /// Always 0.
    pub index: u64,
}

#[derive(Response)]
pub struct RaftPeer {
    pub node_id: String,
    pub address: String,
    pub leader: bool,
    pub protocol_version: String,
    pub voter: bool,
}

#[derive(Request)]
#[api(client)]
pub struct RemovePeerRequest {
    /// The name of the node.
    #[api(required, with = strict::string_or_empty)]
    pub server_id: String,
}

#[derive(Request)]
#[api(client)]
pub struct PromotePeerRequest {
    /// The name of the node.
    #[api(required)]
    pub server_id: String,
}

#[derive(Request)]
#[api(client)]
pub struct DemotePeerRequest {
    /// The name of the node.
    #[api(required)]
    pub server_id: String,
    /// Let the node take the place of a voter that dies.
    pub spare: bool,
}

#[derive(conclave_schema::Request)]
pub struct MoveApproval {
    /// The new address of the member's cluster port, as `sys/cluster/members` shows it.
    pub cluster_addr: String,
}
