//! `sys/rotate/root`: replaces the root key while the cluster serves.
//!
//! The new key reaches the members' memory over mutual TLS before it is committed, and is stored only as the seals wrap it. A
//! member that has missed it seals itself when it learns of the change, and is unsealed as after a restart.
//!
//! 1. The node that is asked makes the key, and has each automatic seal wrap it with a new slot key. No node
//!    has the key of the shares, so it encrypts to their public key (HPKE with X25519). That public key is
//!    stored under the root key, so that nobody can put in another.
//! 2. The node announces the key to the members, wrapped by the old one. They try the new seals.
//! 3. One transaction writes the seal and the keyring. The keyring also keeps the old root key, to recognise
//!    older backups.
//!
//! A node that lags may still encrypt with the old term. So each client's write requires the keyring's
//! revision, and the leader strips the values from a transaction with an older one before it appends it. The
//! write conflicts, and is planned again.
//!
//! The replacement is refused during a rekey or a change of the seals. Key shares that were sent in a wrapped response,
//! or that have no public key yet, must be replaced once first. Tokens, leases and access keys that are stored stay
//! valid.

use std::sync::Arc;

use conclave_api::cluster::seals::{RootKeyRotation, RootKeyRotationRequest};
use conclave_kernel::Reply;
use conclave_kernel::crypto::RootKey;
use conclave_proto::txn::Outcome;
use conclave_system::seal::root_key::Replacement;
use conclave_system::seal::wrap::{unwrap_root_key, wrap_key};
use conclave_system::seal::{NewSlot, SealConfig, Slot};
use futures::future::{join, try_join_all};
use serde_json::Value;

use super::seals::{ANSWER_TIMEOUT, PATIENCE, load, prove, refusal};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::routes::cluster_ca;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::Question;
use crate::pipeline::{Answer, Call, LazyPayload, Service};
use crate::raft::Role;
use crate::routes::questions::ask_members;
use crate::seal::{Unsealed, auto};

/// The context with which the present root key wraps an announced one. The wrapping ensures that a member's stolen
/// certificate is not enough to get the new key.
const CONTEXT: &[u8] = b"conclave/next-root-key/1";
/// The maximum number of attempts. An attempt can conflict with the leader, which wraps a seal again when the
/// seal's own key has just been replaced.
const TRIES_MAX: usize = 3;

pub async fn rotate(
    service: &Arc<Service>,
    cluster: &Cluster,
    call: &Call,
    payload: LazyPayload<'_, RootKeyRotationRequest>,
) -> Result<Answer<RootKeyRotation>, Failure> {
    let RootKeyRotationRequest { keep_batch_tokens, replace_ca, ca_overlap } = payload.parse()?;
    let overlap_s = ca_overlap.get()?.unwrap_or(cluster_ca::OVERLAP_S);
    if replace_ca {
        cluster_ca::check_replaceable(service, cluster).await?;
    }
    service.record_before_effect(call).await?;

    for _ in 0..TRIES_MAX {
        let Some(config) = replace(service, cluster, keep_batch_tokens).await? else { continue };
        tracing::warn!(request_id = %call.request_id, "replaced the root key");

        let mut missing = Vec::new();
        if replace_ca {
            cluster_ca::begin(cluster, overlap_s).await?;
            missing = cluster_ca::advance(service, cluster).await?;
        }

        let mut reply = confirm(service, cluster, &config, keep_batch_tokens).await?;
        reply.warnings.extend(missing.iter().map(|member| {
            format!("A member still trusts the old CA: start and unseal it, or remove it ({member})")
        }));
        // OpenBao's clients expect no body.
        return Ok(match call.headers.all_warnings || replace_ca {
            true => Answer::from_reply(reply, Shape::Envelope, None),
            false => Answer::no_content(),
        });
    }
    Err(Failure::invalid("the seals or keys kept changing, and this request changed nothing: try again"))
}

/// Makes one attempt to replace the root key. Returns the new seal configuration, or `None` if the seal or
/// the keyring has changed meanwhile.
async fn replace(
    service: &Arc<Service>,
    cluster: &Cluster,
    keep_batch_tokens: bool,
) -> Result<Option<SealConfig>, Failure> {
    let unsealed = current_keys(service, cluster).await?;
    let (config, revision) = load(cluster)?;
    let present = &*unsealed.root_key;
    let next = &RootKey::generate(&mut rand::rng());
    if !config.is_root_key(present) {
        return Ok(None);
    }

    let slots =
        try_join_all(config.slots().into_iter().map(|slot| renewed_slot(cluster, &config, slot))).await?;
    let future = config.with_root_key(present, next, &slots, &mut rand::rng())?;
    let replacement = Replacement { present, next, config: &future, revision, keep_batch_tokens };

    let planned = cluster.plan(&unsealed, |ctx| replacement.plan(ctx));
    let announced = match planned {
        Ok(txn) => announce(service, cluster, &replacement).await.map(|()| txn),
        Err(error) => Err(error.into()),
    };

    // If the seals have changed meanwhile, a failure above may be due to that, so try again instead of
    // reporting it.
    if load(cluster)?.1 != revision {
        return Ok(None);
    }

    let txn = announced?;
    let outcome = cluster.propose_with_retries(txn).await?;
    Ok(matches!(outcome, Outcome::Applied { .. }).then_some(future))
}

