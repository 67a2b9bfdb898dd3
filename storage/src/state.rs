//! The state instance: records, expiry index, and how far it has been applied.
//!
//! All changes of an entry are in one write batch with the progress, so that after a crash the state never
//! holds only a part of an entry. This file reads; [`crate::chunk`] writes.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use conclave_proto::log;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::watch;

use crate::cache_budget::CacheBudget;
use crate::change_feed::ChangeFeed;
use crate::convert::{
    log_id_from_proto, log_id_to_proto, stored_membership_from_proto, stored_membership_to_proto,
};
use crate::db::{Backing, Changes, Db, DbSnapshot, Family};
use crate::disk_latency::DiskLatency;
use crate::error::StorageError;
use crate::files::{Directory, DirectoryLock};
use crate::hash::{HASH_BYTES, StateHash};
use crate::keyspace::Summary;
use crate::log_size::LogSize;
use crate::log_store::{LatestVote, LogStore};
use crate::pending_proposals::PendingProposals;
use crate::recent_outcomes::RecentOutcomes;
use crate::record::EncodedRecord;
use crate::record_cache::{RecordCache, RecordUpdate};
use crate::rocks;
use crate::synced::SyncWaiter;
use crate::types::{LeaderId, LogId, StoredMembership};
use crate::watched::PrefixWatches;

pub const PROGRESS_KEY: &[u8] = b"progress";
pub const MEMBERSHIP_KEY: &[u8] = b"membership";
/// The prefix of the keys of stored state hashes. It is followed by the log index, big-endian.
pub const HASH_KEY_PREFIX: &[u8] = b"hash/";

/// How far the state has been applied: the last applied entry, and the summary of the state after it.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub struct Progress {
    pub last_applied: Option<LogId>,
    pub summary: Summary,
    /// The entries from this index on were applied before this node had synced them, so a power cut may
    /// remove them from its log.
    pub unsynced_from: Option<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProgressRecord {
    #[prost(message, optional, tag = "1")]
    last_applied: Option<log::LogId>,
    #[prost(uint64, tag = "2")]
    time_ms: u64,
    #[prost(bytes = "vec", tag = "3")]
    hash: Vec<u8>,
    #[prost(uint64, optional, tag = "4")]
    unsynced_from: Option<u64>,
}

impl Progress {
    /// The index of the last applied entry; 0 if there is none, and for the first entry, which
    /// contains no records.
    pub fn index(&self) -> u64 {
        self.last_applied.as_ref().map_or(0, LogId::index)
    }

    /// The leader when the last applied entry was appended.
    pub fn leader(&self) -> Option<LeaderId> {
        self.last_applied.as_ref().map(|last| *last.committed_leader_id())
    }

    pub fn encode(&self) -> Vec<u8> {
        let record = ProgressRecord {
            last_applied: self.last_applied.as_ref().map(log_id_to_proto),
            time_ms: self.summary.time_ms,
            hash: self.summary.hash.to_bytes().to_vec(),
            unsynced_from: self.unsynced_from,
        };
        record.encode_to_vec()
    }

    /// Decodes the stored progress. A state without that record has applied nothing.
    pub fn decode(bytes: Option<&[u8]>) -> Result<Self, StorageError> {
        let Some(bytes) = bytes else { return Ok(Self::default()) };
        let record = ProgressRecord::decode(bytes)
            .map_err(|error| StorageError::damaged(format!("the state's progress record: {error}")))?;
        let hash: [u8; HASH_BYTES] = record
            .hash
            .as_slice()
            .try_into()
            .map_err(|_| StorageError::damaged("the state's progress record has no hash"))?;
        Ok(Self {
            last_applied: record.last_applied.as_ref().map(log_id_from_proto),
            summary: Summary { time_ms: record.time_ms, hash: StateHash::from_bytes(&hash) },
            unsynced_from: record.unsynced_from,
        })
    }
}

/// One open state instance. Replaced as a whole when a snapshot is installed; views keep the old one open.
pub struct StateDb {
    // Dropped before the directory: the files must be closed before they are removed.
    db: Db,
    directory: Directory,
    record_cache: RecordCache,
    prefix_watches: PrefixWatches,
    /// The bytes by which records have shrunk or been deleted since the instance was opened, or last
    /// compacted as a whole.
    pub deleted_bytes: AtomicU64,
}

