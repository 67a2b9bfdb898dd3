//! Admitting a node that holds a join token: its id, its certificate and its place as a learner.
//!
//! Repeating it is safe: the token remembers which node it let in, so a node that lost the answer asks again with
//! the same key and gets the same id. The id and the name are reserved in one transaction with the token's use.
//!
//! Giving the same id again is safe for Raft, because a node that still has to ask has never acted under that
//! id. Any other node gets 403. Removing the node deletes the admission, so its token cannot bring it back.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::backend::schema::{Field, integer, secret, text, texts};
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_schema::Response;
use conclave_schema::payload::FieldGroup;
use conclave_storage::format;
use conclave_storage::types::{Node as Address, Suffrage};
use conclave_system::seal::join_token::{self, Holder, JoinProof, Redemption};
use serde::{Deserialize, Serialize};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

use super::members::load_ca;
use crate::certificates::{Authorities, IdentityError, NodeKey, Possession, public_key_of_request};
use crate::cluster::Cluster;
use crate::config::{ZONE_SYNTAX, is_node_name, is_zone};
use crate::failure::Failure;
use crate::membership::patience;
use crate::membership::registry::{Registry, name_is_taken};
use crate::node::Node;
use crate::pipeline::write::AttemptError;
use crate::pipeline::{Answer, LazyPayload};
use crate::seal::Unsealed;

/// Largest request to join, in bytes. Its sender is not authenticated yet.
const REQUEST_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of names in one certificate.
pub(crate) const NAMES_MAX: usize = 16;
/// Longest address of a node, in bytes.
const ADDRESS_BYTES_MAX: usize = 512;
/// The maximum number of plans for one change, when concurrent admissions conflict with it.
const PLANS_MAX: usize = 32;

/// The request of a node that wants to join.
#[derive(Serialize, Deserialize)]
pub struct JoinRequest {
    /// The proof that the node has a join token. It is a [`JoinProof`], valid only for this request.
    pub token: String,
    pub csr: String,
    pub name: String,
    pub api_addr: String,
    pub cluster_addr: String,
    pub names: Vec<String>,
    /// The newest storage format that the node reads, or 0 if its release does not report one.
    #[serde(default)]
    pub storage_format: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub zone: String,
    #[serde(default, skip_serializing_if = "Suffrage::is_voter")]
    pub suffrage: Suffrage,
    /// Proves which member the node has been, if it asks without a token and has a member's data directory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub former: Option<Possession>,
}

impl FieldGroup for JoinRequest {
    const FIELDS: &'static [Field] = &[
        secret("token", "The proof that the node has a join token, bound to this request.").required(),
        text("csr", "The request for the node's certificate, as PEM.").required(),
        text("name", "The node's name.").required(),
        text("api_addr", "The address at which clients reach the node.").required(),
        text("cluster_addr", "The address at which members reach the node.").required(),
        texts("names", "The host names and addresses for its certificate.").required(),
        integer("storage_format", "The newest storage format that the node reads."),
        text("zone", "The node's zone."),
        text("suffrage", "`voter` (default), `non-voter` or `spare`."),
    ];
}

impl JoinRequest {
    /// Builds the request with which `node` asks to join, still without a token.
    pub fn for_node(node: &Node, key: &NodeKey) -> Result<Self, IdentityError> {
        let Address { name, api_addr, cluster_addr, zone, suffrage, .. } = node.address();
        let names = node.certificate_names();
        let storage_format = *format::READ.end();
        Ok(Self {
            token: String::new(),
            csr: key.csr_pem()?,
            name,
            api_addr,
            cluster_addr,
            names,
            storage_format,
            zone,
            suffrage: node.formation.suffrage.lock().unwrap_or(suffrage),
            former: None,
        })
    }

