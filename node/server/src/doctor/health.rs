//! Whether this node can serve now, and if not, why: for load balancers, operators and alerts.
//!
//! This concerns only this node. Another node that is dead, sealed or full is reported as such (`contacts`),
//! and does not make this one unhealthy while it has a leader. Elections take much less time than
//! [`crate::cluster::contacts::SILENCE_MAX`].

use std::collections::BTreeSet;

use conclave_api::cluster::node::NodeProblem;
use conclave_proto::peer::Reason;

use crate::backup::slot;
use crate::cluster::Cluster;
use crate::disk::Unit;
use crate::membership::progress::Progress;
use crate::node::Node;
use crate::node::comparison::Advice;
use crate::raft::Role;
use crate::raft::membership::guard::{DISK_FULL, SYNC_HUNG};

const STRICT_WAIT: &str = "for its seal or key shares: in strict mode, a sealed node reaches no other. If the seal or the \
    shares were replaced while the node was down, give it the old ones and then the new ones, or empty \
    its data directory and join it again";

/// Why a node cannot serve.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Problem {
    NotInitialized,
    /// The node is a member but does not take part yet.
    Starting,
    /// The node has lost its stored data, or must not use it. The message says why, and what the node waits for.
    Rejoining(String),
    Removed,
    Sealed,
    /// Too few voters can be reached from here.
    NoMajority {
        voters: usize,
        reached: usize,
        /// The names of the voters that cannot be reached.
        missing: Vec<String>,
        /// A pending change of the membership. The numbers then refer to the set of voters that lacks its
        /// majority.
        pending: Option<String>,
    },
    /// A majority can be reached, but no leader has confirmed this node's state.
    NoLeader {
        disk_hangs: bool,
    },
    Restoring,
    AuditBlocked,
    DiskFull(Unit),
    /// The requests of the `initialize` blocks are not done. The message says what holds them up.
    Initializing(Option<String>),
    /// What the node waits for. This only ever accompanies another problem.
    Waiting(String),
}

impl Problem {
    /// The codes of all problems that can keep an unsealed member from serving. They are used as labels of
    /// metrics.
    pub const CODES: [&'static str; 6] =
        ["no_majority", "no_leader", "restoring", "audit_blocked", "disk_full", "initializing"];

    pub fn code(&self) -> &'static str {
        match self {
            Self::NotInitialized => "not_initialized",
            Self::Starting => "starting",
            Self::Rejoining(_) => "rejoining",
            Self::Removed => "removed",
            Self::Sealed => "sealed",
            Self::NoMajority { .. } => "no_majority",
            Self::NoLeader { .. } => "no_leader",
            Self::Restoring => "restoring",
            Self::AuditBlocked => "audit_blocked",
            Self::DiskFull(_) => DISK_FULL,
            Self::Initializing(_) => "initializing",
            Self::Waiting(_) => "waiting",
        }
    }

    /// Describes the problem. Unauthenticated clients may read the message, so it contains no names except
    /// those of the nodes that this node waits for.
    pub fn message(&self) -> String {
        match self {
            Self::NotInitialized => "this node does not belong to a cluster yet".to_owned(),
            Self::Starting => "this node has started and is looking for its cluster".to_owned(),
            Self::Rejoining(reason) => {
                format!("this node is waiting to be readmitted to its cluster: {reason}")
            }
            Self::Removed => "this node was removed from its cluster".to_owned(),
            Self::Sealed => "this node is sealed".to_owned(),
            Self::NoMajority { voters, reached, missing, pending } => {
                let needed = voters / 2 + 1;
                let missing = missing.join(", ");
                let pending = match pending {
                    Some(change) => format!(
                        "; {change} is pending, so the voters before and after it each need a majority"
                    ),
                    None => String::new(),
                };

                format!(
                    "no majority: this node reaches {reached} of {voters} voters, and {needed} are needed; it waits for {missing}{pending}"
                )
            }
            Self::NoLeader { disk_hangs: true } => {
                "no leader: this node's disk hangs, so it cannot follow one".to_owned()
            }
            Self::NoLeader { disk_hangs: false } => {
                "no leader: a majority can be reached, but no leader has confirmed this node's state \
                 recently"
                    .to_owned()
            }
            Self::Restoring => "a snapshot is being restored".to_owned(),
            Self::AuditBlocked => {
                "audit blocked: no required audit device of this node accepts records".to_owned()
            }
            Self::DiskFull(Unit::Bytes) => "disk full: this node has no room for more data".to_owned(),
            Self::DiskFull(Unit::Inodes) => "disk full: this node has no inodes for more files".to_owned(),
            Self::Initializing(None) => "the requests of the initialize blocks are being made".to_owned(),
            Self::Initializing(Some(trouble)) => format!("the cluster is not initialized yet: {trouble}"),
            Self::Waiting(reason) => format!("waiting: {reason}"),
        }
    }

    pub fn described(&self) -> NodeProblem {
        NodeProblem { code: self.code().to_owned(), message: self.message() }
    }

    pub fn to_reason(&self) -> Reason {
        Reason { code: self.code().to_owned(), message: self.message() }
    }
}

/// Returns everything that keeps this node from serving, the worst first. The list is empty if the node
/// serves.
pub fn problems(node: &Node) -> Vec<Problem> {
    let mut problems = own_problems(node);
    // What the node waits for was found at its last contact with the other nodes, and may be outdated. So it
    // is reported only together with another problem.
    if !problems.is_empty() {
        problems.extend(node.formation.waiting().map(Problem::Waiting));
        problems.extend(advice(node).map(|advice| Problem::Waiting(advice.waits_for)));
    }
    problems
}

