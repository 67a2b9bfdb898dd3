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
//! Nothing here knows HTTP, tokens or plaintext. Nothing here believes that this node is the leader: reads are proven
//! by a quorum (I4), callers are checked against membership at every message (I10), and a write whose fate is not
//! known is reported as such (I5).

pub mod agreement;
mod catch_up;
pub mod channel;
pub mod clock;
mod clock_check;
pub mod deadlines;
mod dependencies;
pub mod dial;
mod divergence;
mod environment;
pub mod epoch;
pub mod fence;
pub mod handler;
mod handshakes;
pub mod incarnation;
mod key_check;
mod leadership;
pub mod log_bound;
pub mod membership;
pub mod network;
pub mod node;
pub mod options;
pub mod peer_book;
pub mod peer_health;
pub mod peers;
mod ping;
pub mod progress;
pub mod promotion;
pub mod proposer;
pub mod read_index;
pub mod refusal;
pub mod rollback_check;
pub mod roster;
pub mod runtime;
pub mod server;
mod service;
mod transfer;
pub mod wire;

pub use channel::Transport;
pub use clock::{ClusterClock, JumpLimit, WallClock, system_clock};
pub use deadlines::Deadlines;
pub use environment::{Environment, ServerTransport};
pub use fence::Fence;
pub use handler::ClusterHandler;
pub use incarnation::Rejection;
pub use leadership::lease::LeaderLease;
pub use membership::{Member, Membership, MembershipError, Role};
pub use node::{RaftNode, RaftNodeConfig, StartError as RaftError};
pub use options::{RaftOptions, ReadProof};
pub use peer_book::PeerBook;
pub use peers::{PeerError, Peers};
pub use proposer::{ProposeError, Proposer};
pub use read_index::{ReadIndex, ReadIndexError, ReadIndexService};
pub use roster::Roster;
pub use runtime::RaftRuntime;
pub use server::Services;

use conclave_storage::types::TypeConfig;
use openraft::type_config::alias::WatchReceiverOf;

/// Raft's state without progress. It changes with each message of the leader: wait by [`Roster::changes`] instead.
pub(crate) type ServerMetricsWatch =
    WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>;

#[cfg(test)]
mod tests;
pub use incarnation::replaced_key;
