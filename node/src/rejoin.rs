//! Rejoining without data (I12): a node that lost its data asks its cluster to readmit it.
//!
//! The node's acknowledgements and votes count for its Raft id, so it must never act under that id again. It
//! proves its identity with its certificate. The leader removes the old id and gives it a new one, and the
//! node comes back as an empty learner that is promoted once it has caught up. The old data is set aside only
//! once the node is readmitted. The leader's side is `service/sys/readmission.rs`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_proto::peer::{RejoinRequest, RejoinResponse};
use conclave_storage::types::Node as Address;
use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::certificates::tls::Dates;
use crate::discovery;
use crate::formation::patience;
use crate::node::{Loss, Node, StartError};
use crate::raft::roster::peer_book::PeerBook;
use crate::raft::roster::progress::LocalProgress;
use crate::raft::transport::dial::Dialer;
use crate::raft::{Fence, Peers, Rejection, Roster};

/// Pause between rounds over all members.
const PAUSE: Duration = Duration::from_secs(1);

const NO_KEY: &str = "it has no current key, so it joins by the cluster's seal, by key shares ('conclave operator unseal'), or with a \
    token from 'conclave join-token -replace=NAME'";

/// Lets a member take part again after its start. Returns the loss that it must recover from first, if there
/// is one.
pub async fn resume(node: &Arc<Node>) -> Result<Option<Loss>, StartError> {
    let loss = node.take_loss();
    if loss.is_some() || node.tls.identity().peer().is_none() {
        return Ok(loss);
    }

    let mut bootstrap = node.lock_bootstrap().await;
    match node.start_cluster(&mut bootstrap).await {
        Err(StartError::Rejected(rejection)) => node.stand_down(&mut bootstrap, rejection).await,
        started => started.map(|_| None),
    }
}

/// Has the cluster readmit the node whenever it has lost its data or set it aside. Returns only if that is
/// impossible.
pub async fn readmit(node: Arc<Node>, loss: Option<Loss>) -> Result<std::convert::Infallible, StartError> {
    if let Some(loss) = loss {
        run(Arc::clone(&node), loss).await?;
    }
    loop {
        let loss = next_loss(&node).await?;
        run(Arc::clone(&node), loss).await?;
    }
}

/// Asks until the cluster readmits the node, and makes it a member again.
///
/// # Errors
/// This node itself has failed, so asking again would not help.
async fn run(node: Arc<Node>, loss: Loss) -> Result<(), StartError> {
    tracing::error!(
        reason = loss.reason(),
        "this node's data cannot be used; the node keeps it, and asks its cluster to readmit it. If no majority of the nodes \
         works, stop them all and run 'conclave doctor -data-dir=DIR'"
    );

    let mut last_logged = String::new();
    let roster = Roster::new();
    // Nodes of an old site that are not fenced yet must not readmit this node.
    roster.epochs.assume(loss.epoch());
    roster.incarnations.begin(LocalProgress::default());

    // The loop also ends if an operator has joined the node manually meanwhile.
    while node.cluster().is_none() {
        if node.tls.lacks_peer_key() || roster.incarnations.rejection() == Some(Rejection::ReplacedKey) {
            tracing::warn!("this node cannot rejoin by itself: {NO_KEY}");
            node.set_rejoin_reason(loss.explain(NO_KEY));
            node.must_join_anew.store(true, Ordering::Relaxed);
            break;
        }

        let reason = match ask_members(&node, &loss, &roster).await? {
            Ok(response) => {
                node.rejoined(response).await?;
                tracing::info!("this node was readmitted, as an empty learner");
                return Ok(());
            }
            Err(reason) => reason,
        };
        if roster.incarnations.rejection() == Some(Rejection::Duplicate) {
            node.note_duplicate();
            break;
        }

        if reason != last_logged {
            tracing::warn!(reason, "this node is waiting to be readmitted to its cluster");
            last_logged.clone_from(&reason);
        }
        node.set_rejoin_reason(loss.explain(&reason));
        tokio::time::sleep(PAUSE).await;
    }
    Ok(())
}

/// Waits until a promotion has left this node behind, or its cluster has rejected its data, and stops taking part.
///
/// # Errors
/// As [`Node::depart`].
async fn next_loss(node: &Node) -> Result<Loss, StartError> {
    loop {
        let incarnations = node.cluster().map(|cluster| Arc::clone(&cluster.raft().roster().incarnations));
        let rejected = tokio::time::timeout(PAUSE, incarnations.unwrap_or_default().rejected()).await;
        if let Ok(rejection) = rejected
            && let Some(loss) = node.stand_down(&mut *node.lock_bootstrap().await, rejection).await?
        {
            return Ok(loss);
        }

        let has_departed = node.cluster().is_some_and(|cluster| cluster.raft().promotions.has_departed());
        if has_departed && let Some(loss) = node.depart().await? {
            return Ok(loss);
        }
    }
}

/// Asks every known member, and the leader that each names, to readmit this node. The inner error says why
/// none did.
async fn ask_members(
    node: &Node,
    loss: &Loss,
    roster: &Arc<Roster>,
) -> Result<Result<RejoinResponse, String>, StartError> {
    let data_dir = &node.config.data_dir;
    let own = node.tls.identity();
    let names = PeerBook::names_at(data_dir).map_err(StartError::Rejoining)?;
    let tls = Arc::clone(&node.tls);
    let here = Handle::current();
    let dialer = match &node.environment {
        None => Dialer::new(tls, names, Arc::clone(roster), here.clone(), here),
        Some(given) => Dialer::over(given.transport.clone(), Arc::clone(roster)),
    };
    let fence = Fence::open(data_dir, loss.node_id()).map_err(crate::raft::RaftError::from)?;
    let peers = Peers::new(dialer, Arc::new(fence));

    let Address { api_addr, cluster_addr, .. } = node.address();
    let request = RejoinRequest {
        attempt_id: hex::decode(loss.attempt_id()).unwrap_or_default().into(),
        csr_pem: own.key().csr_pem()?,
        names: node.certificate_names(),
        api_addr,
        cluster_addr,
    };

    let members = PeerBook::members_at(data_dir).map_err(StartError::Rejoining)?;
    // The node must not ask its own former id.
    let mut asked = BTreeSet::from([loss.node_id()]);
    let mut waiting: Vec<(u64, Address)> = members.into_iter().collect();
    if let Some(join) = &node.config.join
        && let Ok(found) = discovery::ask(&node.config, &node.tls, &join.addr, Dates::Checked).await
    {
        // Pushed last so that it is asked first; that member's old address is then skipped.
        let address =
            Address { name: join.addr.clone(), cluster_addr: found.cluster_addr, ..Address::default() };
        waiting.push((found.node_id, address));
    }

    let mut reasons = Vec::new();
    while let Some((node_id, address)) = waiting.pop() {
        if !asked.insert(node_id) {
            continue;
        }
        roster.hint(node_id, &address);
        match peers.rejoin(node_id, request.clone(), Instant::now() + patience::ADMISSION).await {
            Ok(response) if response.node_id != 0 => return Ok(Ok(response)),
            Ok(response) => match response.leader {
                Some(leader) => {
                    let name = format!("node {}, the leader", leader.node_id);
                    let address = Address { name, cluster_addr: leader.cluster_addr, ..Address::default() };
                    waiting.push((leader.node_id, address));
                }
                None => reasons.push(format!("{} knows no leader", address.name)),
            },
            Err(error) => reasons.push(format!("{}: {error}", address.name)),
        }
    }
    Ok(Err(reasons.join("; ")))
}
