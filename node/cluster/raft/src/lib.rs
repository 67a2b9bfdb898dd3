//! Consensus at work: Raft's threads, its network between nodes, and its interface to the rest of the node.
//!
//! ```text
//! service pipeline -> ReadIndexService  (may I read now, and up to where?)
//!                  -> Proposer     (commit these transactions)
//!                  -> Peers        (ask another node)
//!                  -> Membership   (the members of the cluster)
//!                     RaftNode starts them all and serves the cluster port
//! ```
//!
//! Nothing here knows HTTP, tokens or plaintext. Nothing here relies on a belief that this node is the leader:
//! reads are confirmed by the leader lease or by a quorum (I4). Callers are checked against the membership at
//! every message (I10), with the exceptions that `server/service.rs` names. A write whose outcome is not known
//! is reported as unknown (I5).

pub mod comparison;
mod dependencies;
mod environment;
mod leadership;
pub mod membership;
pub mod node;
pub mod options;
pub mod promotion;
pub mod proposer;
pub mod read_index;
pub mod roster;
pub mod runtime;
pub mod server;
mod tasks;
pub mod timing;
pub mod transport;

pub use environment::{Environment, ServerTransport};
pub use leadership::lease::LeaderLease;
pub use membership::{Member, Membership, MembershipError, Role};
pub use node::{RaftNode, RaftNodeConfig, StartError as RaftError};
pub use options::{RaftOptions, ReadProof};
pub use proposer::{ProposeError, Proposer};
pub use read_index::{ReadIndex, ReadIndexError, ReadIndexService};
pub use roster::Roster;
pub use roster::deadlines::Deadlines;
pub use roster::fence::Fence;
pub use roster::incarnation::{Rejection, replaced_key};
pub use roster::peer_book::PeerBook;
pub use runtime::RaftRuntime;
pub use server::Services;
pub use server::handler::ClusterHandler;
pub use timing::clock::{ClusterClock, JumpLimit, WallClock, system_clock};
pub use transport::channel::Transport;
pub use transport::peers::{PeerError, Peers};

use conclave_storage::types::TypeConfig;
use openraft::type_config::alias::WatchReceiverOf;

/// Watches Raft's state without its replication progress. The watch fires at each message of the leader. To
/// wait for a new leader or membership, use [`Roster::changes`] instead.
pub(crate) type ServerMetricsWatch =
    WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>;

#[cfg(test)]
mod tests;
