//! Processes due work at the leader: above all, expired leases of secrets, which are revoked in their
//! external systems.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_drivers::external_client::ExternalClient;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::due::{ANSWER_MS_MAX, Entry, Item, Step};
use conclave_kernel::effect::{Effect, EffectResult, EffectResults};
use conclave_kernel::external_change::CHANGE_MS_MAX;
use conclave_kernel::{Context, Error};
use conclave_kv::written::{self, WrittenVersion};
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::bulk_revocation::{BulkRevocation, Revoked};
use super::due_queue::DueQueue;
use super::leadership;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::failure::Failure;
use crate::fair::Caller;
use crate::pipeline::Service;
use crate::pipeline::effects::EffectRunner;
use crate::registry::ENGINES;
use crate::telemetry::jobs::{Job, JobError};

/// Pause between looks at the index.
const PAUSE: Duration = Duration::from_millis(200);
const IDLE_PERIOD: Duration = Duration::from_secs(2);
/// The pause before an item that could not be planned is tried again.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// The most items that are processed at once, not counting those that wait for a slow system.
const AT_ONCE_MAX: usize = 64;
/// The most items that wait for one system. Further items stay due and are picked up again later.
const WAITING_MAX: usize = 1_024;
/// A system that takes longer than this for a change counts as slow.
const SLOW_AFTER: Duration = Duration::from_secs(1);

pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    let executor = Arc::clone(&service.node().executor);
    let mut working = JoinSet::new();
    // Requests have their own tasks and their own client, so that a server that hangs delays no lease and no
    // login.
    let mut requests = JoinSet::new();
    let effects = Arc::new(EffectRunner::new(ExternalClient::default(), Arc::clone(&executor)));
    let mut items = BTreeSet::new();
    let mut bulk = BulkRevocation::default();
    let mut queue = DueQueue::default();
    let mut has_led = false;
    let slots = Arc::new(Semaphore::new(AT_ONCE_MAX));
    let shares = Arc::new(Shares::default());
    let slot_freed = Arc::new(Notify::new());
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);

    loop {
        tokio::select! {
            Some(done) = working.join_next() => {
                if let Ok((work, request)) = done {
                    let mut work: DueWork = work;
                    work.slot = None;
                    work.turn = None;
                    items.remove(&work.entry.item);
                    if let Some(request) = request {
                        requests.spawn(work.follow_requests(request));
                    }
                }
                // Refill in batches, instead of reading the index after each item.
                if slots.available_permits() < AT_ONCE_MAX / 2 {
                    continue;
                }
            }
            () = slot_freed.notified() => {}
            Some(_) = requests.join_next() => {}
            () = pace.wait() => {}
        }

        let leads = cluster.leader() == Some(cluster.node_id) && !cluster.fence.is_fenced();
        if !leads {
            if has_led {
                // Close the connections. The next leader needs them, and a server allows only so many.
                executor.release(true);
                bulk.forget();
            }
            has_led = false;
            continue;
        }
        if !cluster.cold_start.is_examined() {
            pace.stay_active();
            continue;
        }
        has_led = true;
        executor.release(false);

        let horizon_ms = pace.horizon_ms();
        let is_work_near = || cluster.view(|view| conclave_kernel::due::late_ms(view, horizon_ms)) != Ok(0);
        if !working.is_empty() || is_work_near() {
            pace.stay_active();
        }

        match next_entries(&cluster, &mut queue, &items, slots.available_permits()) {
            Ok(entries) if entries.is_empty() && working.is_empty() => bulk.forget(),
            Ok(entries) => {
                bulk.run_before(&entries, &cluster, &executor).await;
                for entry in entries {
                    items.insert(entry.item.clone());
                    let work = DueWork {
                        job: job.clone(),
                        service: Arc::clone(&service),
                        cluster: Arc::clone(&cluster),
                        effects: Arc::clone(&effects),
                        entry,
                        revoked: bulk.revoked(),
                        shares: Arc::clone(&shares),
                        slot: Arc::clone(&slots).try_acquire_owned().ok(),
                        slot_freed: Arc::clone(&slot_freed),
                        turn: None,
                    };
                    working.spawn(work.process());
                }
            }
            Err(error) => job.fail(error),
        }
        job.succeed_if_quiet();
    }
}

