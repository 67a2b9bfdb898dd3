//! Raft's state machine on RocksDB.
//!
//! Entries are applied in chunks, each in one write batch without a sync: after a power loss the state is
//! older, and Raft applies the log again from there. That works because the log is purged only up to a
//! snapshot that is on disk.
//!
//! The state gets ahead of this node's synced log only while the disk is slow, and then records that in
//! `Progress::unsynced_from`. No caller gets a response before the batch is in the database. After an error
//! nothing is applied any more (I12).

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use conclave_proto::txn::Outcome;
use futures::stream::Peekable;
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::OptionalSend;
use openraft::storage::{ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine};

use crate::chunk::{Chunk, ExpiryFloor};
use crate::disk_latency::DiskLatency;
use crate::error::StorageError;
use crate::install::StateFolder;
use crate::pending_proposals::{OwnTxns, TxnId};
use crate::recent_outcomes::{AppliedTxn, RecentOutcomes};
use crate::snapshot::{Draft, Snapshot, SnapshotData, SnapshotStore};
use crate::state::{Progress, SharedState, StateDb};
use crate::synced::SyncWaiter;
use crate::types::{
    Entry, EntryPayload, LeaderId, LogId, Response, SnapshotMeta, StoredMembership, TypeConfig,
};

/// How often the node checks whether the checkpoint for another node is still needed.
const UNUSED_CHECKED_EVERY: Duration = Duration::from_secs(60);
/// The pause before a snapshot is tried again, while no files can be created.
const NEW_FILES_PAUSE: Duration = Duration::from_secs(1);

/// A running Raft node on this crate's storage.
pub type Raft = openraft::Raft<TypeConfig, StateMachine>;

pub struct StateMachine {
    shared: Arc<SharedState>,
    folder: StateFolder,
    snapshots: Arc<SnapshotStore>,
    progress: Progress,
    floor: ExpiryFloor,
    sync_waiter: SyncWaiter,
    /// The error after which nothing may be applied any more.
    failure: Option<String>,
}

/// What the pending proposals must learn of an applied entry.
struct EntryReport {
    leader: LeaderId,
    own: OwnTxns,
    outcomes: Vec<Outcome>,
}

impl StateMachine {
    pub(crate) fn new(
        shared: Arc<SharedState>,
        folder: StateFolder,
        snapshots: Arc<SnapshotStore>,
        progress: Progress,
        sync_waiter: SyncWaiter,
    ) -> Self {
        Self {
            shared,
            folder,
            snapshots,
            progress,
            floor: ExpiryFloor::default(),
            sync_waiter,
            failure: None,
        }
    }

    /// Applies `first`, and the following entries that are ready and have an index below `end`, until one
    /// chunk is full. Then reports the results to the proposers.
    fn apply_ready<S>(
        &mut self,
        first: EntryResponder<TypeConfig>,
        entries: &mut Peekable<S>,
        end: u64,
        begins_stream: bool,
    ) -> Result<(), StorageError>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin,
    {
        let state = self.shared.state();
        let mut chunk = Chunk::new(&state, self.progress, self.floor, begins_stream)
            .with_change_feed(&self.shared.changes);
        let mut answers: Vec<(ApplyResponder<TypeConfig>, Response)> = Vec::new();
        let mut reports: Vec<EntryReport> = Vec::new();
        let mut txns = Vec::new();

        // Apply the entries in memory. Their results are held back until the chunk is written.
        let mut next = Some(first);
        while let Some((entry, responder)) = next.take() {
            let own = self.shared.pending_proposals.own_txns(&entry);
            let leader = *entry.log_id.committed_leader_id();
            let index = entry.log_id.index();
            let ids = txn_ids(&entry);

            let mut response = chunk.apply(entry)?;
            debug_assert_eq!(ids.len(), response.outcomes.len(), "each transaction has one outcome");
            let outcomes = ids.into_iter().zip(response.outcomes.iter().cloned());
            txns.extend(outcomes.map(|(id, outcome)| AppliedTxn { index, id, outcome }));
            if planted::is(Bug::ConflictToldAsDone) {
                response.outcomes.fill(Outcome::Applied { revision: response.revision });
            }

            // The first entry of a new leader also resolves proposals: those for earlier leaders are lost.
            let previous_leader = reports.last().map_or(self.progress.leader(), |last| Some(last.leader));
            if !own.is_empty() || previous_leader != Some(leader) {
                reports.push(EntryReport { leader, own, outcomes: response.outcomes.clone() });
            }
            if let Some(responder) = responder {
                answers.push((responder, response));
            }

            // Go on only if the next entry is ready now. Waiting for it would delay the entries that are
            // applied already.
            if chunk.is_full() {
                break;
            }
            let is_next = |entry: &io::Result<EntryResponder<TypeConfig>>| {
                entry.as_ref().is_ok_and(|(entry, _)| entry.log_id.index() < end)
            };
            let ready = Pin::new(&mut *entries).next_if(is_next).now_or_never().flatten();
            next = ready.transpose().map_err(log_unreadable)?;
        }

        // Write the chunk. Views can include it as soon as it is written, so its last index is announced first.
        self.shared.announce(chunk.last_index());
        if planted::is(Bug::AppliedToldEarly) {
            self.shared.publish_applied(chunk.progress());
        }
        let changes = chunk.take_changes();
        let applied = self.shared.disk_latency.time_apply(|| chunk.commit())?;
        self.progress = applied.progress;
        self.floor = applied.floor;

        // Publish the new state to readers.
        if let Some(membership) = applied.membership {
            self.shared.publish_membership(membership);
        }
        if let Some(changes) = changes {
            // The changes are published before the writers are answered, so that a client finds its own
            // change in the feed.
            changes.publish(self.progress.index());
        }
        self.shared.publish_applied(&self.progress);
        hit(Point::ChunkPublished);

        // Report the outcomes, now that readers can see their effects.
        let term = self.progress.leader().map_or(0, |leader| leader.term);
        self.shared.recent_outcomes.lock().add(txns, term);
        for EntryReport { leader, own, outcomes } in reports {
            self.shared.pending_proposals.report_applied(leader, &own, &outcomes);
        }
        for (responder, response) in answers {
            responder.send(response);
        }
        Ok(())
    }

