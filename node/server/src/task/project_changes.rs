//! The leader queues messages about the changes of projects, for the receivers of the topic `changes`.
//!
//! The keys of changed records only say which projects to compare, and when. What a receiver has been told is
//! in the replicated state, so a new leader begins by comparing all projects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Context, Error};
use conclave_runtime::blocking::run_blocking;
use conclave_storage::ChangedKeys;
use conclave_system::alert::Settings;
use conclave_teams::activity::notice;
use tokio::time::Instant;

use super::activity::refresh;
use super::background_job::try_commit;
use super::leadership::unsealed_leader;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::registry::RECORD_TYPES;
use crate::seal::Unsealed;
use crate::telemetry::jobs::{Job, JobError};

const PAUSE: Duration = Duration::from_millis(500);
const IDLE_PERIOD: Duration = Duration::from_secs(4);
/// A project is compared once it has not changed for `QUIET`, but at the latest `DELAY_MAX` after its first
/// change. So changes in quick succession become one message.
const QUIET: Duration = Duration::from_secs(2);
const DELAY_MAX: Duration = Duration::from_secs(10);

/// The kinds of records that belong to projects.
const OF_PROJECTS: [Kind; 4] = [Kind::KvMeta, Kind::Project, Kind::Group, Kind::Mounts];
/// The kinds of records after whose change all projects are compared.
const OF_CLUSTER: [Kind; 3] = [Kind::AlertSettings, Kind::Hold, Kind::RestoreMarker];

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    let mut settings = Settings::default();
    let mut watch = None;
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        let Some(unsealed) = unsealed_leader(&cluster) else {
            watch = None;
            continue;
        };

        // Without a subscription, no keys are collected, so writes cost nothing more.
        refresh(&cluster, &unsealed, &mut settings);
        if settings.subscriptions().next().is_none() {
            watch = None;
            job.succeed();
            continue;
        }

        let active = watch.get_or_insert_with(|| Watch::new(&cluster));
        if let Err(error) = active.note_changes(&cluster, &unsealed) {
            job.fail(error);
            watch = None;
            continue;
        }
        active.announce_due(&job, &cluster, &unsealed, &settings).await;
        if !active.pending.is_empty() {
            pace.stay_active();
        }
    }
}

struct Watch {
    changed: Arc<ChangedKeys>,
    /// The prefixes of each project's stored keys, by its fixed name. `None` until the first round.
    prefixes: Option<BTreeMap<String, Vec<Vec<u8>>>>,
    /// The projects that wait for a comparison, by their fixed names.
    pending: BTreeMap<String, Pending>,
}

struct Pending {
    due: Instant,
    /// Further changes postpone the comparison up to this time.
    latest: Instant,
}

fn has_kind(key: &[u8], kinds: &[Kind]) -> bool {
    kinds.iter().any(|kind| kind.matches(key))
}

fn has_prefix(keys: &BTreeSet<Vec<u8>>, prefix: &Vec<u8>) -> bool {
    keys.range::<Vec<u8>, _>(prefix..).next().is_some_and(|key| key.starts_with(prefix))
}

impl Watch {
    fn new(cluster: &Cluster) -> Self {
        let is_wanted = |key: &[u8]| has_kind(key, &OF_PROJECTS) || has_kind(key, &OF_CLUSTER);
        Self {
            changed: cluster.reader.changes().collect_keys(is_wanted),
            prefixes: None,
            pending: BTreeMap::new(),
        }
    }

    /// Schedules a comparison of each project whose records have changed since the last round.
    fn note_changes(&mut self, cluster: &Cluster, unsealed: &Unsealed) -> Result<(), Error> {
        let keys = self.changed.take();
        if keys.as_ref().is_none_or(|keys| keys.iter().any(|key| has_kind(key, &OF_CLUSTER))) {
            self.prefixes = None;
        }
        let keys = keys.unwrap_or_default();

        // A project whose prefixes have changed is compared too, because its changes may have been overlooked.
        let mut changed = Vec::new();
        if self.prefixes.is_none() || keys.iter().any(|key| !Kind::KvMeta.matches(key)) {
            let old = self.prefixes.take().unwrap_or_default();
            let new = run_blocking(|| cluster.plan(unsealed, stored_prefixes))?;
            changed.extend(new.keys().filter(|project| old.get(*project) != new.get(*project)).cloned());
            self.prefixes = Some(new);
        }
        for (project, prefixes) in self.prefixes.iter().flatten() {
            if prefixes.iter().any(|prefix| has_prefix(&keys, prefix)) {
                changed.push(project.clone());
            }
        }

        let now = Instant::now();
        for project in changed {
            let pending =
                self.pending.entry(project).or_insert(Pending { due: now, latest: now + DELAY_MAX });
            pending.due = pending.latest.min(now + QUIET);
        }
        Ok(())
    }

    /// Compares the projects that are due, and queues their messages. A project that fails is tried again.
    async fn announce_due(&mut self, job: &Job, cluster: &Cluster, unsealed: &Unsealed, settings: &Settings) {
        let now = Instant::now();
        let due = Vec::from_iter(self.pending.extract_if(.., |_, pending| pending.due <= now));
        for (project, _) in due {
            let receivers =
                settings.subscriptions().filter(|(_, subscription)| subscription.concerns(&project));
            for receiver in Vec::from_iter(receivers.map(|(name, _)| name)) {
                if let Err(error) = announce(cluster, unsealed, receiver, &project).await {
                    job.fail(error);
                    let retry = Instant::now() + DELAY_MAX;
                    self.pending.insert(project.clone(), Pending { due: retry, latest: retry });
                }
            }
            if !self.pending.contains_key(&project) {
                job.succeed();
            }
        }
    }
}

/// Returns the prefixes of the watched projects as storage has them: in the slot that is in use.
fn stored_prefixes(ctx: &mut Context<'_>) -> Result<BTreeMap<String, Vec<Vec<u8>>>, Error> {
    let marker = RestoreMarker::load(ctx.view)?;
    if !marker.is_whole() {
        return Ok(BTreeMap::new());
    }

    let mut projects = notice::watched_projects(ctx)?;
    for prefix in projects.values_mut().flatten() {
        *prefix = marker.slot.stored_key(prefix).into_owned();
    }
    Ok(projects)
}

async fn announce(
    cluster: &Cluster,
    unsealed: &Unsealed,
    receiver: &str,
    project: &str,
) -> Result<(), JobError> {
    let plan = |ctx: &mut Context<'_>| {
        // The end of a restore changes the marker, after which all projects are compared.
        let marker = RestoreMarker::load(ctx.view)?;
        if !marker.is_whole() {
            return Ok(None);
        }

        let mut planned = notice::plan(ctx, RECORD_TYPES, receiver, project)?;
        if let Some(txn) = &mut planned {
            txn.require(plain_key(Kind::RestoreMarker), marker.revision);
        }
        Ok(planned)
    };
    try_commit(cluster, run_blocking(|| cluster.plan(unsealed, plan))).await.map(drop)
}
