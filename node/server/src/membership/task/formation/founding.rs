//! Founding a cluster: only by the first listed node, and only when all listed nodes are empty and have voted for it.
//!
//! Silence never shows that there is no cluster, so there is no timeout here, and no majority.
//!
//! Before anybody votes, the listed nodes must also have different names and cluster addresses of their own,
//! and must connect to each other's cluster addresses. Up to then nobody is bound, and
//! `operator init` is possible.
//!
//! - A founder that crashes goes on under its cluster id. It asks all nodes again before it initializes the
//!   cluster, so an old copy of its disk founds nothing.
//! - A voter that is emptied votes again, or joins the cluster.
//! - A founder that is emptied finds votes for an id that it does not know, and waits. That cluster may have
//!   existed, and may still run elsewhere.
//! - If two nodes take themselves for the first, at most one gets all votes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use futures::future::join_all;
use tokio::time::Instant;

use super::{describe, is_this_node};
use crate::certificates::{ClusterId, PeerIdentity};
use crate::membership::mark::Mark;
use crate::membership::outside_mark;
use crate::membership::progress::Progress;
use crate::membership::routes::handshake::{Peer, cast_vote, greet, try_ports};
use crate::membership::routes::init::{FIRST_NODE_ID, check_may_found, initialize_unattended};
use crate::membership::routes::seal_join::bound_by;
use crate::membership::vote::Vote;
use crate::node::Node;

/// Founds the cluster if this is the first listed node and all listed nodes agree. The error says what the
/// node waits for.
///
/// `peers` are the listed nodes, of which none has proven to be a member. `vote` is this node's own vote.
pub async fn found(node: &Arc<Node>, peers: &[Peer], vote: Option<Vote>) -> Result<(), String> {
    let config = &node.config;
    let name = &node.config.node_name;
    let peers = &peers[..config.formation.listed.len()];

    if let Some(first) = peers.first().filter(|first| !is_this_node(node, first)) {
        let first = first.target.url();
        let others = describe(node, peers);
        let hint = match peers.iter().any(|peer| is_this_node(node, peer)) {
            true => "",
            false => {
                ". This node answers at no listed address: list every node, including this one, in the \
                 same order everywhere"
            }
        };
        return Err(format!(
            "for the first listed node, {first}, to found the cluster, or a member to join: {others}{hint}"
        ));
    }
    if let Some(vote) = vote.as_ref().filter(|vote| vote.founder != *name) {
        return Err(bound_by(vote));
    }
    check_may_found(node)?;

    let resumed = vote.map(|vote| vote.cluster_id);
    outside_mark::check_is_first_start(config, resumed)?;
    // Check everything before any vote, so that no node is bound to a founding that cannot succeed, and
    // `operator init` stays possible.
    all_agree(node, peers, resumed, false)?;
    if !planted::is(Bug::FoundedWithoutPorts) {
        all_reach_each_other(node, peers).await?;
    }

    let mark = match &config.formation.config_map {
        Some(name) => Some(Mark::new(name, &config.service_account_dir)?),
        None => None,
    };
    if let Some(mark) = &mark {
        mark.check(resumed).await?;
    }

    // Vote first, and then collect the votes of all listed nodes.
    let proposal = Vote { cluster_id: resumed.unwrap_or_else(ClusterId::random), founder: name.clone() };
    if cast_vote(node, proposal.clone()).await?.as_ref() != Some(&proposal) {
        return Err("this node has become part of another cluster meanwhile".to_owned());
    }
    let cluster_id = proposal.cluster_id;
    let voters = join_all(peers.iter().map(|peer| greet(node, &peer.target, Some(cluster_id)))).await;
    all_agree(node, &voters, Some(cluster_id), true)?;

    if let Some(mark) = &mark {
        mark.claim(cluster_id).await?;
    }
    hit(Point::FoundingAgreed);
    initialize(node, cluster_id).await
}

