//! The decisions of one run of a sync. The server makes the calls between them:
//!
//! ```text
//! begin -> list -> plan_claim -> changes, each after may_go_on -> list -> plan_outcome -> deploy -> plan_start
//! ```
//!
//! The claim marks the keys that are about to change as uncertain. So if the leader dies at any point, the next one
//! knows that these keys are the sync's, and writes them again.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::backend::read_rights::TargetRead;
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::hold::{self, Hold, Scope};
use conclave_kernel::outbound::Outbound;
use conclave_kernel::platform::{
    Deployments, Destination, Evidence, KeyChange, Listing, PlatformError, Target,
};
use conclave_kernel::restore::listed;
use conclave_kernel::{Context, Error};
use conclave_proto::backoff::doubled_ms;
use conclave_proto::log::Txn;

use super::comparison::Inputs;
use super::source::{self, Source};
use crate::project::sync_ledger::Entry;
use crate::project::sync_record::{Failure, LiveSync, Progress, Rollout};

/// How often a platform is listed although nothing has changed. No pause is longer.
const PERIOD_MS: u64 = 3_600_000;
/// The first and the longest pause after a failure.
const RETRY_MS: u64 = 2_000;
const RETRY_MS_MAX: u64 = 900_000;
/// The first pause between two looks at a deployment that is not live yet.
const LOOK_MS: u64 = 5_000;
/// The most posts that may start a deployment for one change.
const POSTS_MAX: u32 = 3;
/// Maximum size of a stored failure, which may name many keys.
const REASON_BYTES_MAX: usize = 32 * 1024;

/// What to do next for a sync.
pub enum Step {
    /// Nothing, until the sync, its project or the cluster's hold changes.
    Rest,
    /// Ask again after this many milliseconds.
    Wait(u64),
    Run(Box<Run>),
}

pub struct Run {
    id: String,
    sync: LiveSync,
    source: Result<Source, String>,
    fingerprint: String,
    pub outbound: Outbound,
    /// The revisions that the run was begun on.
    basis: Txn,
    progress: Progress,
    /// The entries of the keys that are changed: before the claim, and after a successful change.
    claimed: BTreeMap<String, (Option<Entry>, Option<Entry>)>,
}

/// What the calls of a run have shown.
#[derive(Default)]
pub struct Report {
    /// The keys whose changes the platform has accepted.
    pub changed: BTreeSet<String>,
    /// The keys whose changes have an unknown outcome.
    pub uncertain: BTreeSet<String>,
    /// The platform's list after the changes.
    pub listing: Option<Listing>,
    pub deployments: Option<Deployments>,
    pub error: Option<PlatformError>,
}

/// Decides whether the sync `id` must run.
pub fn begin(ctx: &mut Context<'_>, id: &str) -> Result<Step, Error> {
    let mut basis = Txn::default();
    let Some(sync) = LiveSync::require(ctx, &mut basis, id)? else { return Ok(Step::Rest) };
    let hold = Hold::load(ctx.view, ctx.barrier)?;
    basis.require(plain_key(Kind::Hold), hold.as_ref().map_or(0, |hold| hold.revision));
    if hold.is_some_and(|hold| hold.scope == Scope::Cluster) {
        return Ok(Step::Rest);
    }

    let progress = Progress::require(ctx, &mut basis, id)?;
    let source = Source::read(ctx, &sync)?;
    let fingerprint = source::fingerprint(ctx, &source);
    let must_wait = progress.is_rate_limited() || !progress.is_outdated(&sync, &fingerprint);
    if must_wait && ctx.now_ms < progress.next_ms {
        return Ok(Step::Wait((progress.next_ms - ctx.now_ms).min(PERIOD_MS)));
    }

    let outbound = Outbound::require(ctx, &mut basis)?;
    let id = new_uuid(ctx);
    Ok(Step::Run(Box::new(Run {
        id,
        sync,
        source,
        fingerprint,
        outbound,
        basis,
        progress,
        claimed: BTreeMap::new(),
    })))
}

impl Progress {
    /// Whether a run is under way or was cut off, or the last one has worked on other settings or values.
    pub(super) fn is_outdated(&self, sync: &LiveSync, fingerprint: &str) -> bool {
        !self.run.is_empty()
            || self.tried_order != sync.settings.order.id
            || self.tried_fingerprint != fingerprint
    }

    pub(super) fn is_rate_limited(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.is_rate_limit)
    }

    fn fail(&mut self, now_ms: u64, error: &PlatformError) {
        let (since_ms, count) = self.failure.as_ref().map_or((now_ms, 0), |last| (last.since_ms, last.count));
        let pause_ms = match error.retry_after {
            Some(asked) => u64::try_from(asked.as_millis()).unwrap_or(PERIOD_MS).clamp(1_000, PERIOD_MS),
            None => doubled_ms(RETRY_MS, count, RETRY_MS_MAX),
        };
        self.next_ms = now_ms + pause_ms;
        self.failure = Some(Failure {
            reason: error.reason[..error.reason.floor_char_boundary(REASON_BYTES_MAX)].to_owned(),
            since_ms,
            count: count.saturating_add(1),
            is_rate_limit: error.retry_after.is_some(),
        });
    }
}

