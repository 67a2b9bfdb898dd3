//! Making this node a member of an existing cluster, with a join token.
//!
//! The node makes its key itself; the token pins the cluster's authority, and is itself never shown to any node. A node that was
//! removed from its cluster can join that again: once it is let in, its old data is set aside.
//!
//! Until it has joined, the node has a self-signed certificate. So `conclave join` accepts any certificate at
//! the addresses of its own machine, unless `--ca-cert` is given. The join token does not leave the machine,
//! and no other token is sent. At any other address the certificate is verified as usual.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conclave_api::cluster::join::{RaftJoinRequest, RaftJoinResult};
use conclave_faults::failpoint::{Point, hit};
use conclave_storage::types::Suffrage;
use conclave_system::seal::join_token::JoinToken;
use tokio::time::Instant;

use super::admission::{JoinRequest, JoinResponse};
use crate::certificates::ca::certificates_in;
use crate::certificates::tls::pinned_client;
use crate::certificates::{CaFingerprint, Identity, NodeKey, PeerIdentity, certificate_der};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::config::NO_AUTO_JOIN;
use crate::membership::member_api::{self, MemberApiError};
use crate::membership::{patience, release};
use crate::node::Node;
use crate::pipeline::{Answer, Bare, Call, LazyPayload, Service};

pub async fn join(
    service: &Service,
    call: &Call,
    payload: LazyPayload<'_, RaftJoinRequest>,
) -> Result<Answer<Bare<RaftJoinResult>>, Failure> {
    let request = payload.parse()?;
    let node = service.node();
    if !request.auto_join.is_empty() {
        return Err(Failure::invalid(NO_AUTO_JOIN));
    }
    let token = if request.token.is_empty() { None } else { Some(JoinToken::parse(&request.token)?) };

    if let Some(cluster) = node.cluster()
        && is_member_of_its_cluster(node, &cluster, token.as_ref()).await?
    {
        // Clients repeat this call, so it succeeds for a node that has already joined.
        return Ok(answer(true));
    }
    // A former member accepts only the join tokens of its own cluster.
    if node.tls.peer().is_err() {
        super::init::check_owner(node, call)?;
    }
    if request.leader_api_addr.is_empty() {
        return Err(Failure::invalid(
            "'leader_api_addr' must be the URL of a member, such as https://node1:8200",
        ));
    }

    let asked = request.non_voter.get()?.then_some(Suffrage::NonVoter);
    let before = std::mem::replace(&mut *node.formation.suffrage.lock(), asked);
    // Restore the earlier suffrage on failure. A refused request must not affect a join that waits for key
    // shares or is tried in the background.
    let joined = join_as_asked(node, token, request).await;
    if joined.is_err() {
        *node.formation.suffrage.lock() = before;
    }
    joined
}

fn answer(joined: bool) -> Answer<Bare<RaftJoinResult>> {
    Answer::bare(200, &RaftJoinResult { joined: Some(joined) })
}

async fn join_as_asked(
    node: &Arc<Node>,
    token: Option<JoinToken>,
    request: RaftJoinRequest,
) -> Result<Answer<Bare<RaftJoinResult>>, Failure> {
    // Anybody may send this request, so a node that an operator has removed joins again only with a join
    // token.
    if token.is_none() && node.tls.peer().is_err() {
        return super::seal_join::raft_join(node, &request).await.map(answer);
    }

    let token = token.ok_or_else(|| {
        Failure::invalid(
            "this node has been a member before, so it needs a join token: run 'conclave join-token' on a \
             member, and then 'conclave join' here",
        )
    })?;

    // The join runs in a task of its own, so that a caller that disconnects does not leave the node between
    // two clusters.
    let node = Arc::clone(node);
    let joining = tokio::spawn(async move { join_at(&node, &request.leader_api_addr, &token).await });
    joining.await.map_err(Failure::internal)??;
    Ok(answer(true))
}

/// Whether this node is still a member of the cluster that the token names. A removed node may join it again.
async fn is_member_of_its_cluster(
    node: &Node,
    cluster: &Cluster,
    token: Option<&JoinToken>,
) -> Result<bool, Failure> {
    if let Some(token) = token {
        check_cluster(node, token)?;
    }
    // Ask the cluster, because this node may have been removed without having heard of it.
    let proven = cluster.read_index.catch_up(Instant::now() + patience::ANSWER).await;
    match (cluster.fence.is_fenced(), proven) {
        (true, _) => Ok(false),
        (false, Ok(_)) => Ok(true),
        (false, Err(_)) => Err(Failure::NoLeader { waited: patience::ANSWER }),
    }
}

/// Returns whether the token pins any certificate in `ca_pem`. The CA may have been renewed since the token
/// was made.
fn is_pinned(ca_pem: &str, token: &JoinToken) -> bool {
    certificates_in(ca_pem).filter_map(certificate_der).any(|der| token.pins(&der))
}

