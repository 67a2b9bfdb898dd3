//! Runs the examinations of `doctor` for the receivers of findings, so that a team without Prometheus is warned too.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_access::policy::Acl;
use conclave_kernel::{Context, Error, MountTable};
use conclave_proto::log::Txn;
use conclave_runtime::blocking::run_blocking;
use conclave_system::alert::Settings;
use conclave_system::alert::outbox::Topic;
use conclave_system::alert::outbox::findings::{self, Scope, identity};
use conclave_system::doctor::{examine_work, failing_rotations};
use tokio::time::Instant;

use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::doctor::{health, routes};
use crate::node::Node;
use crate::pipeline::Service;
use crate::registry::ENGINES;
use crate::task::activity::refresh;
use crate::task::background_job::commit;
use crate::task::leadership::unsealed_leader;
use crate::task::outbox::send_unqueued;
use crate::telemetry::jobs::Job;

const PERIOD: Duration = Duration::from_secs(4);
const INTERVAL: Duration = Duration::from_secs(30);
/// The pause after a scan is this many times as long as the scan, but between `INTERVAL` and
/// `SCAN_PAUSE_MAX`.
const SCAN_PAUSE_FACTOR: u32 = 1_000;
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(6 * 60 * 60);

/// When the stored contents are scanned next. `R` identifies a receiver of findings.
struct ScanSchedule<R> {
    due_at: Instant,
    receivers: Vec<R>,
}

impl<R: PartialEq> ScanSchedule<R> {
    /// Makes the scan due if a receiver is new or has changed, because only a scan tells it of existing findings.
    fn set_receivers(&mut self, receivers: Vec<R>) {
        if receivers.iter().any(|receiver| !self.receivers.contains(receiver)) {
            self.due_at = Instant::now();
        }
        self.receivers = receivers;
    }

    fn is_due(&self) -> bool {
        self.due_at <= Instant::now()
    }
}

pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    let scan_job = job.sibling("scanning for findings");
    let survey_job = job.sibling("announcing failing jobs");
    let mut settings = Settings::default();
    let mut seen = BTreeSet::new();
    let mut health_at = Instant::now();
    let mut scan = ScanSchedule { due_at: Instant::now(), receivers: Vec::new() };
    // When to try next to announce an outage. `None` once the current outage has been announced.
    let mut outage_at = Some(Instant::now() + INTERVAL);
    loop {
        tick(&cluster, PERIOD).await;
        if let Some(unsealed) = cluster.seal.unsealed() {
            refresh(&cluster, &unsealed, &mut settings);
        }
        scan.set_receivers(
            settings
                .receivers_of(Topic::Findings)
                .map(|(name, receiver)| (name.to_owned(), receiver))
                .collect(),
        );
        let is_wanted = !scan.receivers.is_empty();

        if !is_wanted || !health::lacks_majority(&cluster) {
            outage_at = Some(Instant::now() + INTERVAL);
        } else if outage_at.is_some_and(|at| at <= Instant::now()) {
            let is_announced = announce_outage(service.node(), &cluster, &settings).await;
            outage_at = if is_announced { None } else { Some(Instant::now() + INTERVAL) };
        }

        if !is_wanted {
            job.succeed();
            scan_job.succeed();
            survey_job.succeed();
        }
        if !is_wanted || unsealed_leader(&cluster).is_none() {
            seen.clear();
            continue;
        }
        if health_at <= Instant::now() {
            seen = examine_health(&job, &service, &cluster, &seen).await;
            examine_jobs(&survey_job, &service, &cluster).await;
            health_at = Instant::now() + INTERVAL;
        }
        if scan.is_due() {
            scan.due_at =
                Instant::now() + examine_contents(&scan_job, &cluster).await.clamp(INTERVAL, SCAN_PAUSE_MAX);
        }
    }
}

/// Examines the cluster's health, and returns the identities of the findings. Only findings that were also
/// `seen` the last time are announced, so that a mere restart causes no message.
async fn examine_health(
    job: &Job,
    service: &Arc<Service>,
    cluster: &Cluster,
    seen: &BTreeSet<String>,
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut all = match routes::check_nodes(service, cluster).await {
        Ok(findings) => findings,
        Err(failure) => {
            job.fail(failure);
            return found;
        }
    };

    let plan = |ctx: &mut Context<'_>| {
        let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
        all.extend(examine_work(ctx, &mounts, cluster.backup.as_ref())?);
        all.extend(failing_rotations(ctx, ENGINES, &mounts)?);
        all.extend(conclave_teams::activity::hooks::findings(ctx, &Acl::root())?);
        all.extend(conclave_teams::sync::status::findings(ctx, &Acl::root())?);
        found.extend(all.iter().map(identity));
        findings::plan(ctx, Scope::Health, &all, |finding| seen.contains(&identity(finding)))
    };
    announce(job, cluster, plan).await;
    found
}

/// Announces the jobs that have begun to fail, and those that work again.
async fn examine_jobs(job: &Job, service: &Arc<Service>, cluster: &Cluster) {
    let survey = routes::JobSurvey::take(service, cluster).await;
    announce(job, cluster, |ctx| findings::plan_jobs(ctx, &survey.failing, |label| survey.works(label)))
        .await;
}

/// Scans the stored contents and announces the findings. Returns the pause until the next scan.
async fn examine_contents(job: &Job, cluster: &Cluster) -> Duration {
    let mut took = Duration::ZERO;
    let plan = |ctx: &mut Context<'_>| {
        let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
        let began = Instant::now();
        let found = routes::check_contents(ctx, &Acl::root(), &Acl::root().into(), &mounts);
        took = began.elapsed();
        findings::plan(ctx, Scope::Contents, &found?, |_| true)
    };
    announce(job, cluster, plan).await;
    took * SCAN_PAUSE_FACTOR
}

/// Commits the messages that `plan` queues, unless a restore is under way.
async fn announce(
    job: &Job,
    cluster: &Cluster,
    plan: impl FnOnce(&mut Context<'_>) -> Result<Option<Txn>, Error>,
) {
    let Some(unsealed) = unsealed_leader(cluster) else { return };
    let plan = |ctx: &mut Context<'_>| {
        if RestoreMarker::load(ctx.view)?.is_whole() { plan(ctx) } else { Ok(None) }
    };
    let _repeated_in_the_next_round =
        commit(cluster, run_blocking(|| cluster.plan(&unsealed, plan)), job).await;
}

/// Sends the finding of a lost majority directly, and returns whether a receiver accepted it. Without a
/// majority there is no leader and no queue, so each remaining node must do this itself.
async fn announce_outage(node: &Node, cluster: &Cluster, settings: &Settings) -> bool {
    let finding = routes::check_majority(node, cluster, &cluster.members()).await;
    let Some((finding, unsealed)) = finding.zip(cluster.seal.unsealed()) else { return false };
    let message = cluster.plan(&unsealed, |ctx| findings::message(ctx, &finding.code, &[&finding]));
    let sending = send_unqueued(cluster, &unsealed, settings, Topic::Findings, &message);
    drop(unsealed);
    sending.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_receiver_brings_the_scan_forward() {
        let mut scan =
            ScanSchedule { due_at: Instant::now() + SCAN_PAUSE_MAX, receivers: vec!["chat", "pager"] };
        scan.set_receivers(vec!["chat", "pager"]);
        scan.set_receivers(vec!["chat"]);
        assert!(!scan.is_due());

        scan.set_receivers(vec!["chat", "pager"]);
        assert!(scan.is_due());
    }
}