/// Returns up to `count` due entries, except those of the `items` that are being processed.
fn next_entries(
    cluster: &Cluster,
    queue: &mut DueQueue,
    items: &BTreeSet<Item>,
    count: usize,
) -> Result<Vec<Entry>, Error> {
    // A rotation must not store its new secret under a key that was replaced.
    cluster.refresh_keys()?;
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(Vec::new()) };
    cluster.plan(&unsealed, |ctx| {
        if !RestoreMarker::load(ctx.view)?.is_whole() || !cluster.is_settled(ctx.view)? {
            return Ok(Vec::new());
        }
        queue.next(ctx, items, count)
    })
}

/// One entry that is being processed.
struct DueWork {
    /// Records the failures to decide or commit. Failures in other systems are reported by the finding
    /// `failing` instead.
    job: Job,
    service: Arc<Service>,
    cluster: Arc<Cluster>,
    effects: Arc<EffectRunner>,
    entry: Entry,
    revoked: Revoked,
    shares: Arc<Shares>,
    /// The entry's place among the `AT_ONCE_MAX` items. It is given up if the entry's system turns out to be
    /// slow.
    slot: Option<OwnedSemaphorePermit>,
    slot_freed: Arc<Notify>,
    /// The entry's place in its system's share.
    turn: Option<OwnedSemaphorePermit>,
}

impl DueWork {
    /// Decides and runs effects until the item is settled or fails. A failed item is still due, and is picked
    /// up again. A request to another server is returned instead of run, because the item is not due while
    /// that is under way.
    async fn process(mut self) -> (Self, Option<Effect>) {
        // A rotation may need a new RSA key, and an owner has many leases: that takes a while.
        let is_long = !matches!(self.entry.item, Item::Lease(_) | Item::Token(_));

        let mut results = EffectResults::default();
        loop {
            let effect = match self.settle(&results, is_long).await {
                next @ (None | Some(Effect::Request(_))) => return (self, next),
                Some(effect) => effect,
            };
            let Ok(result) = self.run_effect(&effect).await else { return (self, None) };
            results = result.into();
        }
    }

    /// Runs an effect. If it changes a system that turns out to be slow, the entry gives up its slot.
    async fn run_effect(&mut self, effect: &Effect) -> Result<EffectResult, Failure> {
        let deadline = Instant::now() + Duration::from_millis(CHANGE_MS_MAX);
        let mut running = Box::pin(self.effects.run(effect, deadline, &self.cluster.queues, Caller::node));
        if self.turn.is_some() {
            match tokio::time::timeout(SLOW_AFTER, &mut running).await {
                Ok(result) => return result,
                Err(_) => self.slot = None,
            }
        }
        running.await
    }

    /// Takes a place in the share of the effect's system, before any intent is committed. Returns whether it
    /// had to wait, or `None` if too many items are already waiting.
    async fn wait_for_turn(&mut self, effect: &Effect) -> Option<bool> {
        let Some(share) = self.shares.for_effect(effect) else { return Some(false) };
        if self.turn.is_some() {
            return Some(false);
        }

        self.turn = Arc::clone(&share).try_acquire_owned().ok();
        if self.turn.is_some() {
            return Some(false);
        }

        if Arc::strong_count(&share) > WAITING_MAX {
            return None;
        }
        self.slot = None;
        self.slot_freed.notify_one();
        self.turn = share.acquire_owned().await.ok();
        Some(true)
    }

    /// Sends a request and decides on its response, and repeats that for each follow-up request. If the item
    /// asks for another kind of effect, it is due again, and will ask for that once more.
    async fn follow_requests(mut self, first: Effect) {
        let mut next = Some(first);
        while let Some(effect @ Effect::Request(request)) = &next {
            let deadline = Instant::now() + Duration::from_millis(ANSWER_MS_MAX);
            let result = self.effects.run(effect, deadline, &self.cluster.queues, Caller::node).await;
            let unsent = |failure: Failure| {
                EffectResult::Response(request.clone(), Arc::new(Err(failure.messages().concat().into())))
            };
            let results = result.unwrap_or_else(unsent).into();
            next = self.settle(&results, false).await;
        }
    }

