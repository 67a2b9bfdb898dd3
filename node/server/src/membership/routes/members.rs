//! The cluster's nodes: inviting, listing and removing them, and moving leadership.
//!
//! A change of the voters gets 400 if no living majority or no unsealed voter would be left, and 503 without a
//! majority. It gets 504 if a node fails meanwhile: the change is then pending or has an unknown outcome until that
//! node is started.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::cluster::join::{JoinTokenRequest, NewJoinToken};
use conclave_api::cluster::members::{
    ClusterMember, ClusterMembers, HaNode, HaStatus, MemberRole, MemberStatus, MemberSuffrage,
    RaftConfiguration, RaftPeer, RaftPeers, RemovePeerRequest,
};
use conclave_api::cluster::node::NodeProblem;
use conclave_kernel::crypto::Kind;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use conclave_storage::types::Suffrage;
use conclave_system::seal::join_token;
use futures::future::join_all;
use tokio::time::Instant;

use super::admission;
use crate::certificates::ClusterCa;
use crate::certificates::authorities::{self, Authorities, Replacement};
use crate::cluster::Cluster;
use crate::cluster::contacts::Contact;
use crate::doctor::health::Problem;
use crate::failure::Failure;
use crate::membership::discovery::MemberAddress;
use crate::membership::registry::Registry;
use crate::pipeline::envelope::Shape;
use crate::pipeline::write::AttemptError;
use crate::pipeline::{Answer, Bare, Call, LazyPayload, Service};
use crate::raft::membership::guard::STATUS_TIMEOUT;
use crate::raft::{Member, MembershipError, Role};
use crate::version;

/// How long a leader that steps down waits for its last write. Its own disk may be the one that hangs.
const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the answer to a removal waits for the removed node to notice that it is no longer a member.
const FENCE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a join token lives when the caller does not say.
const JOIN_TOKEN_TTL_MS: u64 = 10 * 60 * 1000;

/// Loads the cluster's certificate authority from the state.
pub fn load_ca(cluster: &Cluster, ctx: &Context<'_>) -> Result<Authorities, Failure> {
    let missing = || Failure::Rule(Error::Corrupt("the cluster's certificate authority".to_owned()));
    let key = ctx.barrier.key(Kind::ClusterCa, []);
    let record = ctx.view.get(&key)?.ok_or_else(missing)?;
    let opened = ctx.barrier.open(&key, &record.sealed)?;
    Authorities::from_json(cluster.cluster_id, &opened.payload).map_err(|_| missing())
}

/// Stores the cluster's certificate authority, in place of the one in the state that `ctx` reads.
pub fn put_ca(
    ctx: &mut Context<'_>,
    ca: &ClusterCa,
    replacement: Option<&Replacement>,
    txn: &mut Txn,
) -> Result<(), Error> {
    let payload = authorities::to_json(ca, replacement);
    let key = ctx.barrier.key(Kind::ClusterCa, []);
    txn.require(key.clone(), ctx.view.get(&key)?.map_or(0, |record| record.revision));
    txn.put(key.clone(), ctx.barrier.seal(&key, "", payload.expose().as_bytes(), ctx.rng)?);
    Ok(())
}

/// Makes a join token; the plan stores its hash.
pub fn plan_join_token(
    cluster: &Cluster,
    ctx: &mut Context<'_>,
    payload: Payload<'_, JoinTokenRequest>,
) -> Result<Plan<NewJoinToken>, Failure> {
    let request = payload.parse()?;
    let ttl_ms = request.ttl_ms.get()?.unwrap_or(JOIN_TOKEN_TTL_MS);
    let replaces = match &request.replace {
        Some(name) => Some(cluster.find_member(name).ok_or_else(JoinTokenRequest::unknown_member)?.node.name),
        None => None,
    };

    let ca = cluster.ca_certificate_der().map_err(Failure::internal)?;
    let (token, mut txn) = join_token::plan_create(ctx, &ca, ttl_ms)?;
    let expires_ms = ctx.now_ms + ttl_ms;
    if let Some(name) = &replaces {
        let (mut registry, guard) = Registry::load(ctx)?;
        registry.replace(&token.id(), name, ctx.now_ms, expires_ms)?;
        txn.preconditions.extend(guard.preconditions);
        registry.put(ctx, &mut txn)?;
    }

    let data = NewJoinToken {
        token: token.to_text().expose().clone().into(),
        ttl: ttl_ms / 1000,
        expire_time: time_text(expires_ms),
        ca_sha256: hex::encode(token.ca_sha256()),
        api_addr: cluster.node(cluster.node_id).map(|node| node.api_addr),
        replaces,
    };
    Ok(Plan { txn, reply: Reply::of(&data) })
}