    /// Parses a request to join. Fails if the body is not such a request, or if a field exceeds its limit.
    pub fn parse(body: &[u8]) -> Result<Self, Failure> {
        if body.len() > REQUEST_BYTES_MAX {
            return Err(Failure::TooLarge(format!(
                "a request to join has at most {REQUEST_BYTES_MAX} bytes"
            )));
        }

        let request: Self = serde_json::from_slice(body).map_err(|_| {
            Failure::invalid("a join needs token, csr, name, api_addr, cluster_addr and names")
        })?;

        if request.names.len() > NAMES_MAX {
            return Err(Failure::invalid(format!("a certificate may have at most {NAMES_MAX} names")));
        }
        if !is_node_name(&request.name) {
            return Err(Failure::invalid("'name' must be 1 to 64 letters, digits, '-', '_' or '.'"));
        }
        if ![&request.api_addr, &request.cluster_addr].iter().all(|addr| address_is_bounded(addr)) {
            return Err(Failure::invalid(format!("an address has at most {ADDRESS_BYTES_MAX} bytes")));
        }
        if !is_zone(&request.zone) {
            return Err(Failure::invalid(ZONE_SYNTAX));
        }
        Ok(request)
    }

    /// Returns the hash of what the request says about the node. A voter's hash must be the same in every
    /// release, so it leaves out the zone, which a member reports again anyway. The hash of any other node
    /// includes its suffrage: earlier releases then reject its proof, and so do not give it a vote.
    pub fn sha256(&self) -> [u8; 32] {
        let Self {
            token: _,
            csr,
            name,
            api_addr,
            cluster_addr,
            names,
            storage_format: _,
            zone: _,
            suffrage,
            former: _,
        } = self;
        let mut text = json!([csr, name, api_addr, cluster_addr, names]).to_string();
        if !suffrage.is_voter() {
            text += suffrage.name();
        }
        Sha256::digest(text).into()
    }

    pub(super) fn into_address(self) -> Address {
        let Self { name, api_addr, cluster_addr, zone, suffrage, .. } = self;
        Address { name, api_addr, cluster_addr, zone, suffrage, key_pin: String::new() }
    }

    /// Identifies the joining node, by its public key and its name.
    ///
    /// # Errors
    /// [`Failure`]: its certificate request cannot be read.
    pub fn holder(&self) -> Result<Holder, Failure> {
        let key = public_key_of_request(&self.csr).map_err(|error| Failure::invalid(error.to_string()))?;
        let key_sha256: [u8; 32] = Sha256::digest(key).into();
        Ok(Sha256::new().chain_update(key_sha256).chain_update(&self.name).finalize().into())
    }
}

/// The data that an admitted node needs to be a member.
#[derive(Serialize, Deserialize, Response)]
pub struct JoinResponse {
    pub node_id: u64,
    pub cluster_id: String,
    pub certificate: String,
    pub ca: String,
}

pub(crate) fn address_is_bounded(addr: &str) -> bool {
    addr.len() <= ADDRESS_BYTES_MAX
}

/// Admits a node that holds a join token: uses the token up, gives it an id and a certificate, and adds it as learner.
pub async fn admit(
    cluster: &Arc<Cluster>,
    data_dir: &Path,
    payload: LazyPayload<'_, JoinRequest>,
) -> Result<Answer<JoinResponse>, AttemptError> {
    let request = JoinRequest::parse(payload.bytes())?;
    let token = JoinProof::parse(&request.token).map_err(|_| Failure::Denied)?;
    check_release(data_dir, &request)?;
    let holder = request.holder()?;

    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    forget_excluded(cluster, &unsealed, data_dir).await?;
    let replaced = lost_member(cluster, &unsealed, &token).await?;
    let response = commit(cluster, || plan_admission(cluster, &unsealed, &token, holder, &request)).await?;
    let node_id = response.node_id;
    hit(Point::AdmitCommitted);

    // Hold off removals. If the node was removed before, it must stay removed. If it is removed later, that
    // removal must find it in the membership.
    let _no_removal_meanwhile = cluster.admitting.lock().await;
    if !cluster.plan(&unsealed, |ctx| Ok::<_, Error>(Registry::load(ctx)?.0.has(node_id)))? {
        return Err(Failure::Denied.into());
    }

    let replaced = replaced.filter(|lost| *lost != node_id);
    tracing::info!(node_id, name = request.name, replaced, "admitting a node");
    seat(cluster, node_id, request.into_address(), replaced.as_slice()).await?;
    hit(Point::AdmitAdded);
    Ok(Answer::bare(200, &json!({ "data": response })).assume_type())
}

