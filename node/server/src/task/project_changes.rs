//! The leader queues messages about the changes of projects, for chats and deploy hooks, and wakes their syncs.
//!
//! The keys of changed records only say which environments to compare, and when. Each comparison tells which keys
//! its result depends on, so the work for a change does not grow with the cluster. What a receiver has been told is
//! in the replicated state, so a new leader begins by comparing all projects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::crypto::{Kind, parent_key, plain_key};
use conclave_kernel::scan::any_below;
use conclave_kernel::{Context, Error, MountTable};
use conclave_runtime::blocking::run_blocking;
use conclave_storage::ChangedKeys;
use conclave_system::alert::Settings;
use conclave_system::alert::outbox::{Receiver, Topic};
use conclave_teams::activity::comparison::{self, Comparison};
use tokio::time::Instant;

use super::activity::refresh;
use super::background_job::try_commit;
use super::deliveries::{Deliveries, Delivery};
use super::leadership::unsealed_leader;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::pipeline::Service;
use crate::registry::RECORD_TYPES;
use crate::seal::Unsealed;
use crate::telemetry::jobs::{Job, JobError};

const PAUSE: Duration = Duration::from_millis(500);
const IDLE_PERIOD: Duration = Duration::from_secs(4);
/// A project is compared once it has not changed for `QUIET`, but at the latest `DELAY_MAX` after its first
/// change. So changes in quick succession become one message.
const QUIET: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(10);
/// How often all projects are compared, because a version that expires changes values without a write.
const SWEEP_PERIOD: Duration = Duration::from_secs(3_600);

/// The kinds of records that values and events come from.
const INPUTS: [Kind; 5] = [Kind::KvMeta, Kind::KvV1, Kind::Group, Kind::Leaver, Kind::Mounts];
/// The kinds of records after whose change a whole project is compared.
const OF_PROJECTS: [Kind; 3] = [Kind::Project, Kind::ProjectHook, Kind::ProjectSync];
/// The kinds whose record without a path makes all projects be compared.
const OF_CLUSTER: [Kind; 2] = [Kind::Hold, Kind::RestoreMarker];

/// Runs the task. `console` is this node's address, if it serves the console.
pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>, console: Option<String>) {
    let mut settings = Settings::default();
    let mut watch = None;
    let mut deliveries = Deliveries::new(job.clone(), service, Arc::clone(&cluster), console);
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        deliveries.serve();
        let Some(unsealed) = unsealed_leader(&cluster) else {
            watch = None;
            continue;
        };

        // Without a receiver or a sync, no keys are collected, so writes cost nothing more.
        refresh(&cluster, &unsealed, &mut settings);
        let receivers =
            settings.receivers_of(Topic::Changes).map(|(name, receiver)| (name.to_owned(), receiver));
        let receivers = Vec::from_iter(receivers);
        let has_any = |kind| cluster.view(|view| any_below(view, &plain_key(kind))) != Ok(false);
        if receivers.is_empty() && !has_any(Kind::ProjectHook) && !has_any(Kind::ProjectSync) {
            watch = None;
            job.succeed();
            continue;
        }

        let active = watch.get_or_insert_with(|| Watch::new(&cluster));
        if let Err(error) = active.note_changes(&cluster, &unsealed, receivers) {
            job.fail(error);
            watch = None;
            continue;
        }
        active.announce_due(&job, &cluster, &unsealed, &mut deliveries).await;
        if !active.pending.is_empty() || deliveries.has_work_within(2 * IDLE_PERIOD) {
            pace.stay_active();
        }
    }
}

/// What references depend on in the mount table: each KV mount's path, ID, version and renamed folders.
type Layout = Vec<(String, String, bool, BTreeMap<String, String>)>;

struct Watch {
    changed: Arc<ChangedKeys>,
    /// The administrators' receivers of changes, and the mounts, when all projects were last scheduled.
    receivers: Vec<(String, Receiver)>,
    layout: Layout,
    next_sweep: Instant,
    inputs: Inputs,
    /// The projects that wait for a comparison, by their fixed names.
    pending: BTreeMap<String, Pending>,
}

