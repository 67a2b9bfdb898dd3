//! The leader's work for a cluster that has founded itself: the requests of its `initialize` blocks, and its mark.
//!
//! Each request goes through the pipeline like a client's, so it is audited. It has an idempotency key, and
//! is recorded as done afterwards, so it takes effect once even if the leader changes. In the end the root
//! token is revoked.
//!
//! The encrypted record of the progress has the root token and the names of the requests that are done. A
//! request with an unknown field is refused instead of getting a warning, because its correction would be
//! taken for a repeat.
//!
//! The requests' IDs begin with `initialize-`, and their warnings go to the leader's log. `auth/token/create` is
//! refused without `no_parent`, unless a later request uses its response. A cluster that was founded by `operator init`
//! never runs the blocks.

use std::sync::Arc;
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_kernel::stored::Stored;
use conclave_kernel::{Operation, Query, fields};
use conclave_proto::error_code::ErrorCode;
use conclave_proto::secret::Secret;
use conclave_proto::wire::REFUSE_UNKNOWN_FIELDS;
use conclave_runtime::blocking::run_blocking;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::config::Step;
use crate::membership::config::initialize::Evaluated;
use crate::membership::mark::Mark;
use crate::membership::progress::{Progress, REQUEST_ID_PREFIX};
use crate::membership::proof::random_text;
use crate::node::Node;
use crate::pipeline::{Call, Service};
use crate::telemetry::jobs::{Job, JobError};

/// Pause between looks at the record.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause after a failure.
const RETRY: Duration = Duration::from_secs(2);
/// How often the mark is compared with the cluster.
const MARK_PERIOD: Duration = Duration::from_secs(60);

/// Why a request has not succeeded.
struct Trouble {
    /// A summary that anybody may read. It omits the server's message, which may quote what the request sent.
    summary: String,
    message: String,
}

impl From<Failure> for Trouble {
    fn from(failure: Failure) -> Self {
        Self { summary: String::new(), message: failure.messages().concat() }
    }
}

pub async fn run(service: Arc<Service>, cluster: Arc<Cluster>) {
    let mut last_logged = String::new();
    loop {
        // A cluster that needs this work has the record of its progress from its first transaction on. So if
        // an unsealed and current node finds no record, nothing is left to do.
        let has_keys = cluster.is_initialized() && !cluster.seal.is_sealed();
        let outcome = match Progress::load(&cluster) {
            Ok(None) if has_keys && cluster.read_index.age().is_some() && !cluster.seal.is_sealed() => return,
            Ok(Some(_)) if cluster.leader() == Some(cluster.node_id) => advance(&service, &cluster).await,
            Ok(_) => {
                sleep(PAUSE).await;
                continue;
            }
            Err(error) => Err(Failure::from(error).into()),
        };

        if let Err(Trouble { summary, message }) = outcome {
            let reason = if summary.is_empty() { message } else { format!("{summary}: {message}") };
            if reason != last_logged {
                tracing::error!(reason, "the cluster is not initialized yet: this is tried again");
                last_logged = reason;
            }
            sleep(RETRY).await;
        }
    }
}

/// Makes the next request, or finishes.
async fn advance(service: &Arc<Service>, cluster: &Cluster) -> Result<(), Trouble> {
    let config = &service.node().config;
    let waited = config.request_wait;
    cluster.read_index.catch_up(Instant::now() + waited).await.map_err(|_| Failure::NoLeader { waited })?;
    let Some(Stored { value: mut progress, revision, .. }) =
        Progress::load(cluster).map_err(Failure::from)?
    else {
        return Ok(());
    };

    let steps = &config.formation.steps;
    let outcome = match steps.iter().find(|step| !progress.done.contains_key(&step.name)) {
        Some(step) => perform(service, step, &progress).await.map(|kept| {
            hit(Point::InitializeAnswered);
            progress.done.insert(step.name.clone(), if step.is_referred_to { kept } else { Value::Null });
        }),
        None if steps.is_empty() && progress.has_steps => Err(Trouble {
            summary: format!("the leader, {}, has no initialize blocks", config.node_name),
            message: "give all nodes the same configuration".to_owned(),
        }),
        None => return finish(service, cluster, &progress, revision).await,
    };

    let trouble = outcome.as_ref().err().map(|trouble| trouble.summary.clone());
    if outcome.is_ok() || trouble != progress.trouble {
        progress.trouble = trouble;
        let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
        let txn = cluster.plan(&unsealed, |ctx| progress.txn(ctx, revision)).map_err(Failure::from)?;
        // After a conflict, the next round continues from what another leader has recorded.
        cluster.propose_with_retries(txn).await?;
    }
    outcome
}