/// Checks that each node reaches the cluster ports of all others. Otherwise the founder would serve as the
/// only voter, beside dead learners.
async fn all_reach_each_other(node: &Node, peers: &[Peer]) -> Result<(), String> {
    let mut by_addr = BTreeMap::new();
    for peer in peers {
        let Ok(state) = &peer.state else { continue };
        // For this node, use its current address instead of the reported one. The node may have learned its
        // address from the list only after it reported.
        let addr =
            if is_this_node(node, peer) { node.address().cluster_addr } else { state.cluster_addr.clone() };
        if let Some(other) = by_addr.insert(addr.clone(), &peer.target) {
            let url = peer.target.url();
            let other = other.url();
            return Err(format!(
                "{other} and {url} both have the cluster address {addr}: give each a cluster_addr of its own"
            ));
        }
    }

    let mut attempts = Vec::new();
    for (own, target) in &by_addr {
        attempts.push(try_ports(node, target, by_addr.keys().filter(|addr| *addr != own).cloned().collect()));
    }
    let failures: Vec<_> = join_all(attempts).await.into_iter().filter_map(Result::err).collect();
    if failures.is_empty() {
        return Ok(());
    }

    Err(format!(
        "for the cluster ports to answer, before it founds a cluster: open them between the nodes, or correct \
         cluster_addr. {}",
        failures.join("; ")
    ))
}

/// Checks that all `peers` are distinct nodes, empty, and bound to no cluster other than `cluster_id`. With
/// `must_vote`, each must also have voted for it.
fn all_agree(
    node: &Node,
    peers: &[Peer],
    cluster_id: Option<ClusterId>,
    must_vote: bool,
) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for (url, state) in peers.iter().filter_map(|peer| Some((peer.target.url(), peer.state.as_ref().ok()?))) {
        if !names.insert(&state.name) {
            return Err(format!(
                "{url} is named {}, and so is another listed node: list each node once, and give each a \
                 name (node_id) of its own",
                state.name
            ));
        }
        match (state.cluster_id, &state.vote) {
            (Some(other), _) => return Err(format!("{url} belongs to cluster {other}")),
            (None, Some(vote)) if Some(vote.cluster_id) != cluster_id => {
                return Err(format!(
                    "{url} has agreed to be part of cluster {}, which {} was founding, and of which this node knows \
                     nothing. If that cluster is gone or never held data, stop all nodes and empty their data \
                     directories",
                    vote.cluster_id, vote.founder
                ));
            }
            (None, None) if must_vote => return Err(format!("{url} has not agreed to the founding")),
            (None, _) => {}
        }
    }

    let unknown: Vec<_> = peers.iter().filter(|peer| peer.state.is_err()).collect();
    if !unknown.is_empty() && !planted::is(Bug::SilenceTakenForEmpty) {
        return Err(format!(
            "for all listed nodes to prove that they are empty, before it founds a cluster: {}",
            describe(node, unknown)
        ));
    }
    Ok(())
}

async fn initialize(node: &Arc<Node>, cluster_id: ClusterId) -> Result<(), String> {
    let has_steps = !node.config.formation.steps.is_empty();
    let founded = initialize_unattended(node, cluster_id, |ctx, root_token| {
        Progress {
            root_token: root_token.expose().clone(),
            has_steps,
            done: Default::default(),
            trouble: None,
        }
        .txn(ctx, 0)
    });

    founded
        .await
        .map_err(|failure| format!("to found cluster {cluster_id}: {}", failure.messages().concat()))?;
    tracing::info!(%cluster_id, "founded the cluster");
    Ok(())
}

/// Completes a founding that was interrupted after this node had become `own`. Returns whether the node's
/// vote is no longer needed.
pub async fn finish(node: &Arc<Node>, own: PeerIdentity) -> Result<bool, String> {
    let Some(vote) = Vote::load(&node.config.data_dir)? else { return Ok(true) };
    if own != (PeerIdentity { cluster_id: vote.cluster_id, node_id: FIRST_NODE_ID }) {
        return Ok(true);
    }

    let Some(cluster) = node.cluster() else { return Ok(false) };
    // After a power cut, the first records may be in the log but not yet in the state. They must not be
    // created again.
    let has_log = cluster.raft().raft().is_initialized().await.map_err(|error| error.to_string())?;
    let deadline = Instant::now() + node.config.request_wait;
    if !cluster.is_initialized() && has_log && cluster.read_index.catch_up(deadline).await.is_err() {
        return Ok(false);
    }

    if !cluster.is_initialized() {
        initialize(node, own.cluster_id).await?;
    }
    Ok(true)
}