/// Returns the commands that would let this node serve, if it has no leader and needs an operator.
pub fn commands(node: &Node) -> Vec<String> {
    if node.formation.with_pending(node.tls.peer().ok(), |_| ()).is_some() {
        return vec!["conclave operator unseal".to_owned()];
    }
    advice(node).map(|advice| advice.commands).unwrap_or_default()
}

/// Returns the advice from the last comparison of data with the other nodes. Returns `None` if the node has
/// found a leader since, or if it should wait for the promotion of its site instead.
fn advice(node: &Node) -> Option<Advice> {
    if let Some(cluster) = node.cluster()
        && without_leader(&cluster).is_none_or(|problem| awaited_promotion(&cluster, &problem).is_some())
    {
        return None;
    }
    node.comparisons.advice.lock().clone()
}

/// Returns how many nodes may be lost, whichever they are. In the middle of a membership change, every set of
/// voters needs its majority.
pub fn failure_tolerance(quorum_sets: &[BTreeSet<u64>], healthy: &BTreeSet<u64>) -> usize {
    let spare = |set: &BTreeSet<u64>| set.intersection(healthy).count().saturating_sub(set.len() / 2 + 1);
    quorum_sets.iter().map(spare).min().unwrap_or(0)
}

fn own_problems(node: &Node) -> Vec<Problem> {
    let Some(cluster) = node.cluster().filter(|cluster| cluster.is_initialized()) else {
        return vec![match node.rejoining() {
            Some(reason) => Problem::Rejoining(reason.to_string()),
            None if node.is_starting() => Problem::Starting,
            None => Problem::NotInitialized,
        }];
    };
    if cluster.fence.is_fenced() {
        return vec![cluster.parting_reason().map_or(Problem::Removed, Problem::Rejoining)];
    }

    let mut problems = Vec::new();
    if cluster.seal.is_sealed() {
        problems.push(Problem::Sealed);
    }
    if cluster.seal.is_sealed() && node.tls.lacks_peer_key() {
        problems.push(Problem::Waiting(STRICT_WAIT.to_owned()));
    } else if let Some(problem) = without_leader(&cluster) {
        let awaited = awaited_promotion(&cluster, &problem);
        problems.push(problem);
        problems.extend(awaited.map(|what| Problem::Waiting(what.to_owned())));
    }

    if is_restoring(&cluster) {
        problems.push(Problem::Restoring);
    }
    if node.audit().is_blocked() {
        problems.push(Problem::AuditBlocked);
    }
    if let Some(unit) = cluster.space.exhausted_alone() {
        problems.push(Problem::DiskFull(unit));
    }
    if let Ok(Some(progress)) = Progress::load(&cluster) {
        problems.push(Problem::Initializing(progress.value.trouble.clone()));
    }
    problems
}

/// Returns why this node has no leader to read or write through, or `None` if it has one.
pub fn without_leader(cluster: &Cluster) -> Option<Problem> {
    if !cluster.is_cut_off() {
        return None;
    }

    let reaches = |voter: &u64| *voter == cluster.node_id || cluster.contacts.has_answered(*voter);
    // In the middle of a change, each set of voters needs its majority.
    for set in cluster.membership.quorum_sets() {
        let missing = set.iter().filter(|voter| !reaches(voter));
        let missing: Vec<_> = missing.map(|voter| cluster.membership.name(*voter)).collect();
        let voters = set.len();
        let reached = set.len() - missing.len();
        if reached <= voters / 2 {
            return Some(Problem::NoMajority {
                voters,
                reached,
                missing,
                pending: cluster.membership.pending_text(),
            });
        }
    }
    Some(Problem::NoLeader { disk_hangs: cluster.sync_latency() >= SYNC_HUNG })
}

/// Returns what a node of a second site waits for, given the `problem` that leaves it without a leader.
fn awaited_promotion(cluster: &Cluster, problem: &Problem) -> Option<&'static str> {
    if cluster.epochs().is_in_promotion() {
        return Some(
            "for the promotion of its zone, which has begun. If this lasts a minute, start all nodes of the zone, and \
             repeat 'conclave operator site promote'",
        );
    }

    let zone = cluster.node(cluster.node_id)?.zone;
    let zone_has_voter =
        cluster.members().iter().any(|member| member.role != Role::Learner && member.node.zone == zone);
    let is_second_site = !zone.is_empty() && !zone_has_voter;
    let reaches_no_voter = matches!(problem, Problem::NoMajority { reached: 0, .. });
    if is_second_site && reaches_no_voter {
        return Some(
            "for the voters to return or, if their site is lost, for 'conclave operator site promote'",
        );
    }
    None
}

pub fn lacks_majority(cluster: &Cluster) -> bool {
    matches!(without_leader(cluster), Some(Problem::NoMajority { .. }))
}

fn is_restoring(cluster: &Cluster) -> bool {
    cluster.marker().is_ok_and(|marker| matches!(marker.state, slot::State::Torn))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_missing_for_a_majority_is_said_in_numbers() {
        let message =
            Problem::NoMajority { voters: 5, reached: 2, missing: Vec::new(), pending: None }.message();
        assert!(message.contains("2 of 5 voters") && message.contains("3 are needed"), "{message}");
    }

    #[test]
    fn each_trouble_of_an_unsealed_member_is_a_label() {
        let all = [
            Problem::NoMajority { voters: 3, reached: 1, missing: Vec::new(), pending: None },
            Problem::NoLeader { disk_hangs: false },
            Problem::Restoring,
            Problem::AuditBlocked,
            Problem::DiskFull(Unit::Bytes),
            Problem::Initializing(None),
        ];
        assert_eq!(all.map(|problem| problem.code()), Problem::CODES);
    }
}