/// Removes a member for good: it is refused by the others from then on, and answers no requests.
pub async fn remove_peer(
    cluster: &Arc<Cluster>,
    call: &Call,
    payload: LazyPayload<'_, RemovePeerRequest>,
) -> Result<Answer, AttemptError> {
    let name = &payload.parse()?.server_id;
    if name.is_empty() {
        return Err(Failure::invalid("no server id provided").into());
    }

    let _no_admission_meanwhile = cluster.admitting.lock().await;
    let Some(member) = cluster.find_member(name) else {
        admission::revoke(cluster, name).await?;
        // As in Vault, removing a node that is not a member succeeds.
        return Ok(Answer::unchanged(call));
    };

    // A warning needs a body, which Vault's clients do not expect here.
    let mut warning = None;
    if call.headers.all_warnings && member.role != Role::Learner {
        warning = tolerance_warning(cluster, &member).await;
    }
    remove(cluster, &member).await?;

    Ok(match warning {
        Some(warning) => {
            Answer::from_reply(Reply { warnings: vec![warning], ..Reply::empty(200) }, Shape::Envelope, None)
        }
        None => Answer::no_content(),
    })
}

/// Returns a warning if the cluster tolerates no failure once the voter `leaving` is gone. The other voters are
/// asked now, because the last contact with them may be seconds old.
async fn tolerance_warning(cluster: &Cluster, leaving: &Member) -> Option<String> {
    let mut voters = cluster.members();
    voters.retain(|member| member.role != Role::Learner && member.node_id != leaving.node_id);

    let deadline = Instant::now() + STATUS_TIMEOUT;
    let statuses = join_all(voters.iter().map(|voter| cluster.ask_status(voter.node_id, deadline))).await;
    let answering = voters.iter().zip(statuses).filter(|(_, status)| status.is_some());
    let living: Vec<_> = answering.map(|(voter, _)| voter.node.name.as_str()).collect();
    if living.len() > voters.len() / 2 + 1 {
        return None;
    }

    let remedy = if living.len() < voters.len() {
        "Start or remove the voters that do not respond: conclave members"
    } else {
        "Add a node: conclave join-token"
    };
    Some(format!(
        "Without {}, the cluster tolerates no further failure: it stops if {} does. {remedy}",
        leaving.node.name,
        living.join(" or ")
    ))
}

/// Removes a member and takes back its admission. The caller holds [`Cluster::admitting`].
pub async fn remove(cluster: &Arc<Cluster>, member: &Member) -> Result<(), AttemptError> {
    let node_id = member.node_id;
    // The leader hands over first, and the next leader removes it: no write waits for an election.
    cluster.membership.remove_after(node_id, admission::revoke(cluster, &member.node.name)).await?;
    tracing::info!(node_id, "removed a node");

    // Tell the node, which would otherwise serve stale reads for up to a second until it notices by itself.
    let notified =
        cluster.peers.check_membership(node_id, &member.node, Instant::now() + FENCE_TIMEOUT).await;
    if let Err(error) = notified {
        tracing::info!(node_id, %error, "the removed node could not be notified");
    }
    Ok(())
}

/// Takes this node out of its cluster and wipes its identity.
pub async fn leave(service: &Arc<Service>, call: &Call) -> Result<Answer, Failure> {
    let node = service.node();
    let cluster = service.cluster()?;
    // Use the name in the membership: the configured one may have changed since.
    let own = cluster.node(cluster.node_id).ok_or(Failure::Fenced)?;
    let mut request = Call {
        operation: conclave_kernel::Operation::Write,
        cloud: None,
        head: false,
        path: "sys/storage/raft/remove-peer".to_owned(),
        uri: "/v1/sys/storage/raft/remove-peer".to_owned(),
        query: conclave_kernel::query::Query::default(),
        headers: crate::pipeline::CallHeaders {
            token: call.headers.token.clone(),
            all_warnings: call.headers.all_warnings,
            ..Default::default()
        },
        body: RemovePeerRequest { server_id: own.name.clone() }.to_body().to_string().into(),
        unread: Default::default(),
        client: call.client,
        certificates: None,
        opens_metrics: false,
        relayed: false.into(),
        request_id: call.request_id.clone(),
        attempt: Default::default(),
        results: Default::default(),
        trace: None,
    };

    let answer = Box::pin(service.answer(&mut request)).await;
    if !matches!(answer.status, 200 | 204) {
        return Ok(answer);
    }

    let has_namesake = cluster.find_member(&own.name).is_some_and(|member| member.node_id != cluster.node_id);
    if has_namesake {
        return Err(Failure::Internal(
            "another node has this node's name: remove one of them manually".to_owned(),
        ));
    }

    // Fence at once, without waiting for the other members' refusals.
    cluster.fence.fence();
    crate::node::forget_cluster(node).map_err(Failure::internal)?;
    tracing::warn!("left the cluster: this node no longer serves requests");
    Ok(answer)
}