/// Refuses a token of another cluster than the one whose data this node holds.
fn check_cluster(node: &Node, token: &JoinToken) -> Result<(), Failure> {
    if is_pinned(node.tls.identity().ca_pem(), token) {
        return Ok(());
    }
    Err(Failure::invalid(if node.has_left() {
        "this node has left its cluster and starts over without data after a restart: restart it, and then \
         join it"
    } else {
        "this join token is for another cluster than the one that this node belongs to. To move the node, \
         run 'conclave leave' on it and restart it, or, if it is the only node of its cluster, stop it and \
         empty its data directory; then join it"
    }))
}

/// Joins through the member at `addr`. Does nothing when the node is a member already.
pub async fn join_at(node: &Arc<Node>, addr: &str, token: &JoinToken) -> Result<(), Failure> {
    let mut bootstrap = node.lock_bootstrap().await;
    if node.cluster().is_some_and(|cluster| !cluster.fence.is_fenced()) {
        return Ok(());
    }
    if node.tls.peer().is_ok() {
        check_cluster(node, token)?;
    }
    check_member_release(node, addr, token).await?;

    // Use the key that is saved on the node's disk. If the answer is lost, even in a crash, the member
    // recognises by this key that the same node asks again.
    let mut key = node.tls.identity().key().clone();
    // A node that cannot be readmitted with its own key needs a new one: the replaced key may be on other
    // copies of its disk.
    if node.must_join_anew.load(Ordering::Relaxed) {
        key = bootstrap.joining_key.get_or_insert(NodeKey::generate().map_err(Failure::internal)?).clone();
    }

    let mut request = JoinRequest::for_node(node, &key).map_err(Failure::internal)?;
    request.token = token.show(&request.sha256()).to_text();
    hit(Point::JoinAsk);
    let response = ask(node, addr, token, &request).await?;
    hit(Point::JoinAnswered);

    if !is_pinned(&response.ca, token) {
        return Err(Failure::invalid(
            "the member at leader_api_addr does not belong to the cluster that created this join token",
        ));
    }

    let cluster_id = response.cluster_id.parse().map_err(Failure::internal)?;
    let peer = PeerIdentity { cluster_id, node_id: response.node_id };
    let identity = Identity::member(&node.config.node_name, peer, key, response.certificate, response.ca)
        .map_err(Failure::internal)?;
    let cluster = node.join_as(&mut bootstrap, identity).await.map_err(Failure::internal)?;
    tracing::info!(node_id = response.node_id, "joined the cluster as a learner");
    drop(bootstrap);
    wait_for_leader(node, &cluster).await
}

/// Waits until the leader has reached this node. Until then, the node has nothing of the cluster but its
/// identity.
pub(super) async fn wait_for_leader(node: &Node, cluster: &Cluster) -> Result<(), Failure> {
    let deadline = Instant::now() + patience::STEP;
    while cluster.leader().is_none() {
        if Instant::now() >= deadline {
            return Err(Failure::Internal(format!(
                "the cluster has admitted this node, but its leader cannot reach it at {}: make sure that \
                 the other nodes can connect there, or start this node with another --cluster-addr",
                node.address().cluster_addr
            )));
        }
        cluster.leader_change(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Refuses to join through a member whose release is too old. The join token is not used up by this.
async fn check_member_release(node: &Node, addr: &str, token: &JoinToken) -> Result<(), Failure> {
    let tls = pinned_client(CaFingerprint::new(*token.ca_sha256())).map_err(Failure::internal)?;
    let status = member_api::ask(&node.config, addr, release::STATUS_PATH, tls, None, patience::STEP).await;
    release::check(&status.map_err(request_failed)?).map_err(Failure::invalid)
}

fn request_failed(error: impl std::fmt::Display) -> Failure {
    Failure::invalid(format!("the request to the member at leader_api_addr failed: {error}"))
}

async fn ask(
    node: &Node,
    addr: &str,
    token: &JoinToken,
    request: &JoinRequest,
) -> Result<JoinResponse, Failure> {
    let tls = pinned_client(CaFingerprint::new(*token.ca_sha256())).map_err(Failure::internal)?;
    let body = serde_json::to_value(request).map_err(Failure::internal)?;
    let answer =
        member_api::ask(&node.config, addr, "sys/cluster/join", tls, Some(body), patience::ADMISSION).await;

    let mut answer = answer.map_err(|error| match error {
        MemberApiError::Refused { .. } => Failure::invalid(format!(
            "the member refused this node {error}. A join token admits one node, and expires soon"
        )),
        error => request_failed(error),
    })?;
    serde_json::from_value(answer["data"].take())
        .map_err(|_| request_failed("its response is not that of a cluster member"))
}
