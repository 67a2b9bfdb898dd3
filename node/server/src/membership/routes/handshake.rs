//! Requests between nodes that share no certificate authority yet, proven by a MAC ([`crate::membership::proof`]).
//!
//! The caller fetches a [`Challenge`], which proves nothing. Its request then has a MAC over the challenge's
//! nonce, a nonce of its own, the path and the message. The answer has a MAC over all that and its own
//! message. Neither contains a secret, so this works over plain HTTP.
//!
//! A challenge has a nonce that is good once and for 30 seconds, and the callee's secret, wrapped by each of
//! its seals. The request has the caller's wrapped secret. Each MAC also covers the sender's role. Every
//! wrong proof gets the same 403, so that a node is no decryption oracle.

use std::time::Duration;

use conclave_schema::{Invalid, Object, Request, Response};
use conclave_system::seal::config::share_lock::ShareLock;
use futures::future::join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::{Instant, timeout};

use crate::certificates::ClusterId;
use crate::config::is_node_name;
use crate::failure::Failure;
use crate::membership::config::{LISTED_MAX, Target};
use crate::membership::patience;
use crate::membership::proof::{MESSAGE_BYTES_MAX, Offer, Role, SharedKey, random_text};
use crate::membership::transport::Transport;
use crate::membership::vote::Vote;
use crate::node::Node;
use crate::pipeline::{Answer, Bare, Call, LazyPayload};
use crate::seal::auto::Seal;

const PATH: &str = "sys/cluster/handshake";
/// How long a node may take to answer. This is longer than the node waits for its KMS.
const TIMEOUT: Duration = Duration::from_secs(15);
/// The limit of two short waits: for a read index at a member that is cut off, and for the bootstrap lock before a
/// vote.
const LOOK_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of offers in one challenge that are tried.
const OFFERS_MAX: usize = 8;
/// The maximum number of characters that are quoted from another node's refusal.
const REFUSAL_CHARS_MAX: usize = 400;
const MALFORMED: &str = "only the program conclave sends this request";

/// What a node tells any caller, before either has proven anything.
#[derive(Serialize, Deserialize)]
pub struct Challenge {
    nonce: String,
    pub instance: String,
    pub cluster_id: Option<ClusterId>,
    offers: Vec<Offer>,
    /// The lock of the cluster's key shares. Only an unsealed member sends it.
    pub share_lock: Option<ShareLock>,
    /// Whether none of the node's seals opens the cluster, as after the restore of a backup that had other
    /// seals.
    #[serde(default)]
    pub needs_shares: bool,
    /// Always true. A node of release 0.6.0 does not join as a non-voter without it.
    #[serde(default)]
    pub knows_suffrage: bool,
}

/// Where the key of a MAC comes from.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Basis {
    /// The caller's own offer.
    Seal(Offer),
    /// The numbers of the key shares that the caller was given.
    Shares(Vec<u8>),
}

/// A request with its MAC. [`parse`] reads it, strictly.
#[derive(Serialize, Deserialize, Request)]
pub struct Signed {
    /// The nonce of the receiver's challenge.
    #[api(required)]
    nonce: String,
    /// The sender's nonce, to which the answer is bound.
    #[api(required)]
    own_nonce: String,
    /// Where the MAC's key comes from: `seal` or `shares`.
    #[api(required, kind = Object, with = basis)]
    basis: Basis,
    /// The sender's request, as JSON.
    #[api(required)]
    message: String,
    /// The MAC of the nonces and the message.
    #[api(required)]
    mac: String,
}

fn basis(body: &Object, name: &str) -> Result<Basis, Invalid> {
    body.get(name).and_then(|given| Basis::deserialize(given).ok()).ok_or_else(|| Invalid::new(MALFORMED))
}

#[derive(Serialize, Deserialize, Response)]
pub struct SignedAnswer {
    message: String,
    mac: String,
}

/// Asks a node for its [`State`].
#[derive(Serialize, Deserialize)]
struct Greeting {
    name: String,
    /// If set, the caller founds the cluster with this ID, and asks for the node's vote.
    proposal: Option<ClusterId>,
    /// The node refuses unless it reaches these cluster ports.
    #[serde(default)]
    cluster_addrs: Vec<String>,
}

