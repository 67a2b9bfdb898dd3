//! Admitting a node that proves the cluster's seal or its key shares, and barring names from admission.
//!
//! The member that was asked checks the proof and, for a proof by a seal, the node's address; the leader does
//! the rest. Each admission gives a new Raft id, in place of a silent member of that name, or else of the one
//! whose data directory the node has. So a node that lost the answer simply asks again.
//!
//! To check the address, the member greets its own listed addresses until the very process that asks answers
//! at one of them. The other members must be able to commit the removal of a member that is replaced.
//!
//! A node with data also signs its request with the key on its disk, however old that is. So it can take its
//! former place under another name. Where no addresses are listed, this signature lets a key file admit the
//! node at any address, because key file and disk together open the data anyway. The signature counts for
//! nothing once the member is removed or barred, or the CA is replaced.
//!
//! Admissions are audited as `sys/cluster/admit/NAME`.

use std::sync::Arc;

use conclave_api::cluster::join::BarredNodes;
use conclave_api::cluster::members::MoveApproval;
use conclave_kernel::Operation;
use conclave_proto::log::Txn;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::admission::{self, JoinRequest, JoinResponse, commit};
use super::handshake::{Signed, SignedAnswer, Verified, greet};
use super::members::load_ca;
use super::node_key::KeySettings;
use crate::certificates::ClusterId;
use crate::cluster::Cluster;
use crate::config::is_node_name;
use crate::failure::Failure;
use crate::membership::config::Target;
use crate::membership::patience;
use crate::membership::registry::Registry;
use crate::node::Node;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::{Question, ask_peer};
use crate::pipeline::write::{AttemptError, read_barrier};
use crate::pipeline::{Answer, Bare, Call, LazyPayload, Service};
use crate::raft::Member;
use crate::seal::auto::Seal;

/// The path for admissions. The node's name follows it, so that the audit log has the name in clear.
pub const PATH: &str = "sys/cluster/admit/";
/// How long the name is reserved in the registry until the node is in the membership, in milliseconds.
const RESERVED_MS: u64 = patience::ADMISSION.as_secs() * 1_000;

#[derive(Serialize, Deserialize)]
pub struct Application {
    pub cluster_id: ClusterId,
    pub instance: String,
    /// The address under which the applying node's own configuration lists it.
    pub own_url: Option<String>,
    /// A [`JoinRequest`] without a token.
    pub request: Value,
}

/// Handles `POST sys/cluster/admit/NAME`.
pub async fn admit(
    service: &Arc<Service>,
    call: &Call,
    payload: LazyPayload<'_, Signed>,
) -> Result<Answer<Bare<SignedAnswer>>, Failure> {
    let node = service.node();
    let cluster = service.unsealed_cluster()?;
    let verified = Verified::verify(node, call, payload).await?;
    let application: Application = verified.message()?;
    let request = JoinRequest::parse(application.request.to_string().as_bytes())?;
    if application.cluster_id != cluster.cluster_id || call.path.strip_prefix(PATH) != Some(&request.name) {
        return Err(Failure::invalid("the request is for another cluster or name"));
    }

    if let Some(seal) = verified.seal {
        if !cluster.seal.proofs.opens(seal.name()) {
            return Err(Failure::invalid(format!(
                "the seal {0} is not known to open this cluster: run 'conclave operator seals add {0}' at a member, \
                 or join with a token from 'conclave join-token'",
                seal.name()
            )));
        }
        check_address(node, &cluster, seal, &application, &request).await?;
    }

    let decided = match cluster.leader() {
        Some(leader) if leader == cluster.node_id => decide(node, application.request).await,
        Some(leader) => {
            let question = Question::Admit(application.request);
            ask_peer(&cluster, leader, &question, Instant::now() + patience::ADMISSION).await
        }
        None => Err("there is no leader".to_owned()),
    };
    let decided: Result<JoinResponse, String> =
        serde_json::from_value(decided.map_err(Failure::Overloaded)?).map_err(Failure::internal)?;
    verified.answer(&decided.map_err(Failure::invalid)?)
}

