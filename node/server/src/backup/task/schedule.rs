//! Makes backups when they are due. A node claims a backup in the replicated state, so that no other node
//! makes it. It then makes the backup on a separate thread, and records the result in the state.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::{Context, Error, hold};
use conclave_proto::log::Txn;
use conclave_proto::txn;
use conclave_system::backup_schedule::Schedule;
use conclave_system::backup_schedule::status::{self, CLAIM_MS, Candidate, Outcome, Run, Status};
use tokio::runtime::Handle;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::job::Job;
use crate::backup::store::{self, Stop, on_own_thread};
use crate::cluster::Cluster;
use crate::cluster::backups::schedules;
use crate::cluster::pace::tick;
use crate::node::Node;
use crate::raft::ProposeError;
use crate::telemetry::jobs;

/// Pause between looks at the schedules.
const PAUSE: Duration = Duration::from_secs(1);
/// The most backups that a node makes at once. Each needs disk space for a copy of the state.
const AT_ONCE_MAX: usize = 2;
const CLAIM: Duration = Duration::from_millis(CLAIM_MS);
/// How often a claim is renewed.
const RENEWAL: Duration = Duration::from_secs(15);
/// If a node cannot renew its claim, it gives up the backup this long before the claim expires.
const RESERVE: Duration = Duration::from_secs(10);
/// How long one backup may take.
const RUN_MAX: Duration = Duration::from_secs(6 * 3600);
/// How long this node may take to catch up with the cluster.
const BARRIER_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn run(starting: jobs::Job, node: Arc<Node>, cluster: Arc<Cluster>) {
    let mut running = BTreeMap::<String, AbortOnDropHandle<()>>::new();
    let mut seen = BTreeSet::new();
    loop {
        tick(&cluster, PAUSE).await;
        running.retain(|_, job| !job.is_finished());
        if cluster.fence.is_fenced() || cluster.leader().is_none() || !knows_time(&cluster).await {
            continue;
        }

        let schedules = schedules(&cluster).unwrap_or_else(|error| {
            starting.fail(error);
            Vec::new()
        });
        for (name, schedule) in schedules {
            if running.len() >= AT_ONCE_MAX || running.contains_key(&name) {
                continue;
            }
            let is_first_look = seen.insert(name.clone());
            match claim(&node, &cluster, &name, &schedule, is_first_look).await {
                Ok(Some(run)) => {
                    let job = make(Arc::clone(&node), Arc::clone(&cluster), name.clone(), schedule, run);
                    running.insert(name, AbortOnDropHandle::new(tokio::spawn(job)));
                }
                Ok(None) => {}
                Err(error) => starting.fail(error),
            }
        }
        starting.succeed_if_quiet();
    }
}

/// Whether this node has the cluster's time from a leader, or can get it now. After a start, no backup counts
/// as due before that, because this node's clock may be wrong.
async fn knows_time(cluster: &Cluster) -> bool {
    cluster.knows_time() || cluster.read_index.catch_up(Instant::now() + BARRIER_TIMEOUT).await.is_ok()
}

/// Plans a change of a backup's status and proposes it. Returns `None` if there is nothing to change or the
/// node is sealed.
async fn change_status<T>(
    cluster: &Cluster,
    plan: impl FnOnce(&mut Context<'_>) -> Result<Option<(Txn, T)>, Error>,
) -> Result<Option<(Result<txn::Outcome, ProposeError>, T)>, Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(None) };
    let Some((txn, planned)) = cluster.plan(&unsealed, plan)? else { return Ok(None) };
    Ok(Some((cluster.propose(txn).await, planned)))
}

/// Claims the next backup of a schedule, if it is due and this node should make it.
async fn claim(
    node: &Node,
    cluster: &Cluster,
    name: &str,
    schedule: &Schedule,
    is_first_look: bool,
) -> Result<Option<Run>, Error> {
    let leads = cluster.leader() == Some(cluster.node_id);
    let candidate =
        Candidate { node_id: cluster.node_id, name: &node.config.node_name, leads, starts: is_first_look };
    let series = store::series(&cluster.cluster_id, name, schedule);
    let url = |at_ms| store::url(schedule, &series.name_at(at_ms));

    let claimed = change_status(cluster, |ctx| {
        // A copy of a cluster may have its original's configuration file, and with it the same bucket.
        if !cluster.cold_start.is_examined() || hold::is_copy(ctx)? || !cluster.is_settled(ctx.view)? {
            return Ok(None);
        }
        status::plan_claim(ctx, name, schedule, candidate, url)
    });

    let claimed = claimed.await?;
    Ok(match claimed {
        Some((Ok(txn::Outcome::Applied { .. }), run)) => run,
        // The claim may have been committed. A linearizable read shows whether it was.
        Some((Err(ProposeError::Unknown), Some(run))) if is_claimed(cluster, name, run.id).await? => {
            Some(run)
        }
        _ => None,
    })
}

