//! The leader makes the calls of a sync's run. `sync/run.rs` of the crate `teams` decides between them.

use std::time::Duration;

use conclave_drivers::platform::Platform;
use conclave_kernel::platform::{KeyChange, Listing, PlatformError};
use conclave_kernel::{Context, Error};
use conclave_teams::sync::run::{Report, Run, Step, begin};

use super::background_job::try_commit;
use super::deliveries::{RETRY_PAUSE, record_outcome};
use super::leadership::{confirm, unsealed_leader};
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::pipeline::Service;
use crate::telemetry::jobs::JobError;
use crate::telemetry::metrics;

/// Takes one step for a sync. Returns the pause before the next step, or `None` if the sync has nothing to do.
pub(super) async fn step(
    service: &Service,
    cluster: &Cluster,
    id: &str,
) -> Result<Option<Duration>, JobError> {
    if unsealed_leader(cluster).is_none() {
        return Ok(None);
    }
    if confirm(cluster).await.is_none() {
        return Ok(Some(RETRY_PAUSE));
    }

    // A state that is only partly restored lacks keys. The end of the restore wakes all syncs.
    let begin_if_whole = |ctx: &mut Context<'_>| -> Result<Step, Error> {
        if RestoreMarker::load(ctx.view)?.is_whole() { begin(ctx, id) } else { Ok(Step::Rest) }
    };
    match cluster.plan_unsealed(begin_if_whole)? {
        Step::Rest => Ok(None),
        Step::Wait(pause_ms) => Ok(Some(Duration::from_millis(pause_ms))),
        Step::Run(mut run) => {
            Box::pin(carry_out(service, cluster, &mut run)).await?;
            Ok(Some(Duration::ZERO))
        }
    }
}

async fn carry_out(service: &Service, cluster: &Cluster, run: &mut Run) -> Result<(), JobError> {
    let destination = run.destination().clone();
    let outbound = run.outbound.clone();
    let opened = async {
        run.reads()?;
        let platform = Platform::new(&destination, &outbound).await?;
        let listing = platform.list().await?;
        Ok::<_, PlatformError>((platform, listing))
    };
    let (mut platform, listing) = match opened.await {
        Ok(opened) => opened,
        Err(error) => return fail_before_claim(cluster, run, error).await,
    };
    let (txn, changes) = match cluster.plan_unsealed(|ctx| run.plan_claim(ctx, &listing))? {
        Ok(claim) => claim,
        Err(error) => return fail_before_claim(cluster, run, error).await,
    };
    try_commit(cluster, Ok(Some(txn))).await?;

    let mut report = Report::default();
    let calls = Calls { service, cluster, run, report: &mut report };
    report.error = calls.make(&mut platform, &listing, &changes).await.err();
    log_failure(report.error.as_ref());

    let mut must_start = false;
    record_outcome(cluster, |ctx| {
        let (txn, starts) = run.plan_outcome(ctx, &report)?.unzip();
        must_start = starts == Some(true);
        Ok(txn)
    })
    .await?;

    if must_start {
        let error = async {
            check_turn(cluster, run).await?;
            platform.deploy().await
        };
        let error = error.await.err();
        log_failure(error.as_ref());
        record_outcome(cluster, |ctx| run.plan_start(ctx, error.as_ref())).await?;
    }
    Ok(())
}

/// Records the failure of a run that has changed nothing.
async fn fail_before_claim(cluster: &Cluster, run: &Run, error: PlatformError) -> Result<(), JobError> {
    log_failure(Some(&error));
    let report = Report { error: Some(error), ..Report::default() };
    let outcome = cluster.plan_unsealed(|ctx| run.plan_outcome(ctx, &report))?;
    try_commit(cluster, Ok(outcome.map(|(txn, _)| txn))).await.map(drop)
}

/// The reason is not logged, because it can name keys.
fn log_failure(error: Option<&PlatformError>) {
    if error.is_some_and(|error| error.retry_after.is_none()) {
        metrics::background_failure("syncing keys", "error");
        tracing::warn!("a sync has failed: 'conclave doctor' says why");
    }
}

/// Fails unless the run may still change the platform. A leader that was replaced would write old values over new ones.
async fn check_turn(cluster: &Cluster, run: &Run) -> Result<(), PlatformError> {
    if confirm(cluster).await.is_some()
        && cluster.plan_unsealed(|ctx| run.may_go_on(ctx)).is_ok_and(|may| may)
    {
        return Ok(());
    }
    // Nothing is wrong with the sync, so it goes on as after a short rate limit.
    let reason = "the run was interrupted, and goes on in a moment".to_owned();
    Err(PlatformError { reason, retry_after: Some(RETRY_PAUSE), ..PlatformError::default() })
}

/// The calls that follow a run's claim.
struct Calls<'a> {
    service: &'a Service,
    cluster: &'a Cluster,
    run: &'a Run,
    report: &'a mut Report,
}

impl Calls<'_> {
    /// Makes the changes, and reads them back. Stops at the first failure, so that nothing is deleted after a failed write.
    async fn make(
        self,
        platform: &mut Platform<'_>,
        listing: &Listing,
        changes: &[KeyChange],
    ) -> Result<(), PlatformError> {
        let Self { service, cluster, run, report } = self;
        if !changes.is_empty() {
            if !service.record_sync(&run.path(), run.reads()?).await {
                return Err("no audit device has accepted the record of this run".to_owned().into());
            }

            for batch in platform.batches(changes) {
                check_turn(cluster, run).await?;
                let names = batch.iter().map(|change| change.name.clone());
                if let Err(mut error) = platform.change(batch, listing).await {
                    report.changed.extend(std::mem::take(&mut error.written));
                    if error.is_uncertain {
                        report.uncertain.extend(names);
                    }
                    return Err(error);
                }
                report.changed.extend(names);
            }
            report.listing = Some(platform.list().await?);
        }

        if run.awaits_deployment() {
            report.deployments = platform.deployments().await?;
        }
        Ok(())
    }
}
