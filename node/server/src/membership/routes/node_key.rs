//! Replaces this node's key, so that a copy of its disk stops being a member.
//!
//! An unsealed node has the CA's key, so it issues its own certificate. It saves the new key first, and then has the leader pin it.
//! A process that was never unsealed cannot do that: the leader renews only the certificate of the pinned key.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use conclave_proto::peer::{RenewCertificateRequest, RenewCertificateResponse};
use tokio::time::Instant;

use super::members::load_ca;
use crate::certificates::ca::{NODE_VALIDITY, Terms, Usage};
use crate::certificates::{Authorities, KeyOrigin, KeyPin, certificate_der, public_key_of_request};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::registry::{FormerMember, Registry};
use crate::node::Node;
use crate::pipeline::question::{Question, ask_peer};
use crate::raft::Member;

const KEY_LIFETIME_MS: u64 = 24 * 3_600_000;
/// How long the leader may take for a step.
const TIMEOUT: Duration = Duration::from_secs(10);

/// What the state demands of each node's keys.
pub struct KeySettings {
    pub authorities: Authorities,
    pub is_strict: bool,
    before_strict: BTreeMap<u64, FormerMember>,
    homes: BTreeMap<String, String>,
}

/// A key for the cluster port that is on a disk in spite of strict mode. Its member has not been unsealed since
/// that was turned on, or since it has joined.
///
/// Such a key still counts. If it were refused, a member that was merely switched off would lose its data and its vote.
pub enum DiskKey<'a> {
    InPlace,
    /// The member has changed its address since, so it may be a copy.
    Moved {
        former_api_addr: &'a str,
    },
}

impl KeySettings {
    pub fn load(cluster: &Cluster) -> Result<Self, Failure> {
        cluster.refresh_keys()?;
        let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
        cluster.plan(&unsealed, |ctx| {
            let Registry { is_strict, before_strict, homes, .. } = Registry::load(ctx)?.0;
            Ok(Self { authorities: load_ca(cluster, ctx)?, is_strict, before_strict, homes })
        })
    }

    /// Returns the only cluster address at which peers unseal the member.
    pub fn home_of<'a>(&'a self, member: &'a Member) -> &'a str {
        self.homes.get(&member.node.name).unwrap_or(&member.node.cluster_addr)
    }

    /// Whether the member has announced a new address, and has not been unsealed there.
    pub fn has_moved(&self, member: &Member) -> bool {
        self.home_of(member) != member.node.cluster_addr
    }

    /// Returns the member's key on disk, if strict mode is on and the member has not replaced that key yet.
    pub fn disk_key(&self, member: &Member) -> Option<DiskKey<'_>> {
        if !self.is_strict {
            return None;
        }

        let node = &member.node;
        match self.before_strict.get(&member.node_id).filter(|former| former.key_pin == node.key_pin) {
            Some(former) if former.api_addr != node.api_addr || former.cluster_addr != node.cluster_addr => {
                Some(DiskKey::Moved { former_api_addr: &former.api_addr })
            }
            Some(_) => Some(DiskKey::InPlace),
            // The key with which a node joins is on its disk, and is never pinned.
            None if node.key_pin.is_empty() => Some(DiskKey::InPlace),
            None => None,
        }
    }

    pub fn has_moved_with_disk_key(&self, member: &Member) -> bool {
        matches!(self.disk_key(member), Some(DiskKey::Moved { .. }))
    }

    /// Says which members keep strict mode from being complete. Returns `None` if there are none.
    pub fn strict_mode_gap(&self, cluster: &Cluster) -> Option<String> {
        let members = cluster.members().into_iter().filter(|member| self.disk_key(member).is_some());
        let names = Vec::from_iter(members.map(|member| member.node.name)).join(", ");
        if names.is_empty() {
            return None;
        }
        Some(format!(
            "Strict mode is on, but not complete: a copy of the disk of {names} can still act as a member."
        ))
    }
}

/// Returns whether this node's certificate must be renewed: it expires soon, is not valid yet, or lacks a
/// name.
pub fn is_certificate_due(node: &Node, cluster: &Cluster) -> bool {
    let identity = node.tls.identity();
    let now = members_time(cluster);
    identity.renew_at().is_ok_and(|at| at <= now)
        // The certificate was issued while the clocks were ahead.
        || identity.validity().is_ok_and(|(from, _)| now < from)
        || identity.covers(&node.certificate_names()).is_ok_and(|covers| !covers)
}

/// Replaces this node's key if that is due. Returns once the leader has pinned the key that the node uses.
pub async fn refresh(node: &Node, cluster: &Cluster) -> Result<(), Failure> {
    let _one_at_a_time = cluster.replacing_key.lock().await;
    let names = node.certificate_names();
    let new_terms =
        || next_origin(node, cluster).map(|origin| terms(cluster, cluster.node_id, &names, Some(origin)));

    if node.tls.lacks_peer_key() {
        // This key only serves to reach the leader. It is not pinned, since this node's time and state may be
        // outdated.
        let credential = KeySettings::load(cluster)?
            .authorities
            .peer_credential(new_terms()?, true)
            .map_err(Failure::internal)?;
        node.tls.replace(node.tls.identity().with_peer_credential(credential)).map_err(Failure::internal)?;
    }

    if is_key_due(node, cluster)? {
        catch_up(cluster).await?;
        let KeySettings { authorities, is_strict, .. } = KeySettings::load(cluster)?;
        let identity = authorities.new_identity(node.tls.identity().name(), new_terms()?, is_strict);
        identity.and_then(|identity| node.adopt(identity)).map_err(Failure::internal)?;
        tracing::info!("replaced this node's key");
    }

    have_pinned(node, cluster).await
}