struct Pending {
    due: Instant,
    /// Further changes postpone the comparison up to this time.
    latest: Instant,
    /// The fixed names of the environments to compare, or `None` for all.
    environments: Option<BTreeSet<String>>,
}

/// The fixed names of a project and of one of its environments, or with `None`, the project itself.
type Part = (String, Option<String>);

/// The keys that the last comparisons have depended on.
#[derive(Default)]
struct Inputs {
    by_key: BTreeMap<Vec<u8>, BTreeSet<Part>>,
    by_project: BTreeMap<String, BTreeMap<Option<String>, Vec<Vec<u8>>>>,
}

impl Inputs {
    /// Returns the parts that depend on a key, or on a folder above it.
    fn dependents<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Part> {
        let prefixes = std::iter::successors(Some(key), |key| parent_key(key));
        prefixes.filter_map(|prefix| self.by_key.get(prefix)).flatten()
    }

    /// Replaces the keys of the parts in `new`. If `is_whole`, the project's other parts are forgotten.
    fn replace(&mut self, project: &str, new: BTreeMap<Option<String>, Vec<Vec<u8>>>, is_whole: bool) {
        let mut parts = self.by_project.remove(project).unwrap_or_default();
        for (environment, keys) in
            parts.extract_if(.., |environment, _| is_whole || new.contains_key(environment))
        {
            let part = (project.to_owned(), environment);
            for key in keys {
                if let Some(dependents) = self.by_key.get_mut(&key)
                    && dependents.remove(&part)
                    && dependents.is_empty()
                {
                    self.by_key.remove(&key);
                }
            }
        }

        for (environment, keys) in new {
            for key in &keys {
                self.by_key.entry(key.clone()).or_default().insert((project.to_owned(), environment.clone()));
            }
            parts.insert(environment, keys);
        }
        if !parts.is_empty() {
            self.by_project.insert(project.to_owned(), parts);
        }
    }
}

fn has_kind(key: &[u8], kinds: &[Kind]) -> bool {
    kinds.iter().any(|kind| kind.matches(key))
}

fn concerns_all(key: &[u8]) -> bool {
    key.len() == 1 && has_kind(key, &OF_CLUSTER)
}

fn layout(ctx: &Context<'_>) -> Result<Layout, Error> {
    let mut layout = Layout::new();
    for mount in MountTable::load_shared(ctx.view, ctx.barrier)?.iter().filter(|mount| mount.is_kv()) {
        let moved = mount.record.moved_folders.clone();
        layout.push((mount.path().to_owned(), mount.uuid().to_owned(), mount.is_versioned(), moved));
    }
    Ok(layout)
}

impl Watch {
    fn new(cluster: &Cluster) -> Self {
        let is_wanted =
            |key: &[u8]| has_kind(key, &INPUTS) || has_kind(key, &OF_PROJECTS) || concerns_all(key);
        Self {
            changed: cluster.reader.changes().collect_keys(is_wanted),
            receivers: Vec::new(),
            layout: Layout::new(),
            next_sweep: Instant::now(),
            inputs: Inputs::default(),
            pending: BTreeMap::new(),
        }
    }

    /// Schedules a comparison of whatever depends on the records that have changed since the last round.
    fn note_changes(
        &mut self,
        cluster: &Cluster,
        unsealed: &Unsealed,
        receivers: Vec<(String, Receiver)>,
    ) -> Result<(), Error> {
        let keys = self.changed.take();
        let needs_all = keys.as_ref().is_none_or(|keys| keys.iter().any(|key| concerns_all(key)))
            || receivers != self.receivers
            || Instant::now() >= self.next_sweep;
        self.receivers = receivers;

        let keys = keys.unwrap_or_default();
        if keys.is_empty() && !needs_all {
            return Ok(());
        }
        run_blocking(|| cluster.plan(unsealed, |ctx| self.schedule_dependents(ctx, &keys, needs_all)))
    }

