//! The properties that must hold in every state. Exploring the states also runs the consensus machine's own assertions.

use std::time::Duration;

use conclave_consensus::epoch::{first_term, number_of};
use conclave_consensus::{Machine, Settings};
use conclave_proto::log::LogId;
use conclave_proto::peer::Epoch;
use stateright::Property;

use crate::bounds::{Bounds, Budget};
use crate::cluster::Cluster;
use crate::node::Node;
use crate::raft::Entry;
use crate::recovery::recovers;

pub fn all(bounds: &Bounds) -> Vec<Property<Bounds>> {
    let mut all = vec![
        Property::always("no lease outlasts the election of a later leader", no_lease_overlaps),
        Property::always("a restart keeps every promise", restart_keeps_promises),
        Property::always("the nodes of an epoch commit the same entries", commits_agree),
        Property::always("no node truncates an acknowledged write", |_, cluster: &Cluster| {
            !cluster.past.has_truncated_commit
        }),
        Property::always("one founder of a zone appends for each ballot", one_founder_appends),
        Property::always("no promotion with an acknowledged write is given up", no_write_is_withdrawn),
        Property::always("the later of two promotions prevails", later_promotion_prevails),
    ];

    // Recovery is only demanded without promotions, because an interrupted promotion may need an operator.
    if bounds.budget.promotions == 0 {
        all.push(Property::always(
            "a connected majority comes to serve, under a leader that votes",
            recovers,
        ));
    }

    // The search must reach the end of the budget, or the bounds would claim more than was checked.
    all.push(Property::sometimes(
        "the whole budget is spent, and a new leader commits",
        |_, cluster: &Cluster| {
            let has_new_leader =
                cluster.nodes.iter().any(|node| node.raft.is_established() && node.raft.vote.leader.term > 1);
            cluster.budget == Budget::NONE && has_new_leader
        },
    ));
    all
}

/// Returns whether no node holds a lease although a later leader has been elected.
fn no_lease_overlaps(bounds: &Bounds, cluster: &Cluster) -> bool {
    !cluster
        .nodes
        .iter()
        .any(|node| node.raft.vote.leader < cluster.past.last_elected && node.has_lease(bounds))
}

/// Returns whether each node, if it restarted now with any settings, would be bound by a promise for at least as
/// long as it is now.
fn restart_keeps_promises(bounds: &Bounds, cluster: &Cluster) -> bool {
    cluster.nodes.iter().all(|node| {
        let restarted = |settings: &Settings| {
            Machine::start(node.raft.id, *settings, node.raft.vote.leader, Duration::ZERO)
        };
        bounds
            .settings
            .iter()
            .map(restarted)
            .all(|machine| machine.promise.left() >= node.machine.promise.left())
    })
}

fn all_pairs(cluster: &Cluster, holds: impl Fn(&Node, &Node) -> bool) -> bool {
    cluster.nodes.iter().all(|one| cluster.nodes.iter().all(|other| holds(one, other)))
}

fn commits_agree(_: &Bounds, cluster: &Cluster) -> bool {
    all_pairs(cluster, |one, other| {
        let common = ..=one.raft.commit.min(other.raft.commit);
        one.epoch.epoch() != other.epoch.epoch() || one.raft.log[common] == other.raft.log[common]
    })
}

/// Returns whether no two nodes of one zone have both appended entries in the first term of the same epoch number.
fn one_founder_appends(bounds: &Bounds, cluster: &Cluster) -> bool {
    let are_rivals = |one: LogId, other: LogId| {
        one.term == other.term && one != other && bounds.zone(one.node_id) == bounds.zone(other.node_id)
    };
    all_pairs(cluster, |one, other| {
        let mut first_entries =
            one.raft.log.iter().filter(|entry| entry.id.term == first_term(number_of(entry.id.term)));
        !first_entries.any(|first| other.raft.log.iter().any(|entry| are_rivals(first.id, entry.id)))
    })
}

/// Returns whether no node goes back from an epoch in which it has an acknowledged write.
fn no_write_is_withdrawn(_: &Bounds, cluster: &Cluster) -> bool {
    cluster.nodes.iter().all(|node| {
        let own = node.epoch.epoch();
        let goes_back =
            node.epoch.record.departure.as_ref().is_some_and(|departure| departure.epoch < Some(own));
        let is_own_write = |entry: &Entry| {
            number_of(entry.id.term) == own.number && cluster.past.acknowledged.contains(&entry.id)
        };
        !(goes_back && node.raft.log.iter().any(is_own_write))
    })
}

/// Returns whether no node leaves a committed epoch for an epoch that was founded earlier.
fn later_promotion_prevails(_: &Bounds, cluster: &Cluster) -> bool {
    let founded = |epoch: Epoch| {
        cluster.past.foundings.iter().rposition(|founding| *founding == (epoch.founder, epoch.number))
    };
    cluster.nodes.iter().filter(|node| node.epoch.is_committed()).all(|node| {
        let next = node.epoch.record.departure.as_ref().and_then(|departure| departure.epoch);
        next.is_none_or(|next| founded(next) >= founded(node.epoch.epoch()))
    })
}