/// What a node says of itself under its MAC.
#[derive(Clone, Serialize, Deserialize)]
pub struct State {
    pub name: String,
    pub instance: String,
    pub cluster_addr: String,
    /// `None` if the node is empty.
    pub cluster_id: Option<ClusterId>,
    pub vote: Option<Vote>,
    /// The Raft ids of all members, if a majority has just confirmed this node's state.
    pub members: Option<Vec<u64>>,
    /// When the epoch of `members` began.
    #[serde(default)]
    pub epoch_began_ms: u64,
}

/// The result of greeting an address.
pub struct Peer {
    pub target: Target,
    pub challenge: Option<Challenge>,
    /// The node's proven state, or the reason why nothing is known for sure.
    pub state: Result<State, String>,
}

/// Asks the node at `target` for its proven state. With a `proposal`, also asks for its vote.
pub async fn greet(node: &Node, target: &Target, proposal: Option<ClusterId>) -> Peer {
    let greeting = Greeting { name: node.config.node_name.clone(), proposal, cluster_addrs: Vec::new() };
    exchange(node, target, greeting).await
}

/// Asks the node at `target` to check that it can connect to each of these cluster ports.
pub async fn try_ports(node: &Node, target: &Target, cluster_addrs: Vec<String>) -> Result<(), String> {
    let greeting = Greeting { name: node.config.node_name.clone(), proposal: None, cluster_addrs };
    exchange(node, target, greeting)
        .await
        .state
        .map(drop)
        .map_err(|reason| format!("{}: {reason}", target.url()))
}

async fn exchange(node: &Node, target: &Target, greeting: Greeting) -> Peer {
    let challenge = match fetch_challenge(node, target).await {
        Ok(challenge) => challenge,
        Err(reason) => return Peer { target: target.clone(), challenge: None, state: Err(reason) },
    };
    let state = async {
        let credential = Credential::by_seal(node, &challenge).await?;
        credential.call::<State>(node, target, &challenge, PATH, &greeting, TIMEOUT).await
    };
    Peer { state: state.await, target: target.clone(), challenge: Some(challenge) }
}

pub async fn fetch_challenge(node: &Node, target: &Target) -> Result<Challenge, String> {
    send(node.formation.transport(), target, PATH, None, TIMEOUT).await
}

/// The key with which a caller proves itself to one node, and where that key comes from.
pub struct Credential {
    pub basis: Basis,
    pub key: SharedKey,
}

impl Credential {
    pub async fn by_seal(node: &Node, challenge: &Challenge) -> Result<Self, String> {
        let prover = &node.formation.prover;
        let mut reason =
            "it offers none of this node's seals: all nodes need the same seal, and a KMS must answer \
             (see that node's log)"
                .to_owned();
        for theirs in challenge.offers.iter().take(OFFERS_MAX) {
            let Some(seal) = enabled_seals(node).find(|seal| seal.name() == theirs.seal) else { continue };
            let credential = async {
                let key = prover.shared_key(Role::Caller, seal, theirs).await;
                let key =
                    key.map_err(|error| format!("it has not proven the seal {}: {error}", seal.name()))?;
                Ok(Self { basis: Basis::Seal(prover.offer(seal).await?), key })
            };
            match credential.await {
                Ok(credential) => return Ok(credential),
                Err(error) => reason = error,
            }
        }
        Err(reason)
    }

    pub async fn call<T: DeserializeOwned>(
        &self,
        node: &Node,
        target: &Target,
        challenge: &Challenge,
        path: &str,
        message: &impl Serialize,
        wait: Duration,
    ) -> Result<T, String> {
        let message = serde_json::to_string(message).map_err(|error| error.to_string())?;
        let nonce = challenge.nonce.clone();
        let own_nonce = random_text();
        let mac = self.key.mac(Role::Caller, &[&nonce, &own_nonce, path, &message]);
        let signed = Signed { nonce, own_nonce, basis: self.basis.clone(), message, mac };
        let body = serde_json::to_vec(&signed).map_err(|error| error.to_string())?;

        let answer: SignedAnswer = send(node.formation.transport(), target, path, Some(body), wait).await?;
        if !self.key.verifies(Role::Callee, &[&signed.mac, &answer.message], &answer.mac) {
            return Err("its answer does not prove that it has the cluster's seal".to_owned());
        }
        serde_json::from_str(&answer.message).map_err(|_| "its answer cannot be read".to_owned())
    }
}

