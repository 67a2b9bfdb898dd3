//! The leader calls deploy hooks. `alert/outbox/deployment.rs` of the crate `system` decides when.

use std::time::Duration;

use conclave_drivers::external_client::hook;
use conclave_runtime::blocking::run_blocking;
use conclave_system::alert::outbox::Rejection;
use conclave_system::alert::outbox::deployment::Step;
use conclave_teams::activity::hooks::plan_step;

use super::background_job::try_commit;
use super::deliveries::record_outcome;
use super::leadership::unsealed_leader;
use crate::cluster::Cluster;
use crate::telemetry::jobs::JobError;
use crate::telemetry::metrics;

/// How long a hook may take to answer. Some answer only when the deployment is done.
pub(super) const ANSWER_LIMIT: Duration = Duration::from_secs(600);

/// Takes one step for a hook. Returns the pause before the next step, or `None` if the hook has nothing to do.
pub(super) async fn step(
    cluster: &Cluster,
    name: &str,
    console: Option<&str>,
) -> Result<Option<Duration>, JobError> {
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
        record_outcome(cluster, |ctx| post.plan_outcome(ctx, name, &result)).await?;
    }
    Ok(Some(Duration::ZERO))
}