/// Adds a node as a learner. If it takes the place of `former_ids`, they are removed first, and it inherits
/// their suffrage, because its own configuration knows nothing of later promotions and demotions. The caller
/// holds [`Cluster::admitting`].
pub(crate) async fn seat(
    cluster: &Cluster,
    node_id: u64,
    mut address: Address,
    former_ids: &[u64],
) -> Result<(), AttemptError> {
    // Commit the suffrage before the former member is removed, so that an interrupted replacement does not
    // lose it.
    let name = address.name.clone();
    if let Some(former) = former_ids.iter().find_map(|former| cluster.node(*former)) {
        let inherited = (former.suffrage != address.suffrage).then_some(former.suffrage);
        note_vacancy(cluster, &name, inherited).await?;
        if address.zone.is_empty() {
            address.zone = former.zone;
        }
    }

    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    let (registry, _) = cluster.plan(&unsealed, |ctx| Registry::load(ctx))?;
    address.suffrage = registry.vacancies.get(&name).copied().unwrap_or(address.suffrage);

    for former in former_ids {
        cluster.membership.remove(*former).await?;
    }
    cluster.membership.add_learner(node_id, address).await?;
    note_vacancy(cluster, &name, None).await
}

/// Records the suffrage that the next node with this name inherits, or clears it with `None`.
async fn note_vacancy(cluster: &Cluster, name: &str, suffrage: Option<Suffrage>) -> Result<(), AttemptError> {
    change_registry(cluster, |registry| match suffrage {
        Some(suffrage) => registry.vacancies.insert(name.to_owned(), suffrage) != Some(suffrage),
        None => registry.vacancies.remove(name).is_some(),
    })
    .await
}

/// Frees the names of the members that a recovery has left out. The recovery could not do that, because the
/// registry is encrypted. The recovered node is the only member afterwards, so it handles the next admission.
pub(super) async fn forget_excluded(
    cluster: &Cluster,
    unsealed: &Unsealed,
    data_dir: &Path,
) -> Result<(), AttemptError> {
    let mut excluded = crate::recovery::record::excluded_ids(data_dir);
    // A recovery is recorded before it is carried out, and may have failed. So skip the nodes that are still members.
    excluded.retain(|node_id| cluster.node(*node_id).is_none());
    if excluded.is_empty() {
        return Ok(());
    }

    commit(cluster, || {
        cluster.plan(unsealed, |ctx| {
            let (mut registry, mut txn) = Registry::load(ctx)?;
            // The recovered data may be older than some of the IDs, which must not be given out again.
            let highest = excluded.iter().copied().fold(cluster.node_id, u64::max);
            let knows_all = registry.has_given(highest);
            registry.skip_ids_below(highest + 1);
            if !registry.forget_ids(&excluded) && knows_all {
                return Ok((Txn::default(), ()));
            }
            registry.put(ctx, &mut txn)?;
            Ok((txn, ()))
        })
    })
    .await
}

/// Refuses a node whose release cannot read the storage format that the cluster has moved to.
pub(super) fn check_release(data_dir: &Path, request: &JoinRequest) -> Result<(), Failure> {
    let stored = format::of(data_dir).map_err(Failure::internal)?.unwrap_or_default();
    if request.storage_format < stored {
        return Err(Failure::invalid(
            "the new node runs an earlier release than this cluster, and may be unable to read its data: \
             install this cluster's release there ('conclave version' on a member shows it), and join again \
             with the same token",
        ));
    }
    Ok(())
}

/// Returns the member that the holder of `token` replaces, if there is one. The holder may have another name
/// than that member. Fails if the member still answers.
async fn lost_member(
    cluster: &Cluster,
    unsealed: &Unsealed,
    token: &JoinProof,
) -> Result<Option<u64>, AttemptError> {
    let (registry, _) = cluster.plan(unsealed, |ctx| Registry::load(ctx))?;
    let Some(member) = registry.replaced_by(&token.id()).and_then(|name| cluster.find_member(name)) else {
        return Ok(None);
    };
    if cluster.ask_status(member.node_id, Instant::now() + patience::ANSWER).await.is_some() {
        return Err(Failure::invalid(
            "the node to be replaced is still running: stop it, or remove it with 'conclave operator raft remove-peer'",
        )
        .into());
    }
    Ok(Some(member.node_id))
}

/// Takes back the admission of `name`, so that neither its join token nor a loss of its data can bring it in again.
pub async fn revoke(cluster: &Arc<Cluster>, name: &str) -> Result<(), AttemptError> {
    note_vacancy(cluster, name, None).await?;
    change_registry(cluster, |registry| registry.forget(name)).await
}