pub async fn send<T: DeserializeOwned>(
    transport: &dyn Transport,
    target: &Target,
    path: &str,
    body: Option<Vec<u8>>,
    wait: Duration,
) -> Result<T, String> {
    let sent = timeout(wait, transport.send(target, path, body.map(Into::into))).await;
    let sent = sent.unwrap_or_else(|_| Err("timed out".to_owned()));
    let (status, body) = sent.map_err(|error| format!("it does not answer ({error})"))?;

    let stranger =
        || format!("it answers with status {status}, and not as a Conclave node of this release does");
    if status == 200 {
        return serde_json::from_slice(&body).map_err(|_| stranger());
    }

    let refusal: Value = serde_json::from_slice(&body).unwrap_or_default();
    let reason = refusal["errors"][0].as_str().ok_or_else(stranger)?;
    let reason: String =
        reason.chars().filter(|character| !character.is_control()).take(REFUSAL_CHARS_MAX).collect();
    Err(format!("it refuses ({status}): {reason}"))
}

pub fn enabled_seals(node: &Node) -> impl Iterator<Item = &Seal> {
    node.config.seals.iter().filter(|seal| !seal.is_disabled())
}

/// Handles `GET sys/cluster/handshake`.
pub async fn challenge(node: &Node) -> Answer<Bare<Object>> {
    let cluster = node.cluster();
    let prover = &node.formation.prover;
    let opens = |seal: &Seal| cluster.as_ref().is_some_and(|cluster| cluster.seal.proofs.opens(seal.name()));

    // Offer the seals that open the cluster first. A caller takes the first offer that works, and only one of
    // the cluster's own seals gets it admitted.
    let mut seals: Vec<_> = enabled_seals(node).collect();
    seals.sort_by_key(|seal| !opens(seal));
    let offers = join_all(seals.into_iter().map(|seal| prover.offer(seal))).await;

    let serving = cluster.as_ref().filter(|cluster| !cluster.seal.is_sealed() && !cluster.fence.is_fenced());
    let config = serving.and_then(|cluster| cluster.seal_config());
    let are_all_slots_tried = serving.zip(config.as_ref()).is_some_and(|(cluster, config)| {
        config.slots().iter().all(|slot| cluster.seal.proofs.get(&slot.name).is_some())
    });

    let challenge = Challenge {
        nonce: prover.nonce(),
        instance: prover.instance.clone(),
        cluster_id: node.tls.peer().ok().map(|peer| peer.cluster_id),
        offers: offers.into_iter().flatten().collect(),
        share_lock: config.and_then(|config| config.share_lock()),
        needs_shares: are_all_slots_tried && !enabled_seals(node).any(opens),
        knows_suffrage: true,
    };
    Answer::message(&challenge).assume_type()
}

/// A request whose MAC is right.
pub struct Verified<'a> {
    /// The seal that the caller has proven, or `None` if it was given key shares.
    pub seal: Option<&'a Seal>,
    key: SharedKey,
    signed: Signed,
}

/// Parses the body of a caller that has proven nothing yet, within a size limit.
pub fn parse<T: DeserializeOwned>(payload: LazyPayload<'_, T>) -> Result<T, Failure> {
    let body = payload.bytes();
    if body.len() > MESSAGE_BYTES_MAX {
        return Err(Failure::TooLarge(format!("such a request has at most {MESSAGE_BYTES_MAX} bytes")));
    }
    serde_json::from_slice(body).map_err(|_| Failure::invalid(MALFORMED))
}

impl<'a> Verified<'a> {
    /// Verifies a request's MAC, and uses up its nonce. Whatever is wrong with the proof, the refusal is the
    /// same, so that a stranger learns nothing about what was unwrapped.
    pub async fn verify(
        node: &'a Node,
        call: &Call,
        payload: LazyPayload<'_, Signed>,
    ) -> Result<Self, Failure> {
        let signed = parse(payload)?;
        let prover = &node.formation.prover;
        if !prover.is_fresh(&signed.nonce) {
            return Err(Failure::Denied);
        }

        let (seal, key) = match &signed.basis {
            Basis::Seal(offer) => {
                let seal =
                    enabled_seals(node).find(|seal| seal.name() == offer.seal).ok_or(Failure::Denied)?;
                (Some(seal), prover.shared_key(Role::Callee, seal, offer).await.ok())
            }
            Basis::Shares(numbers) => (None, key_by_shares(node, numbers).await),
        };

        let key = key.ok_or(Failure::Denied)?;

        // Use the nonce only after the MAC is verified, so that strangers cannot fill the list of used nonces.
        let parts = [signed.nonce.as_str(), &signed.own_nonce, &call.path, &signed.message];
        if !key.verifies(Role::Caller, &parts, &signed.mac) || !prover.use_nonce(&signed.nonce) {
            return Err(Failure::Denied);
        }
        Ok(Self { seal, key, signed })
    }

