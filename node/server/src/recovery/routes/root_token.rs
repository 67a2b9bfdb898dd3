//! A root token for the operator who has this node's data and can open its seal: they could decrypt everything anyway.
//!
//! The node's private key stands for its data. A caller who proves that key gets a new secret, wrapped by the
//! cluster's seals. The request for the token has a MAC by both the key and the secret, and is valid once.
//! The answer is encrypted with both, so nothing relies on TLS. The root key would not do as proof: peers
//! hand it to anyone with a member's key, and removed seals open it in old backups.
//!
//! The same proof allows a promotion. Its challenge needs no leader, so it has a different secret, which
//! gives no token.

use conclave_access::token::{accessor_of, plan_recovered_root_token};
use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::{NONCE_BYTES, cipher, decrypt_in_place, derive_key, encrypt_in_place};
use conclave_proto::secret::Secret;
use conclave_proto::txn::Outcome;
use conclave_schema::{Object, Request, Response};
use conclave_system::seal::{SealConfig, Slot};
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

use crate::certificates::NodeKey;
use crate::failure::Failure;
use crate::membership::proof::{Offer, Role, SharedKey};
use crate::membership::routes::handshake::parse;
use crate::node::Node;
use crate::pipeline::{Answer, Bare, Call, LazyPayload, Service};
use crate::seal::auto;

pub const CHALLENGE_PATH: &str = "sys/recover-root/challenge";
pub const TOKEN_PATH: &str = "sys/recover-root/token";
pub const PROMOTION_PATH: &str = "sys/recover-root/promote";
/// The context of the wrapped secret. It keeps either side from being used to unwrap anything else.
pub const CONTEXT: &[u8] = b"conclave/recover-root/1";
/// The token's lifetime: enough to repair a login, but short, because the token is printed and terminals keep
/// what they have shown.
const LIFETIME_S: u64 = 3_600;

/// The body of both requests. [`parse`] reads it, strictly.
#[derive(Serialize, Deserialize, Request)]
pub struct Proof {
    /// A nonce, as `conclave operator recover-root` sends it.
    #[api(required)]
    nonce: String,
    /// The MAC that proves the caller's access.
    #[api(required)]
    mac: String,
}

#[derive(Serialize, Deserialize)]
pub struct Challenge {
    pub nonce: String,
    pub offers: Vec<Offer>,
}

#[derive(Serialize, Deserialize, Response)]
pub struct EncryptedRootToken {
    pub accessor: String,
    /// In seconds.
    pub ttl: u64,
    /// In hex, after its nonce.
    encrypted_token: String,
}

/// The key of the MACs with which a caller proves that it has the node's data, and then its seal as well.
pub struct ProofKey(SharedKey);

impl ProofKey {
    pub fn for_node_key(key: &NodeKey) -> Self {
        let pem = if planted::is(Bug::RootWithoutData) { "" } else { key.pem().expose().as_str() };
        Self(SharedKey(Secret::new(Sha256::new().chain_update(CONTEXT).chain_update(pem).finalize().into())))
    }

    /// Combines this key with the secret of a challenge.
    #[must_use]
    pub fn and_seal(&self, secret: &Secret<[u8; 32]>) -> Self {
        Self(SharedKey(Secret::new(*derive_key(self.0.0.expose(), "recover-root", secret.expose()))))
    }

    pub fn prove(&self, path: &str, nonce: String) -> Proof {
        Proof { mac: self.0.mac(Role::Caller, &[path, &nonce]), nonce }
    }

    fn check(&self, path: &str, proof: &Proof) -> Result<(), Failure> {
        if !self.0.verifies(Role::Caller, &[path, &proof.nonce], &proof.mac) {
            return Err(Failure::Denied);
        }
        Ok(())
    }

    fn token_key(&self) -> Zeroizing<[u8; 32]> {
        derive_key(self.0.0.expose(), "recovered-token", b"")
    }

    fn encrypt(&self, token: &str, accessor: String) -> EncryptedRootToken {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let mut text = [&nonce[..], token.as_bytes()].concat();
        encrypt_in_place(&cipher(&self.token_key()), &nonce, accessor.as_bytes(), &mut text, NONCE_BYTES);
        EncryptedRootToken { accessor, ttl: LIFETIME_S, encrypted_token: hex::encode(text) }
    }

    pub fn decrypt(&self, recovered: &EncryptedRootToken) -> Option<String> {
        let bytes = hex::decode(&recovered.encrypted_token).ok()?;
        let (nonce, text) = bytes.split_first_chunk::<NONCE_BYTES>()?;
        let mut text = text.to_vec();
        decrypt_in_place(&cipher(&self.token_key()), nonce, recovered.accessor.as_bytes(), &mut text).ok()?;
        String::from_utf8(text).ok()
    }
}