async fn is_claimed(cluster: &Cluster, name: &str, run_id: u64) -> Result<bool, Error> {
    if cluster.read_index.catch_up(Instant::now() + BARRIER_TIMEOUT).await.is_err() {
        return Ok(false);
    }

    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(false) };
    let (status, _) = cluster.view(|view| status::load(view, &unsealed.barrier, name))?;
    Ok(status.and_then(|status| status.run).is_some_and(|run| run.id == run_id))
}

/// Returns the status of a schedule, or `None` if it has none or it cannot be read.
pub fn status_of(cluster: &Cluster, name: &str) -> Option<Status> {
    let unsealed = cluster.seal.unsealed()?;
    cluster.view(|view| status::load(view, &unsealed.barrier, name)).ok()?.0
}

/// Makes one backup and notes the result.
async fn make(node: Arc<Node>, cluster: Arc<Cluster>, name: String, schedule: Schedule, run: Run) {
    let began = Instant::now();
    let mut held_until = began + CLAIM;
    let outcome = match cluster.read_index.catch_up(began + BARRIER_TIMEOUT).await {
        Ok(_) => supervise(&node, &cluster, &name, &schedule, &run, &mut held_until).await,
        Err(_) => Outcome::Failed("this node is behind its cluster, or cut off from it".to_owned()),
    };

    match &outcome {
        Outcome::Good { bytes, index, rotation_error, .. } => {
            let elapsed_ms = began.elapsed().as_millis() as u64;
            tracing::info!(schedule = name, bytes, index, elapsed_ms, "made a backup and verified it");
            if !rotation_error.is_empty() {
                tracing::warn!(schedule = name, error = rotation_error, "older backups were not deleted");
            }
        }
        Outcome::Failed(error) => {
            tracing::warn!(schedule = name, error, "a backup failed and will be retried")
        }
    }

    record_outcome(&cluster, &name, &schedule, &run, &outcome, held_until).await;
}

/// Runs the backup on a thread of its own, and keeps renewing this node's claim meanwhile.
async fn supervise(
    node: &Node,
    cluster: &Arc<Cluster>,
    name: &str,
    schedule: &Schedule,
    run: &Run,
    held_until: &mut Instant,
) -> Outcome {
    let Some(status) = status_of(cluster, name) else {
        return Outcome::Failed("the schedule was deleted, or this node was sealed".to_owned());
    };
    // Cancel the backup however this task ends, so that the thread does not go on alone.
    let stop = std::mem::DropGuard::new(Stop::default(), |stop| stop.set());
    let job = Job {
        cluster: Arc::clone(cluster),
        scratch: node.config.data_dir.clone(),
        schedule: schedule.clone(),
        series: store::series(&cluster.cluster_id, name, schedule),
        run: run.clone(),
        status,
        stop: stop.clone(),
        runtime: Handle::current(),
    };

    let mut done = std::pin::pin!(on_own_thread(move || job.make()));
    let began = Instant::now();
    loop {
        if let Ok(made) = tokio::time::timeout(RENEWAL, &mut done).await {
            return made.unwrap_or_else(|error| Outcome::Failed(error.to_string()));
        }

        if began.elapsed() > RUN_MAX {
            // The thread may hang on a network folder for ever. Give up, so that another node can take over.
            stop.set();
            return Outcome::Failed(format!("it did not finish within {RUN_MAX:?}"));
        }

        let renewed_at = Instant::now();
        let renewed =
            change_status(cluster, |ctx| Ok(status::plan_renewal(ctx, name, run.id)?.map(|txn| (txn, ()))))
                .await;
        match renewed {
            Ok(Some((Ok(txn::Outcome::Applied { .. }), ()))) => *held_until = renewed_at + CLAIM,
            // The schedule was changed, or another node has taken over.
            Ok(None) => stop.set(),
            Ok(Some(_)) | Err(_) => {}
        }
        if Instant::now() + RESERVE >= *held_until {
            stop.set();
        }
    }
}

/// Records the result of a backup in the replicated state, and retries for as long as this node's claim
/// lasts.
async fn record_outcome(
    cluster: &Cluster,
    name: &str,
    schedule: &Schedule,
    run: &Run,
    outcome: &Outcome,
    held_until: Instant,
) {
    while Instant::now() < held_until {
        let recorded = change_status(cluster, |ctx| {
            Ok(status::plan_end(ctx, name, schedule, run.id, outcome)?.map(|txn| (txn, ())))
        });
        match recorded.await {
            Ok(None | Some((Ok(txn::Outcome::Applied { .. }), ()))) => return,
            Ok(Some(_)) => {}
            Err(error) => tracing::error!(%error, schedule = name, "the result of a backup cannot be saved"),
        }
        tokio::time::sleep(PAUSE).await;
    }
}