/// Returns this node's ID and the address of its cluster port, for members that have moved and look for the
/// others. They do not trust the answer before the node has proven itself at that port.
pub fn address(service: &Service) -> Result<Answer<Bare<MemberAddress>>, Failure> {
    let node = service.node();
    let peer = node.tls.peer().map_err(|_| Failure::NotInitialized)?;
    if node.cluster().is_some_and(|cluster| cluster.fence.is_fenced()) {
        return Err(Failure::Fenced);
    }
    let sealed = node.cluster().is_some_and(|cluster| cluster.seal.is_sealed());
    let body = MemberAddress { node_id: peer.node_id, cluster_addr: node.address().cluster_addr, sealed };
    Ok(Answer::bare(200, &body))
}

/// Hands leadership to another node.
pub async fn step_down(cluster: &Arc<Cluster>) -> Result<Answer, AttemptError> {
    if cluster.members().len() == 1 {
        return Err(
            Failure::invalid("this is the cluster's only node: no other node can become the leader").into()
        );
    }

    // Commit an empty write first. A node whose disk has hung since the last write then falls behind, and is
    // not chosen.
    let _any_outcome =
        cluster.propose_stored_until(Txn::default(), Instant::now() + LAST_WRITE_TIMEOUT).await;
    cluster.membership.transfer_leadership().await?;
    Ok(Answer::no_content())
}

impl From<MembershipError> for AttemptError {
    fn from(error: MembershipError) -> Self {
        let message = error.to_string();
        Self::Failed(match error {
            MembershipError::NotLeader => return Self::NotLeader,
            MembershipError::Unknown(_) => return Self::Unknown,
            MembershipError::LastVoter
            | MembershipError::NoMajorityLeft { .. }
            | MembershipError::NoSuccessor(_) => Failure::invalid(message),
            MembershipError::NotNow(_) => Failure::Overloaded(message),
            MembershipError::Pending(_) | MembershipError::NotTakenOver => Failure::Pending(message),
            MembershipError::NotMember(_) | MembershipError::Refused(_) => {
                Failure::Internal(format!("the membership could not be changed: {message}"))
            }
        })
    }
}

/// Returns the members. If this node is cut off, none is shown as leader, because the leader that it knew may
/// no longer lead.
fn members_now(cluster: &Cluster) -> Vec<Member> {
    let mut members = cluster.members();
    if cluster.is_cut_off() {
        for member in &mut members {
            if member.role == Role::Leader {
                member.role = Role::Voter;
            }
        }
    }
    members
}

/// Handles `sys/storage/raft/configuration`.
pub fn raft_configuration(cluster: &Cluster) -> RaftConfiguration {
    let server = |member: Member| RaftPeer {
        node_id: member.node.name,
        address: member.node.cluster_addr,
        leader: member.role == Role::Leader,
        protocol_version: "3".to_owned(),
        voter: member.role != Role::Learner,
    };
    let servers: Vec<_> = members_now(cluster).into_iter().map(server).collect();
    RaftConfiguration { config: RaftPeers { servers, index: 0 } }
}

/// Handles `sys/ha-status`.
pub fn ha_status(cluster: &Cluster) -> HaStatus {
    let node = |member: Member| {
        let contact = cluster.contacts.get(member.node_id);
        let heard = contact.as_ref().filter(|contact| contact.was_heard);
        // During an upgrade, the members' versions differ.
        let version = heard.map(|contact| contact.version.as_str()).filter(|version| !version.is_empty());
        let version = version.unwrap_or(version::current());
        HaNode {
            redundancy_zone: redundancy_zone(&member),
            hostname: member.node.name,
            api_address: member.node.api_addr,
            cluster_address: format!("https://{}", member.node.cluster_addr),
            active_node: member.role == Role::Leader,
            last_echo: heard.map(|contact| last_contact_time(cluster, contact)),
            version: version.to_owned(),
            upgrade_version: Some(version.to_owned()),
        }
    };
    let nodes: Vec<_> = members_now(cluster).into_iter().map(node).collect();
    HaStatus { nodes }
}