/// Checks that the applying node answers at an address that this node's configuration names, or at the address
/// of the member that it replaces. The seal alone gives membership only if the configuration lists no addresses
/// and the seal is no key file.
async fn check_address(
    node: &Node,
    cluster: &Cluster,
    seal: &Seal,
    application: &Application,
    request: &JoinRequest,
) -> Result<(), Failure> {
    let formation = &node.config.formation;
    let has_list = !formation.listed.is_empty() || !formation.admitted.is_empty();
    // As in Vault, a node that has the seal is admitted if the configuration lists no addresses. If the seal
    // is a key file, the node also needs a member's data directory: with both, it could decrypt the cluster's
    // data anyway.
    if !has_list && (!seal.is_key_file() || former_self(node, cluster, request).await?.is_some()) {
        return Ok(());
    }

    let claimed = application.own_url.iter().chain([&request.api_addr]);
    let admitted: Vec<_> = claimed.filter_map(|url| formation.admitted_at(url)).collect();
    let as_member =
        cluster.find_member(&request.name).and_then(|member| Target::at(&member.node.api_addr).ok());
    let targets = formation.listed.iter().chain(&admitted).chain(&as_member);

    let mut peers: FuturesUnordered<_> = targets.map(|target| greet(node, target, None)).collect();
    while let Some(peer) = peers.next().await {
        if peer.state.is_ok_and(|state| state.instance == application.instance && state.name == request.name)
        {
            return Ok(());
        }
    }

    let name = &request.name;
    Err(Failure::invalid(if has_list {
        format!(
            "{name} does not answer at any address in this member's retry_join: list it there on all members, or join \
             it with a token from 'conclave join-token'"
        )
    } else {
        format!(
            "a key file admits a node only in place of a stopped member, and the node must have that \
             member's address or data directory: join {name} with a token from 'conclave join-token', \
             with -replace=NAME if it replaces a member"
        )
    }))
}

/// Returns the member whose data directory the applying node has, if the node may take that member's place.
async fn former_self(
    node: &Node,
    cluster: &Cluster,
    request: &JoinRequest,
) -> Result<Option<Member>, Failure> {
    let proven = request.former.as_ref().and_then(|proof| proof.verify(&node.tls, &request.sha256()));
    let Some(proven) = proven else { return Ok(None) };
    // The CA may be replaced because its key has leaked, so no certificate counts as proof meanwhile.
    if KeySettings::load(cluster)?.authorities.trusts_both() {
        return Ok(None);
    }

    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let (registry, _) = cluster.plan(&unsealed, |ctx| Registry::load(ctx))?;
    let Some(member) = cluster.member(registry.present_id(proven.node_id)) else { return Ok(None) };

    let has_others_name =
        cluster.find_member(&request.name).is_some_and(|named| named.node_id != member.node_id);
    if has_others_name || registry.barred().contains(&member.node.name) {
        return Ok(None);
    }
    let is_running = cluster.ask_status(member.node_id, Instant::now() + patience::ANSWER).await.is_some();
    Ok(if is_running { None } else { Some(member) })
}

/// Admits a node at the leader. The value is a `Result<JoinResponse, String>`, and an outer error means that
/// the admission was not completed, and may be asked for again.
pub async fn decide(node: &Arc<Node>, request: Value) -> Result<Value, String> {
    let cluster = node.cluster().ok_or("the leader is starting")?;
    let node = Arc::clone(node);
    // The admission runs in a task of its own, so that a caller that disconnects does not leave it half made.
    let decided = tokio::spawn(async move { replace_and_add(&node, &cluster, &request).await }).await;
    match decided.map_err(|error| error.to_string())? {
        Ok(response) => Ok(json!({ "Ok": response })),
        Err(AttemptError::Failed(failure)) => Ok(json!({ "Err": failure.messages().concat() })),
        Err(_) => Err("the leader has changed, or has no majority".to_owned()),
    }
}

