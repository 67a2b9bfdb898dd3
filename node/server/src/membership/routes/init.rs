//! Initializes a new cluster with this node.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_access::token::plan_root_token;
use conclave_api::cluster::init::{InitRequest, InitResult, InitStatus};
use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::mount::AccountCheck;
use conclave_kernel::{Barrier, Context, Error, MountTable, trash};
use conclave_keys::pgp::{self, Recipient};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_runtime::clock::wall_clock_ms;
use conclave_schema::Payload;
use conclave_system::seal::handout::Handout;
use conclave_system::seal::{self, Initialized, NewSlot, Parameters};
use serde_json::{Map, Value};
use tokio::time::Instant;

use super::members::put_ca;
use crate::certificates::{ClusterCa, ClusterId, Identity, NodeKey, PeerIdentity};
use crate::cluster::Cluster;
use crate::cluster::clock::RecordedJump;
use crate::failure::Failure;
use crate::membership::registry::Registry;
use crate::membership::{newcomer, patience};
use crate::node::{Bootstrap, Node};
use crate::pipeline::{Answer, Bare, Call, LazyPayload, Service};
use crate::seal::routes::seals::refusal;

/// The founding node's id in the Raft group.
pub const FIRST_NODE_ID: u64 = 1;

pub fn status(service: &Service) -> Answer<Bare<InitStatus>> {
    let node = service.node();
    let initialized = node.is_starting() || node.cluster().is_some_and(|cluster| cluster.is_initialized());
    let initialized = initialized || super::seal_join::awaited_shares(node).is_some();
    Answer::bare(200, &InitStatus { initialized })
}

/// Refuses a caller who is neither on this node's machine nor has its token: see [`newcomer`].
pub fn check_owner(node: &Node, call: &Call) -> Result<(), Failure> {
    // A proxy on this machine passes on the requests of others.
    let is_forwarded = ["x-forwarded-for", "forwarded", "x-real-ip"]
        .iter()
        .any(|name| call.headers.sent.contains_key(*name));
    let is_local = !is_forwarded && call.client.is_none_or(|client| newcomer::is_this_machine(client.ip()));
    let data_dir = &node.config.data_dir;
    if is_local
        || node.environment.is_some()
        || call.token().is_ok_and(|token| newcomer::is_token(data_dir, token))
    {
        return Ok(());
    }

    tracing::warn!(
        client = call.client.map(|client| client.ip().to_string()),
        "refused to set this node up for a stranger"
    );
    Err(Error::refused(format!(
        "permission denied: a new node takes this request only from its own machine. From another one, set VAULT_TOKEN \
         to the content of the file {} in the node's data directory",
        newcomer::TOKEN_FILE
    ))
    .into())
}

pub async fn init(
    service: &Service,
    call: &Call,
    payload: LazyPayload<'_, InitRequest>,
) -> Result<Answer<Bare<InitResult>>, Failure> {
    let node = service.node();
    if let Some(reason) = node.rejoining() {
        return Err(Failure::Rejoining(reason.to_string()));
    }

    let payload = payload.read()?;
    let is_automatic = is_automatic(node);
    let Sealing { parameters, peer_unseal } = sealing(payload, is_automatic)?;

    let mut bootstrap = node.lock_bootstrap().await;
    check_may_initialize(node, call)?;

    // Parse the PGP keys only after those checks, since that takes long. But do it before anything is created that a
    // refusal would leave behind.
    let recipients =
        run_blocking(|| Recipients::of(payload.json(), parameters.shares, is_automatic, wall_clock_ms()))?;

    let mut keys = new_keys(node, parameters).await?;
    keys.config.peer_unseal = peer_unseal;
    let (cluster, ca) = start_alone(node, &mut bootstrap, ClusterId::new(keys.config.cluster_id)).await?;
    let fixed = node.config.dev_root_token.as_ref();
    let (root_token, txn) = first_records(node, &cluster, (&keys, &ca), fixed, |_, _| Ok(Txn::default()))?;
    let answer = run_blocking(|| answer(&keys, &root_token, &recipients, is_automatic))?;
    commit(&cluster, keys, txn).await?;
    Ok(Answer::bare(200, &answer))
}

pub(super) fn is_automatic(node: &Node) -> bool {
    node.config.seals.iter().any(|seal| !seal.is_disabled())
}

