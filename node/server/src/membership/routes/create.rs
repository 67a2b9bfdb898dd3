//! The node's part of `conclave cluster create`. Unlike `sys/init`, it has no answer whose loss would matter.
//!
//! The keys stay in memory until a quorum of their shares comes back, so no cluster exists whose shares nobody has. The
//! root token is derived from the root key, so the same shares get it again, until the command revokes it at its end.

use std::sync::Arc;

use conclave_access::token::find_token;
use conclave_api::cluster::create::{Connection, Creation, CreationConfirmation, UnconfirmedShares};
use conclave_api::cluster::init::InitRequest;
use conclave_kernel::crypto::{RootKey, derive_key};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;
use conclave_system::seal::handout::Handout;
use conclave_system::seal::{Progress, SealConfig, UnsealProgress};

use super::init;
use crate::certificates::ClusterId;
use crate::config::ApiTls;
use crate::failure::Failure;
use crate::node::Node;
use crate::pipeline::{Answer, Bare, Call, LazyPayload, Service};

pub async fn begin(
    node: &Node,
    call: &Call,
    payload: LazyPayload<'_, InitRequest>,
) -> Result<Answer<Bare<UnconfirmedShares>>, Failure> {
    let _nobody_joins = node.lock_bootstrap().await;
    init::check_may_initialize(node, call)?;
    let payload = payload.read()?;
    if payload.json().keys().any(|field| !["secret_shares", "secret_threshold"].contains(&field.as_str())) {
        return Err(Failure::invalid(
            "this request takes only the fields secret_shares and secret_threshold",
        ));
    }

    let keys = init::new_keys(node, init::sealing(payload, false)?.parameters).await?;
    let Handout { base64, .. } = Handout::new(&keys.shares, &[], &mut rand::rng())?;
    *node.formation.unconfirmed.lock() = Some(keys);
    Ok(Answer::bare(200, &UnconfirmedShares { keys: base64 }))
}

pub async fn confirm(
    service: &Service,
    call: &Call,
    payload: LazyPayload<'_, CreationConfirmation>,
) -> Result<Answer<Bare<Creation>>, Failure> {
    let shares = Secret::new(payload.parse()?.keys);
    let node = service.node();
    if !node.cluster().is_some_and(|cluster| cluster.is_initialized()) {
        found(node, call, shares.expose()).await?;
    }

    let cluster = service.cluster()?;
    let config = cluster.seal_config().ok_or(Failure::NotInitialized)?;
    let root_key = combine(&config, shares.expose())?;
    let token = root_token(&config, &root_key);
    if cluster.waits_for_keys() {
        cluster.view(|view| cluster.seal.open(view, &config, Arc::new(root_key)))?;
    }

    service.read_index(&cluster).await?;
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let found =
        cluster.view_now(|view, now_ms| find_token(view, &unsealed.barrier, token.expose(), now_ms))?;
    Ok(Answer::bare(200, &Creation { token: found.map(|_| token.expose().clone()) }))
}

/// Founds the cluster with the unconfirmed keys, if `shares` are a quorum of theirs.
async fn found(node: &Arc<Node>, call: &Call, shares: &str) -> Result<(), Failure> {
    let mut bootstrap = node.lock_bootstrap().await;
    init::check_may_initialize(node, call)?;
    let keys = {
        let mut unconfirmed = node.formation.unconfirmed.lock();
        unconfirmed.as_ref().map(|keys| combine(&keys.config, shares)).transpose()?;
        unconfirmed.take().ok_or_else(|| {
            Failure::invalid(
                "this node was restarted since it made these key shares, so they are void: begin again",
            )
        })?
    };

    let (cluster, ca) =
        init::start_alone(node, &mut bootstrap, ClusterId::new(keys.config.cluster_id)).await?;
    let token = root_token(&keys.config, &keys.root_key);
    let (_, txn) =
        init::first_records(node, &cluster, (&keys, &ca), Some(&token), |_, _| Ok(Txn::default()))?;
    init::commit(&cluster, keys, txn).await
}

fn combine(config: &SealConfig, shares: &str) -> Result<RootKey, Failure> {
    let mut progress = UnsealProgress::new(config.clone());
    for share in shares.split_whitespace() {
        if let Progress::Unsealed(root_key) = progress.submit(share, &mut rand::rng())? {
            return Ok(root_key);
        }
    }
    Err(Failure::invalid(format!("give {} different key shares", config.threshold())))
}

fn root_token(config: &SealConfig, root_key: &RootKey) -> Secret<String> {
    let derived = derive_key(root_key.expose(), "creation-token", &config.cluster_id);
    Secret::new(format!("creation-{}", hex::encode(&derived[..])))
}

/// Handles `sys/cluster/connection`. A client trusts the CA only if its link has the fingerprint.
pub fn connection(service: &Service) -> Result<Answer<Bare<Connection>>, Failure> {
    let node = service.node();
    let mut members = service.cluster()?.members();
    members.sort_by_key(|member| member.node.name != node.config.node_name);
    let ca_cert = matches!(node.config.tls, ApiTls::Cluster).then(|| node.tls.identity().ca_pem().to_owned());
    let addresses = members.into_iter().map(|member| member.node.api_addr).collect();
    Ok(Answer::bare(200, &Connection { addresses, ca_cert }))
}