/// Applies `change` to the registry, and commits the result if `change` returns `true`.
pub(super) async fn change_registry(
    cluster: &Cluster,
    change: impl Fn(&mut Registry) -> bool,
) -> Result<(), AttemptError> {
    let unsealed = cluster.seal.unsealed().ok_or(AttemptError::NotLeader)?;
    commit(cluster, || {
        cluster.plan(&unsealed, |ctx| {
            let (mut registry, mut txn) = Registry::load(ctx)?;
            if !change(&mut registry) {
                return Ok((Txn::default(), ()));
            }
            registry.put(ctx, &mut txn)?;
            Ok((txn, ()))
        })
    })
    .await
}

/// Commits the transaction that `plan` makes, and plans again after a conflict. An empty one needs no commit.
pub async fn commit<T>(
    cluster: &Cluster,
    plan: impl Fn() -> Result<(Txn, T), Failure>,
) -> Result<T, AttemptError> {
    // Settle a promotion first. Otherwise an ID could be given out that the superseded site has used.
    crate::recovery::promoted::settle(cluster).await?;

    for _ in 0..PLANS_MAX {
        let (txn, result) = plan()?;
        if txn.is_empty() {
            return Ok(result);
        }
        match cluster.propose(txn).await {
            Ok(Outcome::Applied { .. }) => return Ok(result),
            Ok(Outcome::Conflict { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Err(Failure::Overloaded("other nodes kept joining at the same time: try again in a moment".into()).into())
}

fn plan_admission(
    cluster: &Cluster,
    unsealed: &Unsealed,
    token: &JoinProof,
    holder: Holder,
    request: &JoinRequest,
) -> Result<(Txn, JoinResponse), Failure> {
    cluster.plan(unsealed, |ctx| {
        let is_member = cluster.find_member(&request.name).is_some();
        let (txn, node_id) = plan_id(ctx, token, holder, request, is_member)?;
        Ok((txn, certify(cluster, &load_ca(cluster, ctx)?, request, node_id)?))
    })
}

/// Issues the certificate of the node `node_id`, and builds the response to its request.
pub(super) fn certify(
    cluster: &Cluster,
    ca: &Authorities,
    request: &JoinRequest,
    node_id: u64,
) -> Result<JoinResponse, Failure> {
    let certificate = ca
        .issuer_for_peers()
        .issue(&request.csr, node_id, &request.names, SystemTime::now())
        .map_err(|error| Failure::invalid(error.to_string()))?;
    let cluster_id = cluster.cluster_id.to_string();
    let ca = ca.trusted_by_peers();
    Ok(JoinResponse { node_id, cluster_id, certificate, ca })
}

/// Returns the ID for the node that shows `token`, and the transaction that must be committed before the node
/// gets that ID.
///
/// All admissions require the registry's revision, so of two under one name the second is planned again and
/// refused.
fn plan_id(
    ctx: &mut Context<'_>,
    token: &JoinProof,
    holder: Holder,
    request: &JoinRequest,
    is_member: bool,
) -> Result<(Txn, u64), Failure> {
    let name = request.name.as_str();
    let (mut registry, mut txn) = Registry::load(ctx)?;
    match join_token::redeem(ctx, token, &request.sha256(), holder)? {
        Redemption::Again { node_id } if registry.has(node_id) => Ok((Txn::default(), node_id)),
        // The token has admitted this node before, but the node has been removed since.
        Redemption::Again { .. } => Err(Failure::Denied),
        Redemption::First(unused) => {
            let replaced = registry.replaced_by(&token.id()).map(str::to_owned);
            if is_member && replaced.as_deref() != Some(name) {
                return Err(name_is_taken());
            }
            if let Some(replaced) = replaced {
                // Forget the lost node, so that none of its credentials lets it back into the cluster.
                registry.forget(&replaced);
            }
            let node_id = registry.admit(name, ctx.now_ms, unused.expires_at_ms())?;
            registry.homes.insert(request.name.clone(), request.cluster_addr.clone());
            registry.put(ctx, &mut txn)?;
            unused.use_up(ctx, node_id, &mut txn)?;
            Ok((txn, node_id))
        }
    }
}
