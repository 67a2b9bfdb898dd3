//! Gets a node readmitted when its cluster cannot use its data (I12), and recovers a cluster whose nodes have
//! diverging data.
//!
//! A node's acknowledgements and votes count for its Raft id, so after a loss of data it must never act under
//! that id again. It proves its identity with its certificate. The leader removes the old id and gives it a new
//! one, and the node comes back as an empty learner that is promoted once it has caught up. Unless a promotion
//! has left it behind, the old data is set aside only once the node is readmitted. The leader's side is
//! `recovery/routes/readmission.rs`.
//!
//! Whenever a node has no leader or misses a member, it also compares its data with that of the others
//! ([`crate::node::comparison`]). So a node with newer data than its cluster recovers the cluster instead.

mod advice;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_kernel::crypto::RootKey;
use conclave_proto::peer::{DataReport, Epoch, KnownMember, RejoinRequest, RejoinResponse};
use conclave_storage::types::Node as Address;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use crate::certificates::tls::Dates;
use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::failure::StartError;
use crate::membership::{discovery, patience};
use crate::node::Node;
use crate::node::comparison::{ANSWER_TIMEOUT, withdrawal};
use crate::raft::comparison::recovery::{self, Survey, Verdict};
use crate::raft::roster::peer_book::PeerBook;
use crate::raft::transport::dial::Dialer;
use crate::raft::{Fence, Peers, Rejection, Roster};
use crate::recovery::loss::Loss;

/// Pause between rounds over all members.
const PAUSE: Duration = Duration::from_secs(1);
/// The pause while this node waits for the others to make way.
const PROPOSAL_PAUSE: Duration = Duration::from_millis(100);
/// The pause between the surveys of a node that serves and misses a member.
const SERVING_PAUSE: Duration = Duration::from_secs(2);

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

/// Has the cluster readmit the node whenever it has lost its data or set it aside, and recovers the cluster
/// whenever that falls to this node. Returns only if this node itself has failed.
pub async fn readmit(
    node: Arc<Node>,
    mut loss: Option<Loss>,
) -> Result<std::convert::Infallible, StartError> {
    loop {
        loss = match loss {
            Some(loss) => wait_for_readmission(&node, loss).await?,
            None => take_part(&node).await?,
        };
    }
}

/// Asks until the cluster readmits the node, or the node recovers the cluster. Returns a new `Loss` if the recovery
/// ends in one.
///
/// # Errors
/// This node itself has failed, so asking again would not help.
async fn wait_for_readmission(node: &Arc<Node>, mut loss: Loss) -> Result<Option<Loss>, StartError> {
    tracing::error!(
        reason = loss.reason(),
        "this node's data cannot be used as it is; the node keeps it, and asks its cluster to readmit it. \
         'conclave doctor' says what it waits for"
    );
    node.begin_reporting(&loss).await?;

    let mut last_logged = String::new();
    let roster = Roster::without_data(loss.epoch());

    // The loop also ends if an operator has joined the node manually meanwhile.
    while node.cluster().is_none() && !node.is_duplicate() {
        // The comparison comes first, because a readmission would set this node's data aside.
        let survey = node.survey(ANSWER_TIMEOUT).await.unwrap_or_default();
        let verdict = act_on(node, &survey).await;
        let reason = match verdict {
            Verdict::Recover { after } => return node.recover_cluster(loss.node_id(), after).await,
            Verdict::Propose(_) => {
                "it has the newest data, and waits for the other nodes to let it recover the cluster"
                    .to_owned()
            }
            Verdict::MakeWay(newest) => format!("{} has newer data, and recovers the cluster", newest.name),
            Verdict::Rejoin(_) | Verdict::Continue | Verdict::NeedsOperator => {
                if let Verdict::Rejoin(serving) = verdict {
                    prepare_for(node, &mut loss, &survey.own, serving)?;
                }
                roster.epochs.assume(loss.epoch());
                match ask_for_readmission(node, &loss, &roster, &survey).await? {
                    Ok(()) => return Ok(None),
                    Err(reason) => reason,
                }
            }
        };

        if roster.incarnations.rejection() == Some(Rejection::Duplicate) {
            node.note_duplicate();
        } else if node.cluster().is_none() {
            if reason != last_logged {
                tracing::warn!(reason, "this node is waiting to be readmitted to its cluster");
                last_logged.clone_from(&reason);
            }
            node.set_rejoin_reason(loss.explain(&reason));
            pause_after(node, &verdict).await;
        }
    }
    Ok(None)
}