    /// Waits until `entry` is durable in this node's log. Returns the first index that may not be applied in
    /// the same chunk.
    ///
    /// If the disk is slow, the entry may be applied before it is synced here, because a quorum already has
    /// it and reads are waiting for it.
    async fn wait_for_disk(&mut self, entry: &Entry) -> io::Result<u64> {
        let index = entry.log_id.index();
        // A membership entry is never applied before its sync. Files outside the store are updated from the
        // applied membership, so the entry must survive a power cut.
        let must_wait =
            matches!(entry.payload, EntryPayload::Membership(_)) || planted::is(Bug::ApplyWaitsForDisk);
        let may_apply_unsynced =
            |sync_waiter: &SyncWaiter| !must_wait && sync_waiter.unsynced().contains(&index);

        // A disk that has been fast gets a short time to finish the sync.
        if may_apply_unsynced(&self.sync_waiter)
            && self.shared.disk_latency.sustained() < DiskLatency::NOTICEABLE
        {
            // The result is ignored, because the log's progress is checked again below.
            let _synced_or_late =
                tokio::time::timeout(DiskLatency::NOTICEABLE, self.sync_waiter.wait_for(index)).await;
        }

        // If the entry is still not synced, record that the state gets ahead of the log.
        if may_apply_unsynced(&self.sync_waiter) {
            self.progress.unsynced_from = Some(self.sync_waiter.unsynced().start);
            return Ok(index + 1);
        }

        self.progress.unsynced_from = None;
        self.sync_waiter.wait_for(index).await
    }

    fn check_running(&self) -> Result<(), StorageError> {
        match &self.failure {
            Some(why) => Err(StorageError::Stopped(why.clone())),
            None => Ok(()),
        }
    }

    /// Stops the state machine for good, and converts the error for Raft.
    fn fail(&mut self, error: StorageError) -> io::Error {
        let why = error.to_string();
        tracing::error!(error = %why, "the state cannot be written; this node stops");
        self.failure = Some(why);
        error.into()
    }
}

fn txn_ids(entry: &Entry) -> Vec<TxnId> {
    let EntryPayload::Normal(batch) = &entry.payload else { return Vec::new() };
    batch.txns().iter().map(TxnId::from).collect()
}