/// Returns `slot` with a new slot key, wrapped by the seal's current key. The seal must be able to open
/// `slot`. Otherwise an operator who edits the configuration could put in a key of their own, without the key
/// shares.
async fn renewed_slot(cluster: &Cluster, config: &SealConfig, slot: Slot) -> Result<NewSlot, Failure> {
    let refuse = |why: &str| {
        Failure::invalid(format!(
            "the seal {0} cannot wrap a new root key, and nothing was changed: {why}. Repair it, or remove it: conclave \
             operator seals remove {0}",
            slot.name
        ))
    };

    // Prefer the slot's own seal block to another block that happens to open it.
    let all = &cluster.seal.configured[..];
    let own = all.iter().find(|seal| seal.name() == slot.name && seal.kind() == slot.kind);
    let opened = auto::open_slot(own.map_or(all, std::slice::from_ref), config, &slot).await;
    let (seal, _) = opened.map_err(|error| refuse(&error.to_string()))?;
    if seal.is_disabled() {
        return Err(refuse("its block is disabled"));
    }

    let mut new = seal.new_slot(&config.cluster_id).await.map_err(|error| refusal(seal, &error))?;
    if !new.slot.is_direct() {
        new.slot.name = slot.name;
    }
    Ok(new)
}

/// Gives the next root key to the members. Fails if a member could not open it later, or if no majority of
/// the voters has taken it.
async fn announce(
    service: &Arc<Service>,
    cluster: &Cluster,
    replacement: &Replacement<'_>,
) -> Result<(), Failure> {
    let config = String::from_utf8_lossy(&replacement.config.to_bytes()).into_owned();
    let wrapped =
        wrap_key(replacement.next.expose(), replacement.present.expose(), CONTEXT, &mut rand::rng());
    let question = Question::NextRootKey { config, wrapped };

    let voters = Vec::from_iter(cluster.members().into_iter().filter(|member| member.role != Role::Learner));
    let mut missing = Vec::new();
    for (member, answer) in ask_members(service, cluster, &question, ANSWER_TIMEOUT).await {
        match answer {
            Ok(Value::String(failures)) if !failures.is_empty() => {
                return Err(Failure::invalid(format!(
                    "{member} could not open the new root key, and nothing was changed: {failures}. Give all nodes the same \
                     seals, and try again"
                )));
            }
            Err(reason) if member == service.node_name() => return Err(Failure::Overloaded(reason)),
            Err(reason) if voters.iter().any(|voter| voter.node.name == member) => {
                missing.push(format!("{member}: {reason}"))
            }
            _ => {}
        }
    }

    // The voters that have missed the key would be sealed afterwards, so they must be a minority (I14).
    if 2 * missing.len() >= voters.len() {
        return Err(Failure::invalid(format!(
            "a majority of the voters must accept the new root key, so nothing was changed ({}): start or \
             unseal them",
            missing.join("; ")
        )));
    }
    Ok(())
}

/// Waits until the members use the new key, so that none of them accepts an old batch token after the answer.
async fn confirm(
    service: &Arc<Service>,
    cluster: &Cluster,
    config: &SealConfig,
    keep_batch_tokens: bool,
) -> Result<Reply<RootKeyRotation>, Failure> {
    cluster.refresh_keys()?;
    let mut nodes = Vec::new();
    let mut warnings = Vec::new();
    let mut term = None;
    for (member, answer) in ask_members(service, cluster, &Question::RootKeyTerm, ANSWER_TIMEOUT).await {
        match answer {
            Ok(member_term) => {
                term = term.max(member_term.as_u64());
                nodes.push(member);
            }
            Err(reason) => warnings.push(format!(
                "{member} has not confirmed the new root key, and gets it when it is next unsealed: {reason}"
            )),
        }
    }

    let reply = Reply::of(&RootKeyRotation {
        root_key_term: term,
        nodes: Some(nodes),
        seals: config.slots().iter().map(Slot::described).collect(),
        key_shares: config.shares(),
        key_shares_time: config.shares_created_ms().map(conclave_kernel::time::time_text),
        batch_tokens_ended: !keep_batch_tokens,
        ca: Some(cluster_ca::describe(cluster)?),
    });
    Ok(Reply { warnings, ..reply })
}

/// Answers `Question::NextRootKey`: keeps the announced key, and returns the failures of the seals that would stop
/// working here. The text is empty if there are none.
pub async fn prepare_here(service: &Service, future: &str, wrapped: &[u8]) -> Result<Value, Failure> {
    let cluster = service.cluster()?;
    let unsealed = current_keys(service, &cluster).await?;
    let next = unwrap_root_key(unsealed.root_key.expose(), CONTEXT, wrapped);
    cluster.seal.announce(next.ok_or_else(|| Failure::invalid("the root key was replaced meanwhile"))?);

    let present = load(&cluster)?.0;
    let future = SealConfig::from_bytes(future.as_bytes())?;
    let (before, after) =
        join(prove(&cluster, &present, None, PATIENCE), prove(&cluster, &future, None, PATIENCE)).await;
    // A seal that already fails here must not block the replacement, which may be the response to a leak.
    let has_failed = |name: &str| before.iter().any(|(slot, proof)| slot.name == name && proof.is_err());
    let mut failures = Vec::new();
    for (slot, proof) in &after {
        if let Err(error) = proof
            && !has_failed(&slot.name)
        {
            failures.push(format!("the seal {}: {error}", slot.name));
        }
    }
    Ok(failures.join("; ").into())
}

/// This node's answer to `Question::RootKeyTerm`.
pub async fn term_here(service: &Service) -> Result<Value, Failure> {
    let cluster = service.cluster()?;
    Ok(current_keys(service, &cluster).await?.barrier.keyring().root_key_term().into())
}

async fn current_keys(service: &Service, cluster: &Cluster) -> Result<Arc<Unsealed>, Failure> {
    service.read_index(cluster).await?;
    cluster.refresh_keys()?;
    cluster.seal.unsealed().ok_or(Failure::Sealed)
}