/// Watches a node that takes part, until it must withdraw or recover the cluster. Returns the loss for which
/// the node has withdrawn.
///
/// # Errors
/// This node itself has failed.
async fn take_part(node: &Arc<Node>) -> Result<Option<Loss>, StartError> {
    let Some(cluster) = node.cluster() else {
        let _not_yet = timeout(PAUSE, node.joined().wait_for(|joined| *joined)).await.is_ok();
        return Ok(None);
    };

    let incarnations = Arc::clone(&cluster.raft().roster().incarnations);
    let node_id = cluster.node_id;
    let mut joined = node.joined();
    let event = tokio::select! {
        biased;
        _ = joined.wait_for(|joined| !*joined) => return Ok(None),
        rejection = incarnations.rejected() => Event::Rejected(rejection),
        () = cluster.raft().promotions.departure_announced() => Event::Departed,
        event = compare_while_needed(node, &cluster) => event,
    };

    // The data directory is free only once nothing holds the cluster.
    drop(cluster);
    match event {
        Event::Rejected(rejection) => node.stand_down(&mut *node.lock_bootstrap().await, rejection).await,
        Event::Departed => node.depart().await,
        Event::Recovers { after } => node.recover_cluster(node_id, after).await,
    }
}

/// Why a node stops the Raft that it runs.
enum Event {
    Rejected(Rejection),
    Departed,
    Recovers { after: Epoch },
}

/// Surveys the members whenever this node has no leader, misses a member, or is asked to.
async fn compare_while_needed(node: &Node, cluster: &Cluster) -> Event {
    let mut is_asked = false;
    loop {
        let has_data = cluster.log.last().is_some() && !cluster.fence.is_fenced();
        let is_needed = is_asked || cluster.is_cut_off() || node.misses_members(cluster);
        if has_data
            && is_needed
            && let Some(survey) = node.survey(ANSWER_TIMEOUT).await
        {
            let verdict = act_on(node, &survey).await;
            if let Some(rejection) = withdrawal(&verdict) {
                return Event::Rejected(rejection);
            }
            if let Verdict::Recover { after } = verdict {
                return Event::Recovers { after };
            }
            if !recovery::serves(&survey.own) {
                pause_after(node, &verdict).await;
                is_asked = true;
                continue;
            }
        }

        is_asked = tokio::select! {
            biased;
            () = node.comparisons.is_asked.notified() => true,
            () = tick(cluster, SERVING_PAUSE) => false,
        };
    }
}

/// Returns the survey's verdict, and shows it to the other nodes and to operators.
async fn act_on<'a>(node: &Node, survey: &'a Survey) -> Verdict<'a> {
    let mut verdict = survey.verdict();
    let is_outranked = node.comparisons.note_rank(survey);
    if is_outranked && matches!(verdict, Verdict::Recover { .. }) {
        verdict = Verdict::Continue;
    }

    // A cluster that serves must not be replaced by one that waits for key shares.
    if let Verdict::Propose(Some(serving)) = verdict
        && !serving.is_sealed
        && !can_unseal(node, survey, serving).await
    {
        verdict = Verdict::Rejoin(serving);
    }

    node.comparisons.set_proposal(matches!(verdict, Verdict::Propose(_)));
    let mut advice = advice::for_verdict(survey, &verdict);
    if advice.is_some() {
        advice = advice::for_sealed(&node.sealed_members(&survey.silent_voters()).await).or(advice);
    }
    let advice = advice::for_outdated(&node.outdated_members()).or(advice);
    *node.comparisons.advice.lock() = advice;
    verdict
}

async fn pause_after(node: &Node, verdict: &Verdict<'_>) {
    // The short pause also keeps callers from making this node survey without a break.
    sleep(PROPOSAL_PAUSE).await;
    if !matches!(verdict, Verdict::Propose(_) | Verdict::MakeWay(_)) {
        let _not_asked = timeout(PAUSE, node.comparisons.is_asked.notified()).await;
    }
}

/// Whether this node would be unsealed after a recovery. Without an automatic seal, it asks the node that
/// serves for the root key, as any sealed member does.
async fn can_unseal(node: &Node, survey: &Survey, serving: &DataReport) -> bool {
    let is_unsealed = node.cluster().is_some_and(|cluster| !cluster.seal.is_sealed());
    if is_unsealed || node.comparisons.has_root_key() || !node.config.seals.is_empty() {
        return true;
    }
    if !node.config.peer_unseal {
        return false;
    }

    let roster = Roster::without_data(recovery::epoch(serving));
    let Ok(peers) = peer_client(node, survey.own.node_id, &roster) else { return false };
    let cluster_addr = node.comparisons.seen_at().remove(&serving.name).unwrap_or_default();
    roster.hint(serving.node_id, &Address { cluster_addr, ..Address::default() });
    let request = node.comparisons.ticket.request();
    let answer = peers.unseal(serving.node_id, request, Instant::now() + ANSWER_TIMEOUT).await;
    let root_key = answer.ok().and_then(|answer| RootKey::from_bytes(&answer.root_key).ok());
    node.comparisons.keep_root_key(root_key.map(Arc::new));
    node.comparisons.has_root_key()
}