impl Run {
    pub fn destination(&self) -> &Destination {
        &self.sync.settings.destination
    }

    /// Returns the sync's API path.
    pub fn path(&self) -> String {
        format!("{}/syncs/{}/{}", self.sync.project.path(), self.sync.environment.name, self.sync.name)
    }

    /// Returns the secrets that the values come from, or why the environment cannot be read.
    pub fn reads(&self) -> Result<&[TargetRead], PlatformError> {
        Ok(&self.source()?.reads)
    }

    fn source(&self) -> Result<&Source, PlatformError> {
        self.source.as_ref().map_err(|reason| reason.clone().into())
    }

    /// Returns a text that changes with the values, and with each run that a person asks for.
    fn task(&self) -> String {
        format!("{} {}", self.sync.settings.order.id, self.fingerprint)
    }

    /// Whether the platform's deployments must be listed after the changes.
    pub fn awaits_deployment(&self) -> bool {
        self.progress.rollout.is_some()
    }

    /// Returns the changes to make, and the transaction that must be committed before the first of them.
    pub fn plan_claim(
        &mut self,
        ctx: &mut Context<'_>,
        listing: &Listing,
    ) -> Result<Result<(Txn, Vec<KeyChange>), PlatformError>, Error> {
        let sync = &self.sync;
        let source = match self.source() {
            Ok(source) => source,
            Err(error) => return Ok(Err(error)),
        };
        let ledger = sync.ledger(ctx)?;
        let order = Some(&sync.settings.order).filter(|order| order.id != self.progress.completed_order);
        let inputs = Inputs { sync, source, ledger: &ledger, listing, order };
        let mut comparison = match inputs.compare(ctx)? {
            Ok(comparison) => comparison,
            Err(problems) => return Ok(Err(problems.into())),
        };

        if !comparison.changes.is_empty() && self.progress.released_task == self.task() {
            let reason = format!(
                "Heroku has accepted the change, but does not show it. If its release has failed, remove the cause: {}",
                sync.run_command()
            );
            return Ok(Err(reason.into()));
        }

        let mut txn = self.basis.clone();
        for KeyChange { name, .. } in &comparison.changes {
            let before = ledger.own.get(name).cloned();
            let after = comparison.entries.remove(name).flatten();
            let uncertain = after.clone().or(before.clone());
            let uncertain =
                uncertain.map(|entry| Entry { hash: None, stamp: None, is_drifted: false, ..entry });
            ledger.set(ctx, &mut txn, name, uncertain.as_ref())?;
            self.claimed.insert(name.clone(), (before, after));
        }
        for (name, entry) in &comparison.entries {
            ledger.set(ctx, &mut txn, name, entry.as_ref())?;
        }

        let destination = &sync.settings.destination;
        let needs_deployment = destination.deploy.is_some() || destination.target.has_live_deployment();
        if !needs_deployment {
            self.progress.rollout = None;
        } else if !comparison.changes.is_empty() {
            self.progress.rollout = Some(Rollout { since_ms: ctx.now_ms, ..Rollout::default() });
        } else if let Some(rollout) = &mut self.progress.rollout
            && self.progress.tried_order != sync.settings.order.id
        {
            // A person who asks for a run gets another deployment if the last one has failed.
            *rollout = Rollout { posts: 0, is_started: false, looks: 0, ..*rollout };
        }
        self.progress.run.clone_from(&self.id);
        self.progress.put(ctx, &mut txn, &sync.id())?;
        Ok(Ok((txn, comparison.changes)))
    }

    /// Whether the run may still change the platform: the sync exists, no later run has begun, and nothing is held.
    pub fn may_go_on(&self, ctx: &Context<'_>) -> Result<bool, Error> {
        let id = self.sync.id();
        Ok(Progress::require(ctx, &mut Txn::default(), &id)?.run == self.id
            && LiveSync::require(ctx, &mut Txn::default(), &id)?.is_some()
            && !hold::is_cluster_held(ctx.view, ctx.barrier)?)
    }