    /// Decides, commits the decision, and returns the effect that it asks for.
    async fn settle(&mut self, results: &EffectResults, is_long: bool) -> Option<Effect> {
        let mut confirmed_ms = None;
        loop {
            let unsealed = self.cluster.seal.unsealed()?;
            let at_ms = confirmed_ms.take();
            let plan = || self.cluster.plan_at(at_ms, &unsealed, |ctx| self.decide(ctx, results));
            let decided = if is_long { run_blocking(plan) } else { plan() };
            drop(unsealed);

            let (step, versions) = match decided {
                Ok(decided) => decided,
                Err(error) => {
                    self.job.fail(error);
                    tokio::time::sleep(FAILURE_PAUSE).await;
                    return None;
                }
            };

            if let Step::Blocked(_, effect) = &step
                && self.wait_for_turn(effect).await?
            {
                // The decision is outdated after the wait, and another node may lead by now.
                confirmed_ms = Some(leadership::confirm(&self.cluster).await?);
                continue;
            }

            let (txn, effect) = match step {
                Step::Settled => return None,
                Step::Blocked(intent, effect) if intent.is_empty() => {
                    // Without an intent, no commit proves that this node still leads. So the effect may run
                    // only if it was decided on a confirmed state (I8).
                    if at_ms.is_some() {
                        return Some(effect);
                    }
                    confirmed_ms = Some(leadership::confirm(&self.cluster).await?);
                    continue;
                }
                Step::Blocked(intent, effect) => (intent, Some(effect)),
                Step::Commit(txn) => (txn, None),
            };

            match self.cluster.propose(txn).await {
                Ok(Outcome::Applied { .. }) => {
                    for version in &versions {
                        self.service.record_rotation(version).await;
                    }
                    return effect;
                }
                Ok(Outcome::Conflict { .. }) => self.job.fail(JobError::Conflict),
                Err(error) => {
                    self.job.fail(error);
                    tokio::time::sleep(PAUSE).await;
                    return None;
                }
            }
        }
    }

    /// Plans the entry's next step. Also returns the versions of secrets that the step writes.
    fn decide(
        &self,
        ctx: &mut Context<'_>,
        results: &EffectResults,
    ) -> Result<(Step, Vec<WrittenVersion>), Error> {
        let mut versions = Vec::new();
        let marker = RestoreMarker::load(ctx.view)?;
        let mut step = conclave_system::due::decide(ctx, ENGINES, &self.entry, results, &self.revoked)?;
        if let Step::Commit(txn) | Step::Blocked(txn, _) = &mut step
            && !txn.is_empty()
        {
            // A restore in between may bring back what this transaction would delete.
            txn.require(plain_key(Kind::RestoreMarker), marker.revision);
            versions = written::versions(ctx, txn)?;
        }
        Ok((step, versions))
    }
}

/// The most changes that are under way in one system. The system's pool bounds the connections, and joins
/// changes into transactions.
const CHANGES_MAX: usize = 64;

/// Each system has a share of the due work to itself, so that one that hangs or is slow delays no other.
#[derive(Default)]
struct Shares(Mutex<BTreeMap<String, Weak<Semaphore>>>);

impl Shares {
    /// Returns the share of the system that `effect` changes, or `None` if it changes no other system.
    fn for_effect(&self, effect: &Effect) -> Option<Arc<Semaphore>> {
        let Effect::Change(change) = effect else { return None };
        let mut shares = self.0.lock();
        if let Some(share) = shares.get(&change.system.id).and_then(Weak::upgrade) {
            return Some(share);
        }

        let share = Arc::new(Semaphore::new(CHANGES_MAX));
        shares.retain(|_, known| known.strong_count() > 0);
        shares.insert(change.system.id.clone(), Arc::downgrade(&share));
        Some(share)
    }
}