pub(super) fn redundancy_zone(member: &Member) -> Option<String> {
    Some(member.node.zone.clone()).filter(|zone| !zone.is_empty())
}

/// Handles `sys/cluster/members`, which is like `raft/configuration` but adds the figures that operators need
/// first.
pub fn members(cluster: &Cluster) -> ClusterMembers {
    let describe = |member: Member| {
        let contact = cluster.contacts.get(member.node_id);
        let dead = contact.as_ref().filter(|contact| contact.is_dead());
        let (sealed, reasons) = match &contact {
            _ if member.node_id == cluster.node_id => {
                (Some(cluster.seal.is_sealed()), Some(cluster.own_reasons()))
            }
            Some(contact) if contact.was_heard && dead.is_none() => {
                (Some(contact.sealed), Some(contact.reasons.clone()))
            }
            _ => (None, None),
        };

        // `sealed` is more recent than the reasons, so drop the reasons that it contradicts. An unsealed node
        // is also initialized.
        let reasons = reasons.map(|mut reasons| {
            let outdated = [Problem::Sealed.code(), Problem::NotInitialized.code()];
            reasons.retain(|why| !outdated.contains(&why.code.as_str()) || sealed == Some(true));
            reasons
        });
        let serving = reasons.as_ref().map(|reasons| reasons.is_empty() && sealed == Some(false));
        let reasons = reasons.into_iter().flatten();
        let reasons: Vec<_> =
            reasons.map(|why| NodeProblem { code: why.code, message: why.message }).collect();

        let ms = |took: Duration| took.as_micros() as f64 / 1000.0;
        let round_trips = cluster.round_trips_of(member.node_id).into_iter();
        let round_trips = round_trips.map(|(name, took)| (name, ms(took))).collect();
        let warnings = cluster.warnings_of(member.node_id).into_iter();
        let warnings =
            warnings.map(|why| NodeProblem { code: why.code.to_owned(), message: why.message }).collect();
        let pending = cluster.membership.pending().filter(|(node_id, _)| *node_id == member.node_id);
        let lag = cluster.member_lag(member.node_id);

        ClusterMember {
            id: member.node.name.clone(),
            raft_id: member.node_id,
            api_addr: member.node.api_addr.clone(),
            cluster_addr: member.node.cluster_addr.clone(),
            role: shown_role(member.role).into(),
            zone: member.node.zone.clone(),
            suffrage: shown_suffrage(member.node.suffrage).into(),
            lag_entries: lag.map(|lag| lag.entries),
            lag_ms: lag.map(|lag| lag.time.as_millis() as u64),
            heavy_callers: cluster.heavy_callers_of(member.node_id),
            status: if dead.is_some() { MemberStatus::Dead } else { MemberStatus::Alive }.into(),
            dead_since: dead.map(|contact| last_contact_time(cluster, contact)),
            sealed,
            serving: if dead.is_some() { Some(false) } else { serving },
            reasons,
            warnings,
            pending: pending
                .map(|(_, change)| change)
                .or(member.awaits_demotion().then_some("demotion"))
                .map(str::to_owned),
            sync_ms: cluster.sync_latency_of(member.node_id).map(ms),
            round_trip_ms: round_trips,
        }
    };

    let members: Vec<_> = members_now(cluster).into_iter().map(describe).collect();
    ClusterMembers { members, zones: cluster.zones() }
}

/// Returns when a member was last heard from, by the cluster's time, in whole seconds.
fn last_contact_time(cluster: &Cluster, contact: &Contact) -> String {
    let now_s = cluster.now_ms() / 1000;
    time_text(now_s.saturating_sub(contact.last.elapsed().as_secs()) * 1000)
}

fn shown_role(role: Role) -> MemberRole {
    match role {
        Role::Leader => MemberRole::Leader,
        Role::Voter => MemberRole::Voter,
        Role::Learner => MemberRole::Learner,
    }
}

fn shown_suffrage(suffrage: Suffrage) -> MemberSuffrage {
    match suffrage {
        Suffrage::Voter => MemberSuffrage::Voter,
        Suffrage::NonVoter => MemberSuffrage::NonVoter,
        Suffrage::Spare => MemberSuffrage::Spare,
    }
}