    fn schedule_dependents(
        &mut self,
        ctx: &Context<'_>,
        stored_keys: &BTreeSet<Vec<u8>>,
        mut needs_all: bool,
    ) -> Result<(), Error> {
        // The end of a restore changes the marker, after which all projects are compared.
        let marker = RestoreMarker::load(ctx.view)?;
        if !marker.is_whole() {
            return Ok(());
        }

        let mut projects = BTreeSet::new();
        let mut parts = BTreeSet::new();
        let mut may_have_new_layout = needs_all;
        for key in stored_keys.iter().filter_map(|key| marker.slot.key_at(key)) {
            if has_kind(&key, &OF_PROJECTS) {
                projects.extend(comparison::project_of_record(ctx, &key)?);
                projects.extend(self.inputs.dependents(&key).map(|(project, _)| project.clone()));
            } else {
                parts.extend(self.inputs.dependents(&key).cloned());
                may_have_new_layout |= Kind::Mounts.matches(&key);
            }
        }

        if may_have_new_layout {
            let layout = layout(ctx)?;
            needs_all |= layout != self.layout;
            self.layout = layout;
        }
        if needs_all {
            projects.extend(comparison::watched_projects(ctx)?);
            projects.extend(self.inputs.by_project.keys().cloned());
            self.next_sweep = Instant::now() + SWEEP_PERIOD;
        }

        for project in projects {
            self.schedule(project).environments = None;
        }
        for (project, environment) in parts {
            if let Some(environments) = &mut self.schedule(project).environments {
                environments.extend(environment);
            }
        }
        Ok(())
    }

    /// Schedules the comparison of a project, or postpones it.
    fn schedule(&mut self, project: String) -> &mut Pending {
        let now = Instant::now();
        let first = Pending { due: now, latest: now + DELAY_MAX, environments: Some(BTreeSet::new()) };
        let pending = self.pending.entry(project).or_insert(first);
        pending.due = pending.latest.min(now + QUIET);
        pending
    }

    /// Compares the projects that are due, and queues their messages. A project that fails is tried again.
    async fn announce_due(
        &mut self,
        job: &Job,
        cluster: &Cluster,
        unsealed: &Unsealed,
        deliveries: &mut Deliveries,
    ) {
        let now = Instant::now();
        let due = Vec::from_iter(self.pending.extract_if(.., |_, pending| pending.due <= now));
        for (project, Pending { environments, .. }) in due {
            let outcome = self.announce(cluster, unsealed, &project, environments.as_ref(), deliveries).await;
            let pause = if matches!(outcome, Err(JobError::Conflict)) { PAUSE } else { DELAY_MAX };
            if job.note(outcome).is_none() {
                let retry = Instant::now() + pause;
                self.pending.insert(project, Pending { due: retry, latest: retry, environments });
            }
            deliveries.serve();
        }
    }

    async fn announce(
        &mut self,
        cluster: &Cluster,
        unsealed: &Unsealed,
        project: &str,
        environments: Option<&BTreeSet<String>>,
        deliveries: &mut Deliveries,
    ) -> Result<(), JobError> {
        let compare = |ctx: &mut Context<'_>| {
            let marker = RestoreMarker::load(ctx.view)?;
            if !marker.is_whole() {
                return Ok(Comparison::default());
            }

            let mut comparison = comparison::compare(ctx, RECORD_TYPES, project, environments)?;
            for txn in comparison.plans.iter_mut().flatten() {
                txn.require(plain_key(Kind::RestoreMarker), marker.revision);
            }
            Ok::<_, Error>(comparison)
        };
        let comparison = run_blocking(|| cluster.plan(unsealed, compare))?;
        self.inputs.replace(project, comparison.inputs, environments.is_none());

        // One receiver's failure holds up no other.
        let commits = comparison.plans.into_iter().map(|plan| try_commit(cluster, plan.map(Some)));
        let outcomes = futures::future::join_all(commits).await;
        for name in comparison.hooks {
            deliveries.wake(Delivery::Hook(name));
        }
        for id in comparison.syncs {
            deliveries.wake(Delivery::Sync(id));
        }
        outcomes.into_iter().try_for_each(|outcome| outcome.map(drop))
    }
}