pub async fn catch_up(cluster: &Cluster) -> Result<(), Failure> {
    let proven = cluster.read_index.catch_up(Instant::now() + TIMEOUT).await;
    proven.map(drop).map_err(|_| Failure::NoLeader { waited: TIMEOUT })
}

/// Returns the origin of the key on disk.
fn saved_origin(node: &Node) -> Result<KeyOrigin, Failure> {
    Ok(KeyPin::of_pem(node.tls.identity().certificate_pem()).map_err(Failure::internal)?.origin)
}

/// Returns the origin for a new key. Its generation is the cluster's time, raised above the generations of the
/// saved and the pinned key if necessary.
fn next_origin(node: &Node, cluster: &Cluster) -> Result<KeyOrigin, Failure> {
    let pinned = cluster.raft().roster().key_pin(cluster.node_id).map_or(0, |pin| pin.origin.generation);
    let generation = saved_origin(node)?.generation.max(pinned).saturating_add(1).max(cluster.now_ms());
    Ok(KeyOrigin { generation, start_id: cluster.raft().start_id() })
}

fn is_key_due(node: &Node, cluster: &Cluster) -> Result<bool, Failure> {
    let origin = saved_origin(node)?;
    let settings = KeySettings::load(cluster)?;
    let is_from_earlier_start = origin.start_id != cluster.raft().start_id();
    let is_old = cluster.now_ms().saturating_sub(origin.generation) >= KEY_LIFETIME_MS;
    Ok(is_from_earlier_start
        || is_old
        || !settings.authorities.fit(&node.tls.identity(), settings.is_strict)
        || is_certificate_due(node, cluster))
}

/// Has the leader pin this node's saved key, unless it is pinned already. This also works at a sealed node,
/// which may have crashed between saving and pinning.
pub async fn have_pinned(node: &Node, cluster: &Cluster) -> Result<(), Failure> {
    let Some(own) = node.tls.identity().peer_credential() else { return Ok(()) };
    let key = KeyPin::of_pem(&own.certificate_pem).map_err(Failure::internal)?;
    let is_pinned = || cluster.raft().roster().key_pin(cluster.node_id) == Some(key);
    if is_pinned() || key.origin == KeyOrigin::default() || key.origin != saved_origin(node)? {
        return Ok(());
    }

    catch_up(cluster).await?;
    match cluster.leader().filter(|leader| *leader != cluster.node_id) {
        None => pin(node, cluster, &own.certificate_pem).await,
        Some(leader) => {
            let question = Question::PinKey { certificate_pem: own.certificate_pem };
            ask_peer(cluster, leader, &question, Instant::now() + TIMEOUT)
                .await
                .map(drop)
                .map_err(Failure::Overloaded)
        }
    }
}

/// Pins a member's key at the leader. The new certificate proves whose key it is, so any member may send it.
pub async fn pin(node: &Node, cluster: &Cluster, certificate_pem: &str) -> Result<(), Failure> {
    let certificate = certificate_der(certificate_pem).unwrap_or_default().into();
    let holder = node.tls.verify_peer(&certificate).map_err(invalid)?;
    let key = KeyPin::of(&certificate).map_err(invalid)?;
    if key.origin == KeyOrigin::default() {
        return Err(Failure::invalid("only a key that an unsealed node has generated can be pinned"));
    }

    cluster
        .membership
        .pin_key(holder.node_id, key)
        .await
        .map_err(|error| Failure::Overloaded(error.to_string()))
}

/// Renews the certificate of a member that is sealed.
pub fn sign(
    cluster: &Cluster,
    peer: u64,
    request: &RenewCertificateRequest,
) -> Result<RenewCertificateResponse, Failure> {
    let KeySettings { authorities, .. } = KeySettings::load(cluster)?;
    let pin = cluster.raft().roster().key_pin(peer);
    let public_key = public_key_of_request(&request.csr_pem).map_err(invalid)?;
    if pin.is_some_and(|pin| !pin.is_for(&public_key)) || authorities.trusts_both() {
        return Err(Failure::invalid(
            "the certificate for this key cannot be renewed: unseal the node, which then generates a new \
             key",
        ));
    }

    let terms = terms(cluster, peer, &request.names, pin.map(|pin| pin.origin));
    let certificate_pem = authorities
        .issuer_for_peers()
        .issue_on(&request.csr_pem, terms, Usage::ApiAndPeers)
        .map_err(invalid)?;
    Ok(RenewCertificateResponse { certificate_pem, ca_pem: authorities.trusted_by_peers() })
}

fn terms<'a>(
    cluster: &Cluster,
    node_id: u64,
    api_names: &'a [String],
    origin: Option<KeyOrigin>,
) -> Terms<'a> {
    let now = members_time(cluster);
    // If all clocks are wrong, the certificate must still be valid once they are corrected, because a sealed
    // node cannot renew it.
    let cluster_time = SystemTime::UNIX_EPOCH + Duration::from_millis(cluster.now_ms());
    let apart = now.duration_since(cluster_time).unwrap_or_else(|behind| behind.duration());
    Terms { node_id, api_names, from: now.min(cluster_time), validity: NODE_VALIDITY + apart, origin }
}

/// Returns the time by the members' clocks. If this node's own clock is wrong, clients would refuse
/// certificates that are dated by it.
fn members_time(cluster: &Cluster) -> SystemTime {
    let ahead_ms = cluster.contacts.clock_ahead_ms();
    let off = Duration::from_millis(ahead_ms.unsigned_abs());
    if ahead_ms > 0 { SystemTime::now() - off } else { SystemTime::now() + off }
}

fn invalid(error: impl ToString) -> Failure {
    Failure::invalid(error.to_string())
}
