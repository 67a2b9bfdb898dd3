//! The leader calls deploy hooks: all at once, but each with one post at a time. `alert/outbox/deployment.rs` of the
//! crate `system` decides when.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_drivers::external_client::hook;
use conclave_kernel::external_call::ExternalResult;
use conclave_runtime::blocking::run_blocking;
use conclave_system::alert::outbox::Rejection;
use conclave_system::alert::outbox::deployment::{Post, Step};
use conclave_teams::activity::hooks::plan_step;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::background_job::try_commit;
use super::leadership::unsealed_leader;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::telemetry::jobs::{Job, JobError};
use crate::telemetry::metrics;

/// How long a hook may take to answer. Some answer only when the deployment is done.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(600);
/// The most hooks that are served at the same time.
const AT_ONCE_MAX: usize = 256;
/// The pause after a transaction has failed.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the leader tries to record an outcome. Without that record, the post would be repeated.
const RECORDING_ATTEMPTS: usize = 25;

/// The hooks that may have something to do, by the names of their queues.
pub(super) struct Hooks {
    job: Job,
    cluster: Arc<Cluster>,
    console: Option<String>,
    due: BTreeMap<String, Instant>,
    running: BTreeSet<String>,
    /// Each task yields its hook's name, and the pause before the next step if there may be one.
    tasks: JoinSet<(String, Option<Duration>)>,
}

impl Hooks {
    pub fn new(job: Job, cluster: Arc<Cluster>, console: Option<String>) -> Self {
        Self { job, cluster, console, due: BTreeMap::new(), running: BTreeSet::new(), tasks: JoinSet::new() }
    }

    /// Makes a hook due, because its queue or its settings may have changed.
    pub fn wake(&mut self, name: String) {
        self.due.insert(name, Instant::now());
    }

    pub fn has_work_within(&self, period: Duration) -> bool {
        let horizon = Instant::now() + period;
        !self.running.is_empty() || self.due.values().any(|due| *due < horizon)
    }

    /// Starts the next step of each hook that is due. A post that is under way goes on if this node stops leading, so
    /// that its outcome is still recorded.
    pub fn serve(&mut self) {
        let now = Instant::now();
        while let Some(joined) = self.tasks.try_join_next() {
            let (name, pause) = match joined.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(finished) => finished,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The node is stopping.
                Err(Err(_)) => return,
            };
            self.running.remove(&name);
            if let Some(pause) = pause {
                self.due.entry(name).or_insert(now + pause);
            }
        }

        // A node that has just started may be a copy, and does not know that yet.
        if !self.cluster.cold_start.is_examined() {
            return;
        }
        let room = AT_ONCE_MAX - self.running.len();
        let startable = self.due.extract_if(.., |name, due| *due <= now && !self.running.contains(name));
        for (name, _) in Vec::from_iter(startable.take(room)) {
            self.running.insert(name.clone());
            let job = self.job.clone();
            let cluster = Arc::clone(&self.cluster);
            let console = self.console.clone();
            self.tasks.spawn(async move {
                let outcome = step(&cluster, &name, console.as_deref()).await;
                (name, job.note(outcome).unwrap_or(Some(RETRY_PAUSE)))
            });
        }
    }
}

/// Takes one step for a hook. Returns the pause before the next step, or `None` if the hook has nothing to do.
async fn step(cluster: &Cluster, name: &str, console: Option<&str>) -> Result<Option<Duration>, JobError> {
    let Some(unsealed) = unsealed_leader(cluster) else { return Ok(None) };
    let (txn, post) = match run_blocking(|| cluster.plan(&unsealed, |ctx| plan_step(ctx, name, console)))? {
        Step::Rest => return Ok(None),
        Step::Wait(pause_ms) => return Ok(Some(Duration::from_millis(pause_ms))),
        Step::Commit(txn, post) => (txn, post),
    };
    // The keys must not stay in memory for as long as the post takes, in case the node is sealed meanwhile.
    drop(unsealed);
    try_commit(cluster, Ok(Some(txn))).await?;

    if let Some(post) = post {
        let result = hook::post(&post.request, post.outbound.as_ref(), ANSWER_LIMIT).await;
        if let Some(rejection) = Rejection::of(&result) {
            metrics::background_failure("calling deploy hooks", "error");
            tracing::warn!(reason = rejection.reason, "a deploy hook did not accept a message");
        }
        record(cluster, name, &post, &result).await?;
    }
    Ok(Some(Duration::ZERO))
}

async fn record(cluster: &Cluster, name: &str, post: &Post, result: &ExternalResult) -> Result<(), JobError> {
    let mut attempts = 1;
    loop {
        let plan = match cluster.seal.unsealed() {
            Some(unsealed) => cluster.plan(&unsealed, |ctx| post.plan_outcome(ctx, name, result)),
            None => return Err(Failure::Sealed.into()),
        };
        match try_commit(cluster, plan).await {
            Err(_) if attempts < RECORDING_ATTEMPTS => tokio::time::sleep(RETRY_PAUSE).await,
            outcome => return outcome.map(drop),
        }
        attempts += 1;
    }
}
