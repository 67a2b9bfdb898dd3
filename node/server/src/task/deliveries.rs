//! The leader serves the deploy hooks and the syncs of environments: all at once, but each with one step at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::background_job::try_commit;
use super::{deploy_hooks, syncs};
use crate::cluster::Cluster;
use crate::pipeline::Service;
use crate::telemetry::jobs::{Job, JobError};

/// The most deliveries that are served at the same time.
const AT_ONCE_MAX: usize = 256;
/// The pause after a transaction has failed.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How often the leader tries to record an outcome. Without that record, the calls would be repeated.
const RECORDING_ATTEMPTS: usize = 25;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Delivery {
    /// A deploy hook, by the name of its queue.
    Hook(String),
    /// A sync, by its ID.
    Sync(String),
}

/// The deliveries that may have something to do.
pub(super) struct Deliveries {
    job: Job,
    service: Arc<Service>,
    cluster: Arc<Cluster>,
    console: Option<String>,
    due: BTreeMap<Delivery, Instant>,
    running: BTreeSet<Delivery>,
    /// Each task yields its delivery, and the pause before the next step if there may be one.
    tasks: JoinSet<(Delivery, Option<Duration>)>,
}

impl Deliveries {
    pub fn new(job: Job, service: Arc<Service>, cluster: Arc<Cluster>, console: Option<String>) -> Self {
        Self {
            job,
            service,
            cluster,
            console,
            due: BTreeMap::new(),
            running: BTreeSet::new(),
            tasks: JoinSet::new(),
        }
    }

    /// Makes a delivery due, because its values or its settings may have changed.
    pub fn wake(&mut self, delivery: Delivery) {
        self.due.insert(delivery, Instant::now());
    }

    pub fn has_work_within(&self, period: Duration) -> bool {
        let horizon = Instant::now() + period;
        !self.running.is_empty() || self.due.values().any(|due| *due < horizon)
    }

    /// Starts the next step of each delivery that is due. A call that is under way goes on if this node stops leading, so
    /// that its outcome is still recorded.
    pub fn serve(&mut self) {
        let now = Instant::now();
        while let Some(joined) = self.tasks.try_join_next() {
            let (delivery, pause) = match joined.map_err(tokio::task::JoinError::try_into_panic) {
                Ok(finished) => finished,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The node is stopping.
                Err(Err(_)) => return,
            };
            self.running.remove(&delivery);
            if let Some(pause) = pause {
                self.due.entry(delivery).or_insert(now + pause);
            }
        }

        // A node that has just started may be a copy, and does not know that yet.
        if !self.cluster.cold_start.is_examined() {
            return;
        }
        let room = AT_ONCE_MAX - self.running.len();
        let startable =
            self.due.extract_if(.., |delivery, due| *due <= now && !self.running.contains(delivery));
        for (delivery, _) in Vec::from_iter(startable.take(room)) {
            self.running.insert(delivery.clone());
            let job = self.job.clone();
            let service = Arc::clone(&self.service);
            let cluster = Arc::clone(&self.cluster);
            let console = self.console.clone();
            self.tasks.spawn(async move {
                let outcome = match &delivery {
                    Delivery::Hook(queue) => deploy_hooks::step(&cluster, queue, console.as_deref()).await,
                    Delivery::Sync(id) => syncs::step(&service, &cluster, id).await,
                };
                (delivery, job.note(outcome).unwrap_or(Some(RETRY_PAUSE)))
            });
        }
    }
}

/// Commits the outcome of calls to another system, and insists on that.
pub(super) async fn record_outcome(
    cluster: &Cluster,
    mut plan: impl FnMut(&mut Context<'_>) -> Result<Option<Txn>, Error>,
) -> Result<(), JobError> {
    let mut attempts = 1;
    loop {
        let txn = cluster.plan_unsealed(&mut plan)?;
        match try_commit(cluster, Ok(txn)).await {
            Err(_) if attempts < RECORDING_ATTEMPTS => tokio::time::sleep(RETRY_PAUSE).await,
            outcome => return outcome.map(drop),
        }
        attempts += 1;
    }
}