fn log_unreadable(source: io::Error) -> StorageError {
    StorageError::Io { what: "read the log to apply it".to_owned(), source }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        Ok((self.progress.last_applied, (*self.shared.membership()).clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        self.check_running()?;

        let mut entries = entries.peekable();
        let mut begins_stream = true;
        while let Some(first) = entries.next().await {
            let first = first.map_err(log_unreadable).map_err(|error| self.fail(error))?;
            if begins_stream && self.shared.pending_proposals.own_txns(&first.0).is_empty() {
                // This node has proposed nothing in the entry, so its clients wait at other nodes. Let the
                // tasks that tell those nodes of the commit run first.
                tokio::task::yield_now().await;
            }

            let end = self.wait_for_disk(&first.0).await?;
            let done = self.apply_ready(first, &mut entries, end, begins_stream);
            done.map_err(|error| self.fail(error))?;
            begins_stream = false;

            // A long replay must not block the other tasks of this runtime.
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// Creates a checkpoint only if `force` is set. Otherwise Raft only wants to purge its log, and gets a
    /// snapshot without files, or none while the current snapshot is held. A checkpoint would go unused then,
    /// and all writes would wait while it is made.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        if force {
            return Some(self.get_snapshot_builder().await);
        }
        if self.snapshots.is_held() {
            return None;
        }

        let draft = self.snapshots.without_files(self.shared.state());
        Some(SnapshotBuilder { snapshots: self.snapshots.clone(), draft: Some(draft), may_wait: true })
    }

    /// Creates the checkpoint in this call, while nothing is applied, so that it matches Raft's
    /// last applied entry.
    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let snapshots = self.snapshots.clone();
        let state = self.shared.state();
        let draft = run_disk_work(move || snapshots.checkpoint(state)).await;
        SnapshotBuilder { snapshots: self.snapshots.clone(), draft: Some(draft), may_wait: false }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        self.check_running()?;

        let folder = self.folder.clone();
        let snapshots = self.snapshots.clone();
        let meta = meta.clone();
        let install = move || {
            let state: Arc<StateDb> = folder.install(&snapshots, &meta, &snapshot)?;
            let progress = state.progress()?;
            let membership = state.membership()?;
            Ok((state, progress, membership))
        };
        let before = self.progress.summary;
        let (state, progress, membership) = run_disk_work(install).await.map_err(|error| self.fail(error))?;
        hit(Point::InstallDone);

        // Continue from the installed state.
        self.progress = progress;
        if planted::is(Bug::InstallKeepsSummary) {
            self.progress.summary = before;
        }
        self.floor = ExpiryFloor::default();
        self.shared.announce(self.progress.index());
        if !planted::is(Bug::InstallKeepsState) {
            self.shared.replace(state);
        }
        self.shared.publish_membership(membership);

        // This node never applies the entries that the snapshot covers, so their changes and outcomes are
        // unknown here.
        self.shared.changes.skip_to(self.progress.index());
        *self.shared.recent_outcomes.lock() = RecentOutcomes::new(self.progress.index());
        self.shared.publish_applied(&self.progress);
        self.shared.pending_proposals.report_skipped(self.progress.leader());
        Ok(())
    }

    /// Returns the current snapshot, or creates one. Raft calls this when another node needs a snapshot, and at
    /// its start, to learn the last entry whose effects are on disk. While a member that needs a snapshot is
    /// unreachable, Raft calls this every second.
    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        if let Some(kept) = self.snapshots.current() {
            return Ok(Some(kept.into_snapshot()));
        }
        if self.progress.last_applied.is_none() {
            return Ok(None);
        }

        let snapshots = self.snapshots.clone();
        let state = self.shared.state();
        let made = match run_disk_work(move || snapshots.finish(snapshots.checkpoint(state)?)).await {
            Err(error @ StorageError::NoNewFiles { .. }) => {
                tracing::warn!(%error, "a snapshot is postponed");
                return Ok(Some(self.snapshots.placeholder().into_snapshot()));
            }
            outcome => outcome?,
        };

        self.snapshots.make_current(&made);
        tokio::spawn(forget_unused(Arc::downgrade(&self.snapshots)));
        Ok(Some(made.into_snapshot()))
    }
}

/// Releases the checkpoint for another node when it has not been used for a while, because it keeps
/// files on disk that the state has already compacted.
async fn forget_unused(snapshots: Weak<SnapshotStore>) {
    loop {
        tokio::time::sleep(UNUSED_CHECKED_EVERY).await;
        let Some(snapshots) = snapshots.upgrade() else { return };
        if !matches!(crate::blocking(move || snapshots.forget_unused()).await, Ok(true)) {
            return;
        }
    }
}

/// Turns a draft into a complete snapshot, while the state machine keeps applying entries.
pub struct SnapshotBuilder {
    snapshots: Arc<SnapshotStore>,
    draft: Option<Result<Draft, StorageError>>,
    /// Whether to wait and try again while no files can be created, instead of failing. This is set if waiting
    /// delays only the purge of the log.
    may_wait: bool,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let draft =
            self.draft.take().ok_or_else(|| io::Error::other("a snapshot builder builds only once"))??;
        loop {
            let snapshots = self.snapshots.clone();
            let draft = draft.clone();
            match run_disk_work(move || snapshots.finish(draft)).await {
                Err(StorageError::NoNewFiles { .. }) if self.may_wait => {
                    tokio::time::sleep(NEW_FILES_PAUSE).await;
                }
                outcome => return Ok(outcome?.into_snapshot()),
            }
        }
    }
}

/// Runs disk work off the runtime's worker threads.
async fn run_disk_work<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, StorageError> {
    crate::blocking(work)
        .await
        .map_err(|error| StorageError::Stopped(format!("the storage task did not finish: {error}")))?
}