    /// Records the outcome, unless the run has been replaced. Also returns whether a deployment must be started once
    /// that is committed. The run then goes on until [`Run::plan_start`].
    pub fn plan_outcome(&self, ctx: &mut Context<'_>, report: &Report) -> Result<Option<(Txn, bool)>, Error> {
        let id = self.sync.id();
        let has_claimed = self.progress.run == self.id;
        let mut txn = if has_claimed { Txn::default() } else { self.basis.clone() };
        let mut progress = Progress::require(ctx, &mut txn, &id)?;
        if has_claimed && progress.run != self.id {
            return Ok(None);
        }

        let unconfirmed = self.record_changes(ctx, &mut txn, report)?;
        progress.run.clear();
        progress.tried_order.clone_from(&self.sync.settings.order.id);
        progress.tried_fingerprint.clone_from(&self.fingerprint);
        if !report.changed.is_empty() && matches!(self.destination().target, Target::Heroku { .. }) {
            progress.released_task = self.task();
        }

        let mut must_start = false;
        if let Some(error) = &report.error {
            progress.fail(ctx.now_ms, error);
        } else if !unconfirmed.is_empty() {
            let platform = self.destination().target.platform_name();
            let reason = format!(
                "{platform} has accepted the change of {}, but does not show it",
                listed(unconfirmed)
            );
            progress.fail(ctx.now_ms, &reason.into());
        } else {
            progress.completed_order.clone_from(&self.sync.settings.order.id);
            progress.released_task.clear();
            progress.success_ms = Some(ctx.now_ms);
            progress.next_ms = ctx.now_ms + PERIOD_MS;
            must_start = self.advance_rollout(ctx.now_ms, &mut progress, report.deployments);
        }

        if must_start {
            progress.run.clone_from(&self.id);
        }
        progress.put(ctx, &mut txn, &id)?;
        Ok(Some((txn, must_start)))
    }

    /// Updates the entries of the claimed keys. Returns the keys whose accepted changes the platform does not show.
    fn record_changes(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        report: &Report,
    ) -> Result<Vec<String>, Error> {
        let ledger = self.sync.ledger(ctx)?;
        let mut unconfirmed = Vec::new();
        for (name, (before, after)) in
            self.claimed.iter().filter(|(name, _)| !report.uncertain.contains(*name))
        {
            // A name that was never written must not stay claimed, because somebody else may use it meanwhile.
            if !report.changed.contains(name) {
                ledger.set(ctx, txn, name, before.as_ref())?;
                continue;
            }

            let mut entry = after.clone();
            let is_confirmed = match (report.listing.as_ref().map(|listing| listing.get(name)), &mut entry) {
                (None, _) | (Some(None), None) => true,
                (Some(None), Some(_)) | (Some(Some(_)), None) => false,
                (Some(Some(remote)), Some(entry)) => match &remote.evidence {
                    Evidence::Nothing => true,
                    Evidence::Stamp(stamp) => {
                        entry.stamp = Some(stamp.clone());
                        true
                    }
                    Evidence::Value(value) => entry.hash == Some(ledger.hash(ctx, name, value)),
                },
            };
            if is_confirmed {
                ledger.set(ctx, txn, name, entry.as_ref())?;
            } else {
                unconfirmed.push(name.clone());
            }
        }
        Ok(unconfirmed)
    }

    /// Goes on with the wait for a deployment, after all keys were written. Returns whether to start one, and counts that
    /// post. `deployments` is `None` if the platform does not tell which deployment is live.
    fn advance_rollout(
        &self,
        now_ms: u64,
        progress: &mut Progress,
        deployments: Option<Deployments>,
    ) -> bool {
        let Some(mut rollout) = progress.rollout.take() else {
            progress.failure = None;
            return false;
        };
        let seen = deployments.unwrap_or_default();
        let baseline_ms = *rollout.baseline_ms.get_or_insert(seen.newest_ms);
        let has_begun = rollout.is_started || seen.newest_ms > baseline_ms;
        let must_start = self.destination().deploy.is_some() && !has_begun;
        let is_done = match deployments {
            Some(seen) => {
                seen.live_ms > baseline_ms || (seen.is_empty && self.destination().deploy.is_none())
            }
            None => rollout.is_started,
        };
        if is_done {
            progress.failure = None;
            return false;
        }

        progress.next_ms = now_ms + doubled_ms(LOOK_MS, rollout.looks, PERIOD_MS);
        rollout.looks = rollout.looks.saturating_add(1);
        let may_start = must_start && rollout.posts < POSTS_MAX;
        if may_start {
            rollout.posts += 1;
        } else if must_start {
            let reason =
                format!("{POSTS_MAX} posts may have started a deployment, so no further one is sent");
            progress.fail(now_ms, &reason.into());
        } else {
            progress.failure = None;
        }
        progress.rollout = Some(rollout);
        may_start
    }

    /// Records what became of the post that starts a deployment.
    pub fn plan_start(
        &self,
        ctx: &mut Context<'_>,
        error: Option<&PlatformError>,
    ) -> Result<Option<Txn>, Error> {
        let id = self.sync.id();
        let mut txn = Txn::default();
        let mut progress = Progress::require(ctx, &mut txn, &id)?;
        let is_current = progress.run == self.id;
        let Some(rollout) = progress.rollout.as_mut().filter(|_| is_current) else { return Ok(None) };

        if let Some(error) = error {
            if !error.is_uncertain {
                rollout.posts = rollout.posts.saturating_sub(1);
            }
            progress.fail(ctx.now_ms, error);
        } else {
            rollout.is_started = true;
            progress.failure = None;
        }
        progress.run.clear();
        progress.put(ctx, &mut txn, &id)?;
        Ok(Some(txn))
    }
}
