//! The state of syncs, for their maintainers, for `doctor`, and for the deploy hooks that wait for them.

use conclave_access::policy::{Acl, Right};
use conclave_api::teams::{SyncList, SyncState, SyncStatus};
use conclave_kernel::finding::{Finding, shown};
use conclave_kernel::restore::listed;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Operation, Reply, hold};
use conclave_proto::log::Txn;

use super::settings::platform_of;
use super::source::{self, Source};
use crate::project::Project;
use crate::project::sync_record::{LiveSync, Progress};

/// How long a rate limit, or a deployment that a sync has started, may take before it is a finding.
const PATIENCE_MS: u64 = 3_600_000;

pub fn list(ctx: &Context<'_>, project: &str) -> Result<Reply<SyncList>, Error> {
    let project = Project::require(ctx, &mut Txn::default(), project)?;
    let mut syncs = Vec::new();
    LiveSync::each(ctx, Some(project.fixed_name()), |sync| {
        syncs.push(status(ctx, &sync)?);
        Ok(())
    })?;
    syncs.sort_by(|one, other| (&one.environment, &one.name).cmp(&(&other.environment, &other.name)));
    Ok(Reply::of(&SyncList { syncs }))
}

fn status(ctx: &Context<'_>, sync: &LiveSync) -> Result<SyncStatus, Error> {
    let progress = Progress::require(ctx, &mut Txn::default(), &sync.id())?;
    let source = Source::read(ctx, sync)?;
    let ledger = sync.ledger(ctx)?;
    let drifted = ledger.drifted();
    // The loss of a role begins no run, so the progress may not have it yet.
    let barred = sync.check_chooser(ctx)?;

    let state = if hold::is_cluster_held(ctx.view, ctx.barrier)? {
        SyncState::Held
    } else if barred.is_some() {
        SyncState::Failing
    } else if progress.is_rate_limited() || progress.is_outdated(sync, &source::fingerprint(ctx, &source)) {
        SyncState::Pending
    } else if progress.failure.is_some() {
        SyncState::Failing
    } else if !drifted.is_empty() {
        SyncState::Drifted
    } else if progress.rollout.is_some() {
        SyncState::Undeployed
    } else {
        SyncState::Synced
    };

    let destination = &sync.settings.destination;
    Ok(SyncStatus {
        environment: sync.environment.name.clone(),
        former_names: sync.environment.aliases.former_names.clone(),
        name: sync.name.clone(),
        platform: platform_of(&destination.target).into(),
        target: destination.target.to_string(),
        destination: destination.shown(),
        api_url: destination.api_url.clone(),
        state: state.into(),
        next_attempt_time: progress.failure.as_ref().map(|_| time_text(progress.next_ms)),
        failure: barred.or(progress.failure.map(|failure| failure.reason)),
        last_success_time: progress.success_ms.map(time_text),
        key_count: ledger.own.len(),
        drifted,
        guarded: source.map(|source| source.guarded).unwrap_or_default(),
        skipped: sync.settings.skipped.iter().cloned().collect(),
        starts_deployments: destination.deploy.is_some(),
        created_by: sync.settings.created_by.clone(),
    })
}

/// Whether a sync of an environment, or with `None` of any, is about to write new values. A sync that fails does not count, so that it holds
/// nothing up. The project and the environment have their fixed names.
pub(crate) fn is_about_to_write(
    ctx: &Context<'_>,
    project: &str,
    environment: Option<&str>,
) -> Result<bool, Error> {
    let mut is_found = false;
    LiveSync::each(ctx, Some(project), |sync| {
        if !is_found && environment.is_none_or(|name| name == sync.environment.fixed_name()) {
            let status = status(ctx, &sync)?;
            is_found = status.state == SyncState::Pending && status.failure.is_none();
        }
        Ok(())
    })?;
    Ok(is_found)
}

/// Returns the findings about the syncs of the projects that the caller may read.
pub fn findings(ctx: &Context<'_>, acl: &Acl) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    LiveSync::each(ctx, None, |sync| {
        if !acl.could(&Right::new(Operation::Read, format!("{}/syncs", sync.project.path()))) {
            return Ok(());
        }
        let mut add = |problem: String, remedy: &str| {
            findings.push(Finding::new("sync", problem, remedy).with_command(sync.run_command()));
        };
        let title = sync.title();
        let progress = Progress::require(ctx, &mut Txn::default(), &sync.id())?;
        let is_overdue = |since_ms: u64| ctx.now_ms > since_ms + PATIENCE_MS;

        if let Some(failure) = &progress.failure {
            if !failure.is_rate_limit || is_overdue(failure.since_ms) {
                let since = shown(failure.since_ms);
                let problem =
                    format!("Since {since}, {title} fails, so old values may be in use: {}", failure.reason);
                add(problem, "Remove the cause, and run the sync. For a new token, add the sync again");
            }
        } else if let Some(rollout) = &progress.rollout
            && rollout.is_started
            && is_overdue(rollout.since_ms)
        {
            let problem =
                format!("No deployment is live with what {title} wrote at {}", shown(rollout.since_ms));
            add(problem, "Look for a failed deployment at the platform. A run starts another one");
        }

        let drifted = sync.ledger(ctx)?.drifted();
        if !drifted.is_empty() {
            let problem =
                format!("Somebody has changed keys of {title} at the platform: {}", listed(drifted));
            add(
                problem,
                "If the platform's values are right, set them in the environment. A run overwrites them",
            );
        }
        Ok(())
    })?;
    Ok(findings)
}