/// Answers with a new secret, wrapped by the cluster's seals. The proof of the node's key is checked first,
/// so that strangers cause no call to a KMS.
pub async fn challenge(
    service: &Service,
    payload: LazyPayload<'_, Proof>,
) -> Result<Answer<Bare<Object>>, Failure> {
    let node = service.node();
    let key = ProofKey::for_node_key(node.tls.identity().key());
    let proof = parse(payload)?;
    let is_promotion = key.check(PROMOTION_PATH, &proof).is_ok();
    if !is_promotion {
        key.check(CHALLENGE_PATH, &proof)?;
    }

    let cluster = service.unsealed_cluster()?;
    if !is_promotion {
        // Catch up first, because a node that lags would still accept a seal that was removed.
        service.read_index(&cluster).await?;
    }

    let config = cluster.seal_config().ok_or(Failure::NotInitialized)?;
    let nonce = node.formation.prover.nonce();
    let slots = config.slots();
    let secret =
        if is_promotion { promotion_secret(node, &nonce) } else { node.formation.prover.secret_of(&nonce) };
    let tried = join_all(slots.iter().map(|slot| offer(node, &config, slot, &secret))).await;
    let offers: Vec<Offer> = tried.iter().flatten().cloned().collect();
    if offers.is_empty() {
        let reasons: String = tried.into_iter().filter_map(Result::err).collect();
        let command = if is_promotion { "site promote -with-keys ZONE" } else { "generate-root -init KEY" };
        return Err(Failure::invalid(format!(
            "no automatic seal opens the cluster at this node. {reasons}With key shares or recovery keys, run \
             'conclave operator {command}'"
        )));
    }
    Ok(Answer::message(&Challenge { nonce, offers }).assume_type())
}

/// Wraps `secret` with the seal of `slot`, but only if that seal opens the cluster now. Anybody who can edit
/// the configuration can name another seal.
async fn offer(
    node: &Node,
    config: &SealConfig,
    slot: &Slot,
    secret: &Secret<[u8; 32]>,
) -> Result<Offer, String> {
    let failed = |error: auto::SealError| format!("The seal {}: {error}. ", slot.name);
    let (seal, _) = auto::open_slot(&node.config.seals, config, slot).await.map_err(failed)?;
    let wrapped = seal.wrap(CONTEXT, secret).await.map_err(failed)?;
    Ok(Offer { seal: seal.name().to_owned(), wrapped })
}

fn promotion_secret(node: &Node, nonce: &str) -> Secret<[u8; 32]> {
    Secret::new(*derive_key(node.formation.prover.secret_of(nonce).expose(), "promotion", b""))
}

/// Returns the text that the proof of a promotion signs.
pub fn promotion_text(request: &Map<String, Value>) -> String {
    json!([PROMOTION_PATH, request.get("zone"), request.get("dry_run")]).to_string()
}

pub(super) fn check_promotion(
    node: &Node,
    proof: &Value,
    request: &Map<String, Value>,
) -> Result<(), Failure> {
    let proof = Proof::deserialize(proof).map_err(|_| Failure::Denied)?;
    let key =
        ProofKey::for_node_key(node.tls.identity().key()).and_seal(&promotion_secret(node, &proof.nonce));
    key.check(&promotion_text(request), &proof)?;
    if !node.formation.prover.use_nonce(&proof.nonce) {
        return Err(Failure::Denied);
    }
    Ok(())
}

/// Checks the proof and answers with an encrypted root token. As for every action of a node, the request is
/// in the audit log before this runs.
pub async fn token(
    service: &Service,
    call: &Call,
    payload: LazyPayload<'_, Proof>,
) -> Result<Answer<Bare<EncryptedRootToken>>, Failure> {
    let node = service.node();
    let proof = parse(payload)?;
    let prover = &node.formation.prover;
    let key = ProofKey::for_node_key(node.tls.identity().key()).and_seal(&prover.secret_of(&proof.nonce));
    key.check(TOKEN_PATH, &proof)?;
    if !prover.use_nonce(&proof.nonce) && !planted::is(Bug::RootRecoveryReplayed) {
        return Err(Failure::Denied);
    }

    let cluster = service.unsealed_cluster()?;
    cluster.refresh_keys()?;
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let (token, txn) = cluster.plan(&unsealed, |ctx| plan_recovered_root_token(ctx, LIFETIME_S * 1_000))?;
    let outcome = cluster.propose_with_retries(txn).await.map_err(|failure| match failure {
        Failure::Unknown => Failure::Pending(
            "no majority has confirmed the token: start the other nodes, and try again. If it was made, nobody has \
             it, and it expires in an hour"
                .to_owned(),
        ),
        failure => failure,
    });
    if let Outcome::Conflict { .. } = outcome? {
        return Err(Failure::invalid("a backup was restored meanwhile: try again"));
    }

    tracing::warn!(request_id = %call.request_id, "made a root token for the holder of this node's data and seal");
    let accessor = accessor_of(&unsealed.barrier, &unsealed.barrier.token_hash(token.expose().as_bytes()));
    Ok(Answer::message(&key.encrypt(token.expose(), accessor)))
}