/// Prepares this node to join a cluster that was restored to a time before this node's data.
fn prepare_for(
    node: &Node,
    loss: &mut Loss,
    own: &DataReport,
    serving: &DataReport,
) -> Result<(), StartError> {
    if own.data.is_none() {
        return Ok(());
    }

    // The cluster may be from before a recovery that this node has seen.
    if recovery::epoch(serving) < loss.epoch() {
        loss.save_with_epoch(&node.config.data_dir, recovery::epoch(serving))?;
    }

    // It may also be from before this node got its Raft ID. Then it knows only the node's name.
    let is_known_as_earlier = |member: &KnownMember| member.name == own.name && member.node_id != own.node_id;
    if serving.members.iter().any(is_known_as_earlier) {
        node.must_join_anew.store(true, Ordering::Relaxed);
    }
    Ok(())
}

/// Asks once to be readmitted by this node's certificate, and makes the node a member again. The inner error
/// says why it is not readmitted.
async fn ask_for_readmission(
    node: &Arc<Node>,
    loss: &Loss,
    roster: &Arc<Roster>,
    survey: &Survey,
) -> Result<Result<(), String>, StartError> {
    if has_joined(node).await {
        return Ok(Ok(()));
    }

    // After a restore, the cluster may have given this node's Raft ID to another node.
    let serving = survey.reports().filter(|other| recovery::serves(other));
    let mut members = serving.flat_map(|other| &other.members);
    let is_id_taken =
        members.any(|member| member.node_id == loss.node_id() && member.name != survey.own.name);
    let is_key_replaced = roster.incarnations.rejection() == Some(Rejection::ReplacedKey);
    if node.tls.lacks_peer_key() || is_key_replaced || is_id_taken {
        node.must_join_anew.store(true, Ordering::Relaxed);
        return Ok(Err(NO_KEY.to_owned()));
    }

    let response = match ask_members(node, loss, roster, survey).await? {
        Ok(response) => response,
        Err(reason) => return Ok(Err(reason)),
    };
    node.rejoined(response).await?;
    tracing::info!("this node was readmitted, as an empty learner");
    Ok(Ok(()))
}

/// Whether an operator has joined this node meanwhile. A request with its new certificate would make the leader
/// replace the new member.
async fn has_joined(node: &Node) -> bool {
    let _no_join_under_way = node.lock_bootstrap().await;
    node.cluster().is_some()
}

fn peer_client(node: &Node, node_id: u64, roster: &Arc<Roster>) -> Result<Peers, StartError> {
    let data_dir = &node.config.data_dir;
    let names = PeerBook::names_at(data_dir).map_err(StartError::Rejoining)?;
    let here = Handle::current();
    let dialer = match &node.environment {
        None => Dialer::new(Arc::clone(&node.tls), names, Arc::clone(roster), here.clone(), here),
        Some(given) => Dialer::over(given.transport.clone(), Arc::clone(roster)),
    };
    let fence = Fence::open(data_dir, node_id).map_err(crate::raft::RaftError::from)?;
    Ok(Peers::new(dialer, Arc::new(fence)))
}

/// Asks every known member, and the leader that each names, to readmit this node. The inner error says why
/// none did.
async fn ask_members(
    node: &Node,
    loss: &Loss,
    roster: &Arc<Roster>,
    survey: &Survey,
) -> Result<Result<RejoinResponse, String>, StartError> {
    let data_dir = &node.config.data_dir;
    let own = node.tls.identity();
    let peers = peer_client(node, loss.node_id(), roster)?;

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
        // `waiting` is a stack, so this address is tried before the stored ones, and that member's old address is
        // then skipped.
        let address =
            Address { name: join.addr.clone(), cluster_addr: found.cluster_addr, ..Address::default() };
        waiting.push((found.node_id, address));
    }

    // The nodes that serve are asked first. They may have other IDs and addresses than this node knows.
    let seen_at = node.comparisons.seen_at();
    for answer in survey.answers.iter().filter(|answer| answer.is_trusted && recovery::serves(&answer.report))
    {
        let DataReport { name, node_id, .. } = &answer.report;
        if let Some(cluster_addr) = seen_at.get(name).cloned() {
            waiting.push((*node_id, Address { name: name.clone(), cluster_addr, ..Address::default() }));
        }
    }

    let mut reasons = Vec::new();
    while let Some((node_id, address)) = waiting.pop() {
        if !asked.insert(node_id) {
            continue;
        }
        if has_joined(node).await {
            break;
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
