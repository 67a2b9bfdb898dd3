//! A node, its cluster, and its backups.

use conclave_kernel::operation::Operation::{Delete, Read, Write};
use conclave_keys::tools::ToolRequest;

use super::super::{Action, Route, Scope};
use super::{open, token};

pub(super) const ROUTES: &[Route] = &[
    open(Action::Health, &[Read], "sys/health", Scope::Node, "Report the node's health as a status code.")
        .unrecorded(),
    open(Action::Leader, &[Read], "sys/leader", Scope::Node, "Report the cluster's leader.").unrecorded(),
    open(Action::SealStatus, &[Read], "sys/seal-status", Scope::Node, "Report whether the node is sealed.")
        .unrecorded(),
    open(Action::Unseal, &[Write], "sys/unseal", Scope::Node, "Submit a key share to unseal this node."),
    open(
        Action::CheckShare,
        &[Write],
        "sys/check-share",
        Scope::Node,
        "Check that a key share is a current one, without using it.",
    ),
    open(
        Action::InitStatus,
        &[Read],
        "sys/init",
        Scope::Node,
        "Report whether the node is initialized: it belongs to a cluster.",
    )
    .unrecorded(),
    open(Action::Init, &[Write], "sys/init", Scope::Node, "Initialize a new cluster with this node."),
    open(Action::JoinCluster, &[Write], "sys/storage/raft/join", Scope::Node, "Join this node to a cluster."),
    open(
        Action::AdmitNode,
        &[Write],
        "sys/cluster/join",
        Scope::Leader,
        "Admit a node that has a join token.",
    ),
    open(
        Action::ClusterAddress,
        &[Read],
        "sys/cluster/address",
        Scope::Node,
        "Report the address at which other members reach this node.",
    )
    .unrecorded(),
    open(
        Action::Challenge,
        &[Read],
        "sys/cluster/handshake",
        Scope::Node,
        "Give another node a challenge, with which it proves the seal.",
    )
    .unrecorded(),
    open(
        Action::Handshake,
        &[Write],
        "sys/cluster/handshake",
        Scope::Node,
        "Tell a node that proves the seal whether this one is empty.",
    )
    .unrecorded(),
    open(
        Action::AdmitBySeal,
        &[Write],
        "sys/cluster/admit/:name",
        Scope::Node,
        "Admit a node that proves the seal or the key shares.",
    ),
    token(
        Action::BarredNames,
        &[Read],
        "sys/cluster/barred",
        Scope::Leader,
        "List the names under which no node is admitted.",
    )
    .with_sudo(),
    token(
        Action::BarredNames,
        &[Write, Delete],
        "sys/cluster/barred/:name",
        Scope::Leader,
        "Bar a node's name from admission, or lift that.",
    )
    .with_sudo(),
    token(Action::JoinToken, &[Write], "sys/cluster/join-token", Scope::Replicated, "Create a join token.")
        .with_sudo(),
    token(Action::Members, &[Read], "sys/cluster/members", Scope::Replicated, "List the cluster's nodes."),
    token(Action::Leave, &[Write], "sys/cluster/leave", Scope::Node, "Remove this node from the cluster.")
        .with_sudo(),
    token(Action::Seal, &[Write], "sys/seal", Scope::Node, "Seal this node.").with_sudo(),
    token(Action::StepDown, &[Write], "sys/step-down", Scope::Leader, "Transfer leadership to another node.")
        .with_sudo(),
    token(
        Action::HaStatus,
        &[Read],
        "sys/ha-status",
        Scope::Replicated,
        "List the cluster's nodes in Vault's format.",
    ),
    token(
        Action::RaftConfiguration,
        &[Read],
        "sys/storage/raft/configuration",
        Scope::Replicated,
        "Read the Raft configuration.",
    ),
    token(
        Action::RemovePeer,
        &[Write],
        "sys/storage/raft/remove-peer",
        Scope::Leader,
        "Remove a node from the cluster permanently.",
    )
    .with_sudo(),
    token(
        Action::AutopilotState,
        &[Read],
        "sys/storage/raft/autopilot/state",
        Scope::Leader,
        "Report the health of all nodes.",
    ),
    token(
        Action::AutopilotConfiguration,
        &[Read],
        "sys/storage/raft/autopilot/configuration",
        Scope::Replicated,
        "Report when a new node becomes a voter, and when a dead one is removed.",
    ),
    token(
        Action::ConfigureAutopilot,
        &[Write],
        "sys/storage/raft/autopilot/configuration",
        Scope::Replicated,
        "Set when a new node becomes a voter, and when a dead one is removed.",
    ),
    token(Action::SaveSnapshot, &[Read], "sys/storage/raft/snapshot", Scope::Node, "Download a backup."),
    token(Action::RestoreSnapshot, &[Write], "sys/storage/raft/snapshot", Scope::Node, "Restore a backup.")
        .taking_upload(),
    // Backups of another cluster are refused here too.
    token(
        Action::RestoreSnapshot,
        &[Write],
        "sys/storage/raft/snapshot-force",
        Scope::Node,
        "Restore a backup.",
    )
    .taking_upload(),
    token(
        Action::Subscribe,
        &[Read],
        "sys/events/subscribe/*",
        Scope::Node,
        "Stream events about changed secrets.",
    ),
    token(
        Action::HostInfo,
        &[Read],
        "sys/host-info",
        Scope::Node,
        "Report the CPU, memory and disk of the node's host.",
    ),
    token(
        Action::Doctor,
        &[Read],
        "sys/doctor",
        Scope::Replicated,
        "Find what would hurt, with the remedies.",
    )
    .with_sudo()
    .scanning(),
    token(Action::Monitor, &[Read], "sys/monitor", Scope::Node, "Stream the node's log.").with_sudo(),
    token(
        Action::ConfigState,
        &[Read],
        "sys/config/state/sanitized",
        Scope::Node,
        "Report the node's settings, without secrets.",
    ),
    token(Action::InFlight, &[Read], "sys/in-flight-req", Scope::Node, "List the node's running requests."),
    token(
        Action::ReplicationStatus,
        &[Read],
        "sys/replication/status",
        Scope::Node,
        "Report that there is no replication to other clusters.",
    ),
    token(Action::Metrics, &[Read], "sys/metrics", Scope::Node, "Report the node's metrics."),
    token(
        Action::OpenApi,
        &[Read],
        "sys/internal/specs/openapi",
        Scope::Replicated,
        "Return the OpenAPI description of this API.",
    ),
    // The help that `?help=1` behind any path asks for.
    token(
        Action::PathHelp,
        &[Read],
        "sys/internal/path-help/*",
        Scope::Replicated,
        "Return the help for a path.",
    ),
    tool(ToolRequest::Random, "sys/tools/random", RANDOM),
    tool(ToolRequest::Random, "sys/tools/random/*", RANDOM),
    tool(ToolRequest::Hash, "sys/tools/hash", HASH),
    tool(ToolRequest::Hash, "sys/tools/hash/*", HASH),
];

const RANDOM: &str = "Generate random bytes.";
const HASH: &str = "Hash the data in the request.";

const fn tool(request: ToolRequest, pattern: &'static str, summary: &'static str) -> Route {
    token(Action::Tool(request), &[Write], pattern, Scope::Replicated, summary)
}