pub(super) fn check_may_initialize(node: &Node, call: &Call) -> Result<(), Failure> {
    check_is_new(node)?;
    check_owner(node, call)?;
    super::seal_join::check_init(node)
}

/// Makes the keys of a new cluster, with a slot for each of this node's automatic seals. Stores nothing.
pub(super) async fn new_keys(node: &Node, mut parameters: Parameters) -> Result<Initialized, Failure> {
    // An earlier attempt may have died after the node became a member: this attempt then completes
    // the same cluster.
    let cluster_id = node.tls.identity().peer().map_or_else(ClusterId::random, |peer| peer.cluster_id);
    parameters.slots = new_slots(node, cluster_id).await?;
    Ok(seal::initialize(&parameters, *cluster_id.as_bytes(), wall_clock_ms(), &mut rand::rng())?)
}

/// Initializes a cluster that has this node's automatic seals and no key shares, and returns its root token, with the node
/// unsealed. `extra` is committed with the first records. An attempt that failed can be repeated under the same id.
pub async fn initialize_unattended(
    node: &Arc<Node>,
    cluster_id: ClusterId,
    extra: impl Fn(&mut Context<'_>, &Secret<String>) -> Result<Txn, Error>,
) -> Result<Secret<String>, Failure> {
    let mut bootstrap = node.lock_bootstrap().await;
    check_is_new(node)?;
    if node.tls.identity().peer().is_some_and(|peer| peer.cluster_id != cluster_id) {
        return Err(Failure::AlreadyInitialized);
    }

    let parameters = Parameters { shares: 0, threshold: 0, slots: new_slots(node, cluster_id).await? };
    if parameters.slots.is_empty() {
        return Err(Failure::invalid(
            "without an operator, only an automatic seal can seal a cluster: configure one",
        ));
    }

    let (cluster, ca) = start_alone(node, &mut bootstrap, cluster_id).await?;
    let keys = seal::initialize(&parameters, *cluster_id.as_bytes(), wall_clock_ms(), &mut rand::rng())?;
    let (root_token, txn) = first_records(node, &cluster, (&keys, &ca), None, extra)?;
    commit(&cluster, keys, txn).await?;
    Ok(root_token)
}

fn check_is_new(node: &Node) -> Result<(), Failure> {
    // A node that joined and has not caught up yet is not a new cluster, though it has no keys so far.
    let has_joined = node.tls.identity().peer().is_some_and(|peer| peer.node_id != FIRST_NODE_ID);
    if has_joined || node.cluster().is_some_and(|cluster| cluster.is_initialized()) {
        return Err(Failure::AlreadyInitialized);
    }
    check_may_found(node).map_err(Failure::invalid)
}

/// Refuses to found a cluster with a node that is not a voter. Such a node is meant to join another cluster,
/// and must not begin a second one.
pub fn check_may_found(node: &Node) -> Result<(), String> {
    if node.config.suffrage.is_voter() {
        return Ok(());
    }
    Err(format!(
        "this node is set to be a {}, and a cluster begins with a voter: initialize another node, or list a voter \
         first in retry_join, or remove that setting",
        node.config.suffrage.name()
    ))
}

/// Creates a slot for each enabled seal. All seals must work, because nobody would notice that a cluster
/// began without one of them.
async fn new_slots(node: &Node, cluster_id: ClusterId) -> Result<Vec<NewSlot>, Failure> {
    let mut slots = Vec::new();
    for seal in node.config.seals.iter().filter(|seal| !seal.is_disabled()) {
        slots.push(seal.new_slot(cluster_id.as_bytes()).await.map_err(|error| refusal(seal, &error))?);
    }
    Ok(slots)
}

/// Makes this node the only member and the leader of a cluster that has no records yet.
pub(super) async fn start_alone(
    node: &Arc<Node>,
    bootstrap: &mut Bootstrap,
    cluster_id: ClusterId,
) -> Result<(Arc<Cluster>, ClusterCa), Failure> {
    let ca = become_first_member(node, cluster_id)?;
    hit(Point::InitIdentity);
    let cluster = node.start_cluster(bootstrap).await.map_err(Failure::internal)?;
    hit(Point::InitRaft);
    cluster.membership.initialize(node.address()).await.map_err(Failure::internal)?;
    wait_for_leadership(&cluster).await?;
    hit(Point::InitMembership);
    Ok((cluster, ca))
}

/// Commits the first records, and unseals the node if the cluster has an automatic seal.
pub(super) async fn commit(cluster: &Cluster, keys: Initialized, txn: Txn) -> Result<(), Failure> {
    hit(Point::InitRecords);
    // Wait for the entries of the election first, so that they do not use up the commit's time. If the commit
    // timed out, the new keys would be lost with its answer.
    let _is_current = cluster.read_index.catch_up(Instant::now() + patience::STEP).await;
    match cluster.propose_with_retries(txn).await {
        Ok(Outcome::Applied { .. }) => {}
        Ok(Outcome::Conflict { .. }) => return Err(Failure::AlreadyInitialized),
        Err(error) => {
            return Err(Failure::Internal(format!("the cluster could not be initialised: {error}")));
        }
    }
    hit(Point::InitCommitted);

    let Initialized { config, root_key, .. } = keys;
    if config.is_automatic() {
        // Each slot was made a moment ago, and a KMS's was also read back, which proves its seal.
        for slot in config.slots() {
            cluster.seal.proofs.note(&slot.name, Ok(slot.name.clone()));
        }
        cluster.view(|view| cluster.seal.open(view, &config, Arc::new(root_key)))?;
    }
    tracing::info!(shares = config.shares(), threshold = config.threshold(), "initialised a new cluster");
    Ok(())
}

/// The PGP keys that the new key shares and the root token are encrypted to, if any.
pub struct Recipients {
    pub of_shares: Vec<Recipient>,
    pub of_root_token: Option<Recipient>,
}

impl Recipients {
    /// Reads the recipients from the body of `init`. A list of keys that does not apply is refused, because
    /// ignoring it would return the shares in clear.
    pub fn of(
        body: &Map<String, Value>,
        shares: u8,
        is_automatic: bool,
        now_ms: u64,
    ) -> Result<Self, Failure> {
        let field = match (pgp::is_given(body, "recovery_pgp_keys"), is_automatic) {
            // Like `secret_shares`, `pgp_keys` also applies to the recovery keys of a cluster that unseals
            // itself.
            (false, _) => "pgp_keys",
            (true, false) => {
                return Err(Failure::invalid(
                    "parameters recovery_pgp_keys not applicable to seal type shamir",
                ));
            }
            (true, true) if pgp::is_given(body, "pgp_keys") => {
                return Err(Failure::invalid(
                    "this cluster has recovery keys only: give recovery_pgp_keys without pgp_keys",
                ));
            }
            (true, true) => "recovery_pgp_keys",
        };
        Ok(Self {
            of_shares: Recipient::for_shares(body, field, shares, now_ms)?,
            of_root_token: Recipient::in_field(body, "root_token_pgp_key", now_ms)?,
        })
    }
}

/// How a new cluster is to be sealed.
pub struct Sealing {
    pub parameters: Parameters,
    peer_unseal: bool,
}

/// Reads the body of `init`. If the node has `automatic` seals, their slots are still to be added.
pub fn sealing(payload: Payload<'_, InitRequest>, is_automatic: bool) -> Result<Sealing, Failure> {
    let request = payload.parse()?;
    let (shares, threshold) = if is_automatic {
        // Not every client knows that a cluster which unseals itself has recovery keys instead of key shares,
        // so both names count. Without any keys, a lost root token could never be replaced.
        match (request.recovery_shares.get()?, request.recovery_threshold.get()?) {
            (0, 0) => (request.secret_shares.get()?, request.secret_threshold.get()?),
            given => given,
        }
    } else {
        if request.recovery_shares.get()? > 0 || request.recovery_threshold.get()? > 0 {
            return Err(Failure::invalid(
                "parameters recovery_shares,recovery_threshold not applicable to seal type shamir",
            ));
        }
        (request.secret_shares.get()?, request.secret_threshold.get()?)
    };

    let wrong = |message: &str| Err(Failure::invalid(format!("invalid seal configuration: {message}")));
    match (shares, threshold) {
        (0, 0) if is_automatic => {}
        (..=0, _) => return wrong("shares must be at least one"),
        (256.., _) => return wrong("shares must be less than 256"),
        (shares, threshold) if threshold > shares => return wrong("threshold cannot be larger than shares"),
        (2.., ..=1) => return wrong("threshold must be greater than one for multiple shares"),
        (_, ..=0) => return wrong("threshold must be at least one"),
        _ => {}
    }

    let byte =
        |number: i64| u8::try_from(number).map_err(|_| Failure::invalid("shares must be less than 256"));
    let parameters = Parameters { shares: byte(shares)?, threshold: byte(threshold)?, slots: Vec::new() };
    Ok(Sealing { parameters, peer_unseal: request.peer_unseal.unwrap_or(true) })
}

fn become_first_member(node: &Arc<Node>, cluster_id: ClusterId) -> Result<ClusterCa, Failure> {
    let now = SystemTime::now();
    let found = || {
        let ca = ClusterCa::generate(cluster_id, now)?;
        let key = NodeKey::generate()?;
        let certificate = ca.issue(&key.csr_pem()?, FIRST_NODE_ID, &node.certificate_names(), now)?;
        let peer = PeerIdentity { cluster_id, node_id: FIRST_NODE_ID };
        let identity = Identity::member(
            &node.config.node_name,
            peer,
            key,
            certificate,
            ca.certificate_pem().to_owned(),
        )?;
        node.adopt(identity)?;
        Ok(ca)
    };
    found().map_err(|error: crate::certificates::IdentityError| Failure::internal(error))
}

async fn wait_for_leadership(cluster: &Cluster) -> Result<(), Failure> {
    let deadline = Instant::now() + patience::STEP;
    while cluster.leader() != Some(cluster.node_id) {
        if Instant::now() >= deadline {
            return Err(Failure::Internal(
                "the new cluster's only node did not become its leader".to_owned(),
            ));
        }
        cluster.leader_change(Duration::from_millis(50)).await;
    }
    Ok(())
}

/// Plans all records that a cluster begins with in one transaction. Returns the root token and the
/// transaction.
pub(super) fn first_records(
    node: &Node,
    cluster: &Cluster,
    (keys, ca): (&Initialized, &ClusterCa),
    fixed_root_token: Option<&Secret<String>>,
    extra: impl Fn(&mut Context<'_>, &Secret<String>) -> Result<Txn, Error>,
) -> Result<(Secret<String>, Txn), Failure> {
    let barrier = Barrier::new(keys.config.cluster_id, keys.keyring.clone());
    let plan = |ctx: &mut Context<'_>| {
        let fixed = fixed_root_token.map(|token| token.expose().as_str());
        let (root_token, root_txn) = plan_root_token(ctx, fixed)?;
        let mut txn = keys.txn();
        txn.preconditions.extend(root_txn.preconditions);
        txn.writes.extend(root_txn.writes);
        put_ca(ctx, ca, None, &mut txn)?;
        Registry::new(FIRST_NODE_ID).put(ctx, &mut txn)?;

        // Only a new cluster begins with a trash: the users of an upgraded one rely on deletion being final.
        let mut mounts = MountTable::load(ctx.view, ctx.barrier)?;
        mounts.trash_retention_s = trash::RETENTION_DEFAULT_S;
        mounts.account_check = Some(AccountCheck { at_ms: ctx.now_ms, revoked_tokens: 0 });
        mounts.defaults = node.config.mount_defaults;
        txn.append(mounts.into_txn(ctx)?);

        txn.append(RecordedJump::txn(None));
        txn.append(extra(ctx, &root_token)?);
        Ok((root_token, txn))
    };
    cluster.view_now(|view, now_ms| cluster.plan_on(view, now_ms, &barrier, plan))
}

fn answer(
    keys: &Initialized,
    root_token: &Secret<String>,
    recipients: &Recipients,
    is_automatic: bool,
) -> Result<InitResult, Failure> {
    let Handout { hex, base64 } = Handout::new(&keys.shares, &recipients.of_shares, &mut rand::rng())?;
    let root_token = match &recipients.of_root_token {
        Some(recipient) => {
            BASE64.encode(recipient.encrypt(root_token.expose().as_bytes(), &mut rand::rng())?)
        }
        None => root_token.expose().clone(),
    };
    Ok(if is_automatic {
        InitResult {
            recovery_keys: Some(hex),
            recovery_keys_base64: Some(base64),
            root_token,
            ..InitResult::default()
        }
    } else {
        InitResult { keys: hex, keys_base64: base64, root_token, ..InitResult::default() }
    })
}