    pub fn message<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        serde_json::from_str(&self.signed.message).map_err(|_| Failure::invalid("the message cannot be read"))
    }

    pub fn answer(&self, message: &impl Serialize) -> Result<Answer<Bare<SignedAnswer>>, Failure> {
        let message = serde_json::to_string(message).map_err(Failure::internal)?;
        let mac = self.key.mac(Role::Callee, &[&self.signed.mac, &message]);
        Ok(Answer::message(&SignedAnswer { message, mac }))
    }
}

async fn key_by_shares(node: &Node, numbers: &[u8]) -> Option<SharedKey> {
    let cluster = node.cluster()?;
    // Catch up first, because a member that lags would still accept the shares that a rekey has replaced.
    cluster.read_index.catch_up(Instant::now() + patience::STEP).await.ok()?;
    cluster.seal_config()?.proof_key(&cluster.seal.unsealed()?.root_key, numbers).map(SharedKey)
}

/// Handles `POST sys/cluster/handshake`.
pub async fn state(
    node: &Node,
    call: &Call,
    payload: LazyPayload<'_, Signed>,
) -> Result<Answer<Bare<SignedAnswer>>, Failure> {
    let verified = Verified::verify(node, call, payload).await?;
    let Greeting { name, proposal, cluster_addrs } = verified.message()?;
    if !is_node_name(&name) {
        return Err(Failure::invalid("the caller's name is not a valid node name"));
    }
    reach_all(node, &cluster_addrs).await?;

    let vote = match proposal {
        Some(_) if node.config.formation.listed.is_empty() => {
            return Err(Failure::invalid("it has no retry_join, so it would never join"));
        }
        Some(cluster_id) => cast_vote(node, Vote { cluster_id, founder: name }).await,
        None => Vote::load(&node.config.data_dir),
    };

    let mut state = State {
        name: node.config.node_name.clone(),
        instance: node.formation.prover.instance.clone(),
        cluster_addr: node.address().cluster_addr,
        vote: vote.map_err(Failure::invalid)?,
        // The cluster ID is read after the vote. A node forgets its vote only once it is a member, so it
        // never reports that it has neither.
        cluster_id: node.tls.peer().ok().map(|peer| peer.cluster_id),
        members: None,
        epoch_began_ms: node.cluster().map_or(0, |cluster| cluster.epochs().current().began_ms),
    };
    if let Some(cluster) = node.cluster()
        && let wait = if cluster.is_cut_off() { LOOK_TIMEOUT } else { patience::ANSWER }
        && cluster.read_index.catch_up(Instant::now() + wait).await.is_ok()
    {
        state.members = Some(cluster.members().iter().map(|member| member.node_id).collect());
    }
    verified.answer(&state)
}

async fn reach_all(node: &Node, cluster_addrs: &[String]) -> Result<(), Failure> {
    if !cluster_addrs.is_empty() && (node.tls.peer().is_ok() || cluster_addrs.len() > LISTED_MAX) {
        return Err(Failure::invalid(
            "only an empty node tests cluster ports, and at most as many as retry_join can list",
        ));
    }
    let tried = join_all(cluster_addrs.iter().map(|addr| node.formation.transport().reach(addr))).await;
    for (addr, reached) in cluster_addrs.iter().zip(tried) {
        reached.map_err(|error| Failure::invalid(format!("it cannot reach {addr} ({error})")))?;
    }
    Ok(())
}

/// Casts this node's vote for founding a cluster. Returns the vote that stands afterwards, or `None` if this
/// node is not empty.
pub async fn cast_vote(node: &Node, vote: Vote) -> Result<Option<Vote>, String> {
    let bootstrap = timeout(LOOK_TIMEOUT, node.lock_bootstrap()).await;
    let _no_join_meanwhile = bootstrap.map_err(|_| "it is joining a cluster, or being initialized")?;
    if node.tls.peer().is_ok() {
        return Ok(None);
    }
    crate::membership::outside_mark::check_is_first_start(&node.config, Some(vote.cluster_id))?;
    vote.cast(&node.config.data_dir).map(Some)
}