impl StateDb {
    pub fn open(path: PathBuf, backing: &Backing, create: bool) -> Result<Self, StorageError> {
        let db = backing.open_state(&path, create)?;
        Ok(Self {
            db,
            directory: Directory::kept(path),
            record_cache: RecordCache::new(backing.budget().record_bytes()),
            prefix_watches: PrefixWatches::default(),
            deleted_bytes: AtomicU64::default(),
        })
    }

    pub fn db(&self) -> &Db {
        &self.db
    }

    /// Marks the instance's folder to be removed once the last view of the instance is dropped.
    pub fn retire(&self) {
        self.directory.retire();
    }

    pub fn records(&self) -> Family<'_> {
        self.db.family(rocks::RECORDS)
    }

    pub fn expiry(&self) -> Family<'_> {
        self.db.family(rocks::EXPIRY)
    }

    pub fn meta(&self) -> Family<'_> {
        self.db.family(rocks::META)
    }

    /// The cached records of the newest state.
    pub fn record_cache(&self) -> &RecordCache {
        &self.record_cache
    }

    pub fn prefix_watches(&self) -> &PrefixWatches {
        &self.prefix_watches
    }

    /// Returns the newest record at `key`, from the cache if possible. Does not fill the cache: this is for
    /// the writer.
    pub fn record(&self, key: &[u8]) -> Result<Option<EncodedRecord>, StorageError> {
        match self.record_cache.peek(key) {
            Some(cached) => Ok(cached),
            None => self.stored_record(key),
        }
    }

    /// As [`StateDb::record`] for each key, in any order, but faster for records that do not exist.
    pub fn for_each_record<'k>(
        &self,
        keys: impl IntoIterator<Item = &'k Bytes>,
        mut visit: impl FnMut(&'k Bytes, Option<EncodedRecord>),
    ) -> Result<(), StorageError> {
        let mut uncached = Vec::new();
        for key in keys {
            match self.record_cache.peek(key) {
                Some(record) => visit(key, record),
                None => uncached.push(key),
            }
        }

        for (key, stored) in uncached.iter().zip(self.db.read_many(self.records(), &uncached)?) {
            visit(key, stored.map(EncodedRecord::from_stored).transpose()?);
        }
        Ok(())
    }

    /// Reads the newest record at `key` from the database, bypassing the record cache.
    pub fn stored_record(&self, key: &[u8]) -> Result<Option<EncodedRecord>, StorageError> {
        self.db.read_owned(self.records(), key)?.map(EncodedRecord::from_stored).transpose()
    }

    /// Writes a batch that changes these records, without waiting for the disk.
    pub fn change(&self, batch: Changes, changed: Vec<RecordUpdate>) -> Result<(), StorageError> {
        let write = |changed: &[RecordUpdate]| {
            // The record cache already reports that a change is under way. So a reader that begins to watch
            // after this call still notices the change.
            self.prefix_watches.mark_changed(changed.iter().map(|changed| &changed.key[..]));
            self.db.write(batch)
        };
        self.record_cache.change(write, changed)
    }

    pub fn progress(&self) -> Result<Progress, StorageError> {
        Progress::decode(self.db.get(self.meta(), PROGRESS_KEY)?.as_deref())
    }

    pub fn progress_at(&self, snapshot: &DbSnapshot<'_>) -> Result<Progress, StorageError> {
        Progress::decode(snapshot.read_owned(self.meta(), PROGRESS_KEY)?.as_deref())
    }

    pub fn membership(&self) -> Result<StoredMembership, StorageError> {
        let Some(bytes) = self.db.get(self.meta(), MEMBERSHIP_KEY)? else {
            return Ok(StoredMembership::default());
        };
        let record = log::StoredMembership::decode(&*bytes)
            .map_err(|error| StorageError::damaged(format!("the state's membership record: {error}")))?;
        Ok(stored_membership_from_proto(record)?)
    }

    /// Writes all memtables to disk and waits for it.
    pub fn flush(&self) -> Result<(), StorageError> {
        self.db.flush(&rocks::STATE_FAMILIES)
    }
}

