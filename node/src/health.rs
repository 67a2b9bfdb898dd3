//! Whether this node can serve now, and if not, why: for load balancers, operators and alerts.
//!
//! This concerns only this node. Another node that is dead, sealed or full is reported as such (`contacts`),
//! and does not make this one unhealthy while it has a leader. Elections take much less time than
//! [`crate::cluster::contacts::SILENCE_MAX`].

use conclave_proto::peer::Reason;
use serde_json::{Value, json};

use crate::backup::slot;
use crate::cluster::Cluster;
use crate::node::Node;
use crate::raft::Role;

/// Why a node cannot serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trouble {
    NotInitialized,
    /// It is a member and does not take part yet.
    Starting,
    /// It lost its stored data; the message says what it waits for.
    Rejoining(String),
    Removed,
    Sealed,
    /// Too few voters can be reached from here.
    NoMajority {
        voters: usize,
        reached: usize,
    },
    /// A majority can be reached, but no leader has confirmed this node's state.
    NoLeader,
    Restoring,
    AuditBlocked,
    DiskFull,
}

impl Trouble {
    /// All codes that can come together with an unsealed member: labels of metrics.
    pub const CODES: [&'static str; 5] =
        ["no_majority", "no_leader", "restoring", "audit_blocked", "disk_full"];

    pub fn code(&self) -> &'static str {
        match self {
            Self::NotInitialized => "not_initialized",
            Self::Starting => "starting",
            Self::Rejoining(_) => "rejoining",
            Self::Removed => "removed",
            Self::Sealed => "sealed",
            Self::NoMajority { .. } => "no_majority",
            Self::NoLeader => "no_leader",
            Self::Restoring => "restoring",
            Self::AuditBlocked => "audit_blocked",
            Self::DiskFull => "disk_full",
        }
    }

    /// For people. Anyone may read it, so it contains no names.
    pub fn message(&self) -> String {
        match self {
            Self::NotInitialized => "this node does not belong to a cluster yet".to_owned(),
            Self::Starting => "this node has started and is looking for its cluster".to_owned(),
            Self::Rejoining(reason) => format!(
                "this node is waiting to be readmitted to its cluster: \
                                                {reason}"
            ),
            Self::Removed => "this node was removed from its cluster".to_owned(),
            Self::Sealed => "this node is sealed".to_owned(),
            Self::NoMajority { voters, reached } => format!(
                "no majority: this node reaches {reached} of {voters} voters, itself included, and {} are needed",
                voters / 2 + 1
            ),
            Self::NoLeader => {
                "no leader: a majority can be reached, but no leader has confirmed this node's state \
                 recently"
                    .to_owned()
            }
            Self::Restoring => "a snapshot is being restored".to_owned(),
            Self::AuditBlocked => {
                "audit blocked: no required audit device of this node accepts records".to_owned()
            }
            Self::DiskFull => "disk full: this node has no room for more data".to_owned(),
        }
    }

    /// As APIs tell it.
    pub fn to_json(&self) -> Value {
        json!({ "code": self.code(), "message": self.message() })
    }

    /// As it is reported to the other members.
    pub fn to_reason(&self) -> Reason {
        Reason { code: self.code().to_owned(), message: self.message() }
    }
}

/// Everything that keeps this node from serving, the worst first; empty: it serves.
pub fn troubles(node: &Node) -> Vec<Trouble> {
    let Some(cluster) = node.cluster().filter(|cluster| cluster.is_initialized()) else {
        return vec![match node.rejoining() {
            Some(reason) => Trouble::Rejoining(reason.to_string()),
            None if node.is_starting() => Trouble::Starting,
            None => Trouble::NotInitialized,
        }];
    };
    if cluster.fence.is_fenced() {
        return vec![Trouble::Removed];
    }
    let mut troubles = Vec::new();
    if cluster.seal.is_sealed() {
        troubles.push(Trouble::Sealed);
    }
    troubles.extend(without_leader(&cluster));
    if is_restoring(&cluster) {
        troubles.push(Trouble::Restoring);
    }
    if node.audit().is_blocked() {
        troubles.push(Trouble::AuditBlocked);
    }
    if node.disk.is_full() {
        troubles.push(Trouble::DiskFull);
    }
    troubles
}

/// Why this node has no leader that it could read or write by; `None`: it has one.
pub fn without_leader(cluster: &Cluster) -> Option<Trouble> {
    if !cluster.is_cut_off() {
        return None;
    }
    let voters: Vec<u64> = cluster
        .members()
        .iter()
        .filter(|member| member.role != Role::Learner)
        .map(|member| member.node_id)
        .collect();
    let reaches = |voter: &u64| *voter == cluster.node_id || cluster.contacts.has_answered(*voter);
    // In the middle of a change, each set of voters needs its majority.
    let has_majority = cluster
        .membership
        .quorum_sets()
        .iter()
        .all(|set| set.iter().filter(|voter| reaches(voter)).count() > set.len() / 2);
    let reached = voters.iter().filter(|voter| reaches(voter)).count();
    Some(if has_majority { Trouble::NoLeader } else { Trouble::NoMajority { voters: voters.len(), reached } })
}

fn is_restoring(cluster: &Cluster) -> bool {
    cluster.mark().is_ok_and(|mark| matches!(mark.state, slot::State::Torn))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_for_a_majority_is_said_in_numbers() {
        let message = Trouble::NoMajority { voters: 5, reached: 2 }.message();
        assert!(message.contains("2 of 5 voters") && message.contains("3 are needed"), "{message}");
    }

    #[test]
    fn each_trouble_of_an_unsealed_member_is_a_label() {
        let all = [
            Trouble::NoMajority { voters: 3, reached: 1 },
            Trouble::NoLeader,
            Trouble::Restoring,
            Trouble::AuditBlocked,
            Trouble::DiskFull,
        ];
        assert_eq!(all.map(|trouble| trouble.code()), Trouble::CODES);
    }
}
