//! Defines the type parameters of openraft.
//!
//! Other files use these aliases: an upgrade that changes
//! its type parameters affects only this file, `convert.rs`, [`crate::Raft`] and [`crate::Snapshot`].
//! Raft uses the types below in memory. Disk and network use Conclave's own protobuf messages, never
//! a serialisation of these types.

use conclave_proto::txn::Outcome;
use openraft::alias;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

pub use crate::batch::Batch;

openraft::declare_raft_types!(
    /// The types of Conclave's Raft; everything not named here is openraft's default for this version.
    pub TypeConfig:
        D = Batch,
        R = Response,
        NodeId = u64,
        Node = Node,
        Term = u64,
        LeaderId = openraft::impls::leader_id_adv::LeaderId<Self::Term, Self::NodeId>,
        AsyncRuntime = openraft::impls::TokioRuntime,
);

pub type NodeId = u64;
pub type LeaderId = alias::LeaderIdOf<TypeConfig>;
pub type Vote = alias::VoteOf<TypeConfig>;
pub type LogId = alias::LogIdOf<TypeConfig>;
pub type Entry = alias::EntryOf<TypeConfig>;
pub type EntryPayload = alias::PayloadOf<TypeConfig>;
pub type Membership = openraft::Membership<NodeId, Node>;
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;
pub type SnapshotMeta = alias::SnapshotMetaOf<TypeConfig>;

pub type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
pub type AppendEntriesRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub type AppendError = openraft::raft::AppendError<TypeConfig>;
pub type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub type SnapshotResponse = openraft::raft::SnapshotResponse<TypeConfig>;
pub type TransferLeaderRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub type TransferLeaderResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
pub type TransferLeaderError = openraft::raft::TransferLeaderError<TypeConfig>;
pub type ClientWriteResponse = openraft::raft::ClientWriteResponse<TypeConfig>;
pub type ClientWriteError = openraft::errors::ClientWriteError<TypeConfig>;
pub type ForwardToLeader = openraft::errors::ForwardToLeader<TypeConfig>;
pub type LinearizableReadError = openraft::errors::LinearizableReadError<TypeConfig>;
pub type InitializeError = openraft::errors::InitializeError<TypeConfig>;
pub type RaftError<E = openraft::errors::Infallible> = openraft::errors::RaftError<TypeConfig, E>;
pub type Fatal = openraft::errors::Fatal<TypeConfig>;
pub type RpcError<E = openraft::errors::Infallible> = openraft::errors::RPCError<TypeConfig, E>;
pub type StreamingError = openraft::errors::StreamingError<TypeConfig>;
pub type Unreachable = openraft::errors::Unreachable<TypeConfig>;
pub type NetworkError = openraft::errors::NetworkError<TypeConfig>;
pub type ReplicationClosed = openraft::errors::ReplicationClosed;
pub type ChangeMembers = openraft::ChangeMembers<NodeId, Node>;

/// The result of applying a [`Batch`]. It is the same on every replica, and only returned to the proposer.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Response {
    /// One outcome for each transaction, in order. Empty for entries without transactions.
    #[serde(with = "outcomes")]
    pub outcomes: Vec<Outcome>,
    /// The index of the log entry, which is the revision of everything it wrote.
    pub revision: u64,
}

/// A member's entry in the membership: its name, its addresses and its intended role.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Node {
    pub name: String,
    /// The address for clients, as a URL.
    pub api_addr: String,
    /// The address for other nodes, as `host:port`.
    pub cluster_addr: String,
    /// The member's zone, which names the nodes that may be lost together. Empty if the member has no zone.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    #[serde(default, skip_serializing_if = "Suffrage::is_voter")]
    pub suffrage: Suffrage,
    /// The pin of the member's current key. It is empty until the member replaces its key for the first time.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key_pin: String,
}

/// Whether a member is meant to vote. The leader changes Raft's voters until they agree with this.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Suffrage {
    #[default]
    Voter,
    /// Votes only if an operator says so, or for a while after it has recovered the cluster from its data.
    NonVoter,
    /// Takes the place of a voter that has died.
    Spare,
}

impl Suffrage {
    pub fn name(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::NonVoter => "non-voter",
            Self::Spare => "spare",
        }
    }

    pub fn is_voter(&self) -> bool {
        *self == Self::Voter
    }
}

/// Serialises outcomes, for openraft only. Each becomes a pair of which exactly one part is set: the revision
/// if the transaction was applied, or the position of the precondition that failed.
mod outcomes {
    use super::*;

    pub fn serialize<S: Serializer>(outcomes: &[Outcome], serializer: S) -> Result<S::Ok, S::Error> {
        let plain = outcomes.iter().map(|outcome| match outcome {
            Outcome::Applied { revision } => (Some(*revision), None),
            Outcome::Conflict { precondition } => (None, Some(*precondition)),
        });
        ser::Serializer::collect_seq(serializer, plain)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Outcome>, D::Error> {
        let plain = Vec::<(Option<u64>, Option<usize>)>::deserialize(deserializer)?;
        let outcome = |parts| match parts {
            (Some(revision), None) => Ok(Outcome::Applied { revision }),
            (None, Some(precondition)) => Ok(Outcome::Conflict { precondition }),
            _ => Err(de::Error::custom("an outcome is either applied or a conflict")),
        };
        plain.into_iter().map(outcome).collect()
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::log;

    use super::*;

    #[test]
    fn an_entry_never_prints_what_it_carries() {
        let mut txn = log::Txn::default();
        txn.put("canary-key", "canary-value");
        txn.require("canary-key", 3);
        let batch = Batch::from(log::Batch { time_ms: 1, txns: vec![txn] });
        let payload = EntryPayload::Normal(batch);
        for text in [format!("{payload:?}"), format!("{payload}")] {
            assert!(text.contains("1 transactions"), "{text}");
            assert!(!text.contains("canary") && !text.contains("99, 97, 110"), "{text}");
        }
    }

    #[test]
    fn responses_survive_serde() {
        let response = Response {
            outcomes: vec![Outcome::Applied { revision: 7 }, Outcome::Conflict { precondition: 2 }],
            revision: 7,
        };
        let text = serde_json::to_string(&response).unwrap();
        assert_eq!(serde_json::from_str::<Response>(&text).unwrap(), response);
        assert!(serde_json::from_str::<Response>(r#"{"outcomes":[[null,null]],"revision":1}"#).is_err());
    }
}