pub fn encode_membership(membership: &StoredMembership) -> Vec<u8> {
    stored_membership_to_proto(membership).encode_to_vec()
}

pub fn hash_key(index: u64) -> Vec<u8> {
    [HASH_KEY_PREFIX, &index.to_be_bytes()].concat()
}

/// The part of the state machine that all readers share.
pub struct SharedState {
    state: ArcSwap<StateDb>,
    /// The highest index that views may include. It is ahead of the applied index only while new entries are
    /// being written to the state.
    visible_index: AtomicU64,
    applied_index: AtomicU64,
    applied_time_ms: AtomicU64,
    applied: watch::Sender<u64>,
    membership: ArcSwap<StoredMembership>,
    pub changes: ChangeFeed,
    pub pending_proposals: PendingProposals,
    pub recent_outcomes: Mutex<RecentOutcomes>,
    pub latest_vote: Arc<LatestVote>,
    pub log_size: Arc<LogSize>,
    pub sync_waiter: SyncWaiter,
    pub disk_latency: Arc<DiskLatency>,
    /// The log's database instance, for reading its properties, and for flushes and compactions.
    pub log: Arc<Db>,
    // Dropped last: the directory may be opened again only when both instances are closed.
    _lock: Arc<DirectoryLock>,
}

impl SharedState {
    pub fn new(
        state: StateDb,
        progress: &Progress,
        membership: StoredMembership,
        log: Arc<Db>,
        log_store: &LogStore,
        lock: Arc<DirectoryLock>,
        budget: CacheBudget,
    ) -> Self {
        Self {
            state: ArcSwap::from_pointee(state),
            visible_index: AtomicU64::new(progress.index()),
            applied_index: AtomicU64::new(progress.index()),
            applied_time_ms: AtomicU64::new(progress.summary.time_ms),
            applied: watch::Sender::new(progress.index()),
            membership: ArcSwap::from_pointee(membership),
            changes: ChangeFeed::new(progress.index(), budget.change_feed_bytes()),
            pending_proposals: PendingProposals::new(progress.leader()),
            recent_outcomes: Mutex::new(RecentOutcomes::new(progress.index())),
            latest_vote: log_store.latest_vote(),
            log_size: log_store.size(),
            sync_waiter: log_store.sync_waiter(),
            disk_latency: log_store.latency(),
            log,
            _lock: lock,
        }
    }

    pub fn state(&self) -> Arc<StateDb> {
        self.state.load_full()
    }

    /// As [`SharedState::state`], for short use: it avoids the shared reference count.
    pub fn borrow_state(&self) -> arc_swap::Guard<Arc<StateDb>> {
        self.state.load()
    }

    pub fn applied_index(&self) -> u64 {
        self.applied_index.load(Ordering::Acquire)
    }

    pub fn visible_index(&self) -> u64 {
        self.visible_index.load(Ordering::Acquire)
    }

    /// Announces that views may include entries up to `index`. Must be called before those entries are written
    /// to the state.
    pub fn announce(&self, index: u64) {
        self.visible_index.store(index, Ordering::Release);
    }

    pub fn applied_time_ms(&self) -> u64 {
        self.applied_time_ms.load(Ordering::Acquire)
    }

    pub fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub fn membership(&self) -> Arc<StoredMembership> {
        self.membership.load_full()
    }

    /// Publishes the applied index to readers. Must be called after the entries are in the state.
    pub fn publish_applied(&self, progress: &Progress) {
        let index = progress.index();
        debug_assert!(index <= self.visible_index(), "an entry is announced before it counts as applied");
        self.applied_time_ms.store(progress.summary.time_ms, Ordering::Release);
        self.applied_index.store(index, Ordering::Release);
        self.applied.send_replace(index);
    }

    pub fn publish_membership(&self, membership: StoredMembership) {
        self.membership.store(Arc::new(membership));
    }

    /// Replaces the instance. The old one is removed after its last view is dropped.
    pub fn replace(&self, state: Arc<StateDb>) {
        self.state.swap(state).retire();
    }
}