async fn replace_and_add(
    node: &Node,
    cluster: &Arc<Cluster>,
    request: &Value,
) -> Result<JoinResponse, AttemptError> {
    let request = JoinRequest::parse(request.to_string().as_bytes())?;
    let name = request.name.as_str();
    let data_dir = &node.config.data_dir;

    let _no_other_change = cluster.admitting.lock().await;
    read_barrier(cluster, Instant::now() + node.config.request_wait).await?;
    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    if cluster.leader() != Some(cluster.node_id) {
        return Err(AttemptError::NotLeader);
    }
    admission::check_release(data_dir, &request)?;
    admission::forget_excluded(cluster, &unsealed, data_dir).await?;

    let namesake = cluster.find_member(name);
    if let Some(namesake) = &namesake
        && cluster.ask_status(namesake.node_id, Instant::now() + patience::ANSWER).await.is_some()
    {
        let message =
            format!("a running member is named {name}: each node needs a name (node_id) of its own");
        return Err(Failure::invalid(message).into());
    }
    let former = match namesake {
        Some(namesake) => Some(namesake),
        None => former_self(node, cluster, &request).await?,
    };

    let plan = || {
        cluster.plan(&unsealed, |ctx| {
            let (mut registry, mut txn) = Registry::load(ctx)?;
            registry.forget(name);
            if let Some(former) = &former {
                registry.forget(&former.node.name);
            }
            let node_id = registry.admit(name, ctx.now_ms, ctx.now_ms + RESERVED_MS)?;
            registry.homes.insert(request.name.clone(), request.cluster_addr.clone());
            registry.put(ctx, &mut txn)?;
            Ok((txn, admission::certify(cluster, &load_ca(cluster, ctx)?, &request, node_id)?))
        })
    };
    let response = commit(cluster, plan).await?;
    let former = former.map(|member| member.node_id);
    tracing::info!(node_id = response.node_id, name, former, "admitting a node that has proven the seal");
    admission::seat(cluster, response.node_id, request.into_address(), former.as_slice()).await?;
    Ok(response)
}

/// Handles `sys/cluster/moved/NAME` at the leader: makes the address at which a member now runs its home.
pub async fn approve_move(
    cluster: &Cluster,
    name: &str,
    payload: LazyPayload<'_, MoveApproval>,
) -> Result<Answer, AttemptError> {
    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    let MoveApproval { cluster_addr } = payload.parse()?;
    // The address is named, so that a copy which announces its own meanwhile is not approved instead.
    if cluster.find_member(name).is_none_or(|member| member.node.cluster_addr != cluster_addr) {
        let message = "no member has this name and this cluster_addr: 'conclave members' shows both";
        return Err(Failure::invalid(message).into());
    }

    let plan = || {
        cluster.plan(&unsealed, |ctx| {
            let (mut registry, mut txn) = Registry::load(ctx)?;
            registry.homes.insert(name.to_owned(), cluster_addr.clone());
            registry.put(ctx, &mut txn)?;
            Ok((txn, ()))
        })
    };
    commit(cluster, plan).await.map(|()| Answer::no_content())
}

/// Handles `sys/cluster/barred` at the leader.
pub async fn list_barred(cluster: &Cluster) -> Result<Answer<BarredNodes>, AttemptError> {
    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    let (registry, _) = cluster.plan(&unsealed, |ctx| Registry::load(ctx))?;
    Ok(Answer::data(&BarredNodes { names: registry.barred().iter().cloned().collect() }, Shape::Envelope))
}

/// Handles `sys/cluster/barred/NAME` at the leader: a write bars the name, and a deletion lifts the bar.
pub async fn set_barred(cluster: &Cluster, call: &Call, name: &str) -> Result<Answer, AttemptError> {
    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    if !is_node_name(name) {
        return Err(Failure::invalid("a node's name is 1 to 64 letters, digits, '-', '_' or '.'").into());
    }

    let plan = || {
        cluster.plan(&unsealed, |ctx| {
            let (mut registry, mut txn) = Registry::load(ctx)?;
            if !registry.set_barred(name, call.operation != Operation::Delete)? {
                return Ok((Txn::default(), false));
            }
            registry.put(ctx, &mut txn)?;
            Ok((txn, true))
        })
    };
    Ok(if commit(cluster, plan).await? { Answer::no_content() } else { Answer::unchanged(call) })
}
