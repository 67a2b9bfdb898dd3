//! Autopilot's settings, and the health of the members as it sees them.

use std::collections::{BTreeMap, BTreeSet};

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};

#[derive(Request)]
#[api(client, ignored = "disable_upgrade_migration")]
pub struct AutopilotConfigRequest {
    /// Remove dead members automatically.
    pub cleanup_dead_servers: Option<bool>,
    /// How long a member must be silent to count as dead. Default: 24h.
    #[api(duration)]
    pub dead_server_last_contact_threshold: Deferred<Option<u64>>,
    /// How long a member must be silent to count as unhealthy. Default: 10s.
    #[api(duration)]
    pub last_contact_threshold: Deferred<Option<u64>>,
    /// How many log entries a member may lag behind and still count as healthy. Default: 1000.
    pub max_trailing_logs: Option<u64>,
    /// How many voters must remain when dead members are removed. At least 3 with `cleanup_dead_servers`.
    pub min_quorum: Option<u64>,
    /// How long a new node must be healthy before it votes.
    #[api(duration)]
    pub server_stabilization_time: Deferred<Option<u64>>,
    /// The zone that has the leader, as long as one of its voters is able to lead. Empty means any zone.
    pub leader_zone: Option<String>,
    /// How long a voter must be silent before a spare replaces it. Default: 30s.
    #[api(duration)]
    pub spare_promotion_threshold: Deferred<Option<u64>>,
}

#[derive(Response)]
pub struct AutopilotConfig {
    pub cleanup_dead_servers: bool,
    pub dead_server_last_contact_threshold: String,
    pub last_contact_threshold: String,
    pub max_trailing_logs: u64,
    pub min_quorum: u64,
    pub server_stabilization_time: String,
    // Vault and OpenBao do not send the next two fields.
    #[api(omit_empty)]
    pub leader_zone: Option<String>,
    #[api(omit_empty)]
    pub spare_promotion_threshold: Option<String>,
}

#[derive(Default, Response)]
pub struct AutopilotState {
    pub healthy: bool,
    /// How many nodes may be lost, whichever they are.
    pub failure_tolerance: i64,
    pub leader: Option<String>,
    pub voters: Vec<String>,
    pub non_voters: Vec<String>,
    pub servers: BTreeMap<String, AutopilotServer>,
    #[api(omit_empty)]
    pub redundancy_zones: BTreeMap<String, AutopilotZone>,
}

#[derive(Response)]
pub struct AutopilotServer {
    pub id: String,
    pub name: String,
    pub address: String,
    /// `alive` or `failed`.
    pub node_status: OneOf<NodeStatus>,
    /// Whether the node is sealed. Null if it does not answer.
    pub sealed: Option<bool>,
    /// The time since the last contact with the node, such as `12ms`.
    pub last_contact: Option<String>,
    pub last_term: u64,
    pub last_index: u64,
    pub healthy: bool,
    /// `leader`, `voter` or `non-voter`.
    pub status: OneOf<ServerRole>,
    pub version: String,
    /// `voter`, `non-voter`, or `zone-standby` for a spare.
    pub node_type: OneOf<NodeType>,
    #[api(omit_empty)]
    pub redundancy_zone: Option<String>,
}

/// Whether a member answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum NodeStatus {
    Alive,
    Failed,
}

/// Vault's names for what a member does at present.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ServerRole {
    Leader,
    Voter,
    #[api(rename = "non-voter")]
    NonVoter,
}

/// Vault's names for the kinds of members.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum NodeType {
    Voter,
    #[api(rename = "non-voter")]
    NonVoter,
    /// A spare that does not vote at present.
    #[api(rename = "zone-standby")]
    ZoneStandby,
}

#[derive(Response)]
pub struct AutopilotZone {
    pub servers: BTreeSet<String>,
    pub voters: Vec<String>,
}