/// Makes the request of one step. Returns what later requests can refer to.
async fn perform(service: &Arc<Service>, step: &Step, progress: &Progress) -> Result<Value, Trouble> {
    let name = step.name.as_str();
    let node = service.node_name();
    let cannot_make = |message| Trouble {
        summary: format!("the request {name} cannot be made (see the log of {node})"),
        message,
    };
    let Some(request) = run_blocking(|| step.evaluate(&progress.done)).map_err(cannot_make)? else {
        return Ok(Value::Null);
    };
    if creates_child_of_root(&request) && !step.is_referred_to {
        let message = "its token would be revoked with the root token: use auth/token/create-orphan";
        return Err(cannot_make(message.to_owned()));
    }

    let mut call =
        build_call(&request, progress).map_err(|failure| cannot_make(failure.messages().concat()))?;
    call.headers.idempotency_key = call.changes().then(|| format!("initialize-{:016x}", name_hash(name)));
    // Refuse unknown fields, because a request that has taken effect is never repeated, even after a typo is
    // corrected.
    call.headers.refuse = (!request.allows_failure).then_some(REFUSE_UNKNOWN_FIELDS);
    call.headers.all_warnings = true;
    let (status, code, response) = send(service, call).await;

    for warning in response["warnings"].as_array().into_iter().flatten().filter_map(Value::as_str) {
        tracing::warn!(name, warning, "a request of an initialize block has a warning");
    }

    let errors = response["errors"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let message = errors.collect::<Vec<_>>().join("; ");
    let is_absent = status == 404 && message.is_empty();
    // An earlier leader has already made the request: either with other files or variables, or at the one
    // route that supports no idempotency key.
    let was_made = code == Some(ErrorCode::IdempotencyKeyReused)
        || (request.path.starts_with("sys/audit/") && code == Some(ErrorCode::InUse));

    if status < 300 || is_absent {
        tracing::info!(name, "made a request of an initialize block");
        return Ok(json!({ "request": request.kept, "response": response }));
    }
    // A failure of the cluster itself says nothing about the request, so `allow_failure` does not cover it.
    let is_allowed_failure = request.allows_failure && (status < 500 || status == 502);
    if was_made || is_allowed_failure {
        tracing::warn!(name, status, error = message, "a request of an initialize block is skipped");
        return Ok(json!({ "request": request.kept }));
    }
    Err(Trouble {
        summary: format!("the request {name} fails with status {status} (see the log of {node})"),
        message,
    })
}

/// Whether the request creates a child of the root token, which is revoked with it. If that were the only
/// login, nobody could ever use the cluster.
fn creates_child_of_root(request: &Evaluated) -> bool {
    let is_orphan = fields::boolean_of(&request.data["no_parent"]) == Some(true);
    request.path == "auth/token/create" && request.token.is_none() && !is_orphan
}

/// Hashes a step's name, which may be longer than an idempotency key.
fn name_hash(name: &str) -> u64 {
    use sha2::Digest as _;
    sha2::Sha256::digest(name).iter().take(8).fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

fn build_call(request: &Evaluated, progress: &Progress) -> Result<Call, Failure> {
    let sends_body = matches!(request.operation, Operation::Write | Operation::Patch);
    let parameter = |(name, value): (&String, &Value)| {
        (name.clone(), value.as_str().map_or_else(|| value.to_string(), str::to_owned))
    };
    let fields = request.data.as_object().into_iter().flatten();
    let query = if sends_body { Query::default() } else { Query(fields.map(parameter).collect()) };

    let mut call = Call::new(request.operation, request.path.clone(), query, request_id())?;
    let token = request.token.clone().unwrap_or_else(|| Secret::new(progress.root_token.clone()));
    call.headers.token = Some(token).filter(|token| !token.expose().is_empty());
    call.headers.merge_patch = request.operation == Operation::Patch;
    if sends_body {
        call.body = request.data.to_string().into();
    }
    Ok(call)
}

fn request_id() -> String {
    format!("{REQUEST_ID_PREFIX}{}", random_text())
}

async fn send(service: &Arc<Service>, mut call: Call) -> (u16, Option<ErrorCode>, Value) {
    let answer = service.answer(&mut call).await;
    (
        answer.status,
        answer.error_code,
        serde_json::from_slice(&answer.body.into_vault_bytes(&call.request_id)).unwrap_or_default(),
    )
}

/// Revokes the root token, and deletes the record of the progress.
async fn finish(
    service: &Arc<Service>,
    cluster: &Cluster,
    progress: &Progress,
    revision: u64,
) -> Result<(), Trouble> {
    hit(Point::InitializeFinish);
    let with_root_token = async |operation, path: &str| {
        let mut call = Call::new(operation, path.to_owned(), Query::default(), request_id())?;
        call.headers.token = Some(Secret::new(progress.root_token.clone()));
        Ok::<_, Failure>(send(service, call).await.0)
    };
    let revoked = with_root_token(Operation::Write, "auth/token/revoke-self").await?;
    // A 403 means that an earlier leader has already revoked the token.
    if !matches!(revoked, 200..300 | 403) {
        return Err(Failure::Internal(format!("revoking the root token fails with status {revoked}")).into());
    }

    cluster.propose_with_retries(Progress::finish(revision)).await?;
    tracing::info!("initialized the cluster, and revoked the root token");
    Ok(())
}

/// Keeps the cluster's CA certificate in the mark, and recreates the mark if it is deleted.
pub async fn keep_mark(job: Job, node: Arc<Node>, cluster: Arc<Cluster>) {
    let Some(name) = &node.config.formation.config_map else { return };
    loop {
        if cluster.leader() != Some(cluster.node_id) || cluster.is_cut_off() || !cluster.is_initialized() {
            sleep(PAUSE).await;
            continue;
        }

        let published = async {
            let mark = Mark::new(name, &node.config.service_account_dir)?;
            mark.publish(cluster.cluster_id, node.tls.identity().ca_pem()).await
        };
        let is_published = job.note(published.await.map_err(JobError::Lasting)).is_some();
        sleep(if is_published { MARK_PERIOD } else { RETRY }).await;
    }
}
