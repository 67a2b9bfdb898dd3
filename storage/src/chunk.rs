//! Applies log entries to RocksDB in *chunks*. A chunk is a run of consecutive entries whose effects are
//! written to the database in one atomic batch. Within a chunk, an entry sees the writes of the earlier
//! entries.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::atomic::Ordering;

use bytes::Bytes;
use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use quick_cache::DefaultHashBuilder;
use rocksdb::ReadOptions;

use crate::apply::apply;
use crate::change_feed::{ChangeFeed, PendingChanges, Position};
use crate::db::Rows;
use crate::error::StorageError;
use crate::expiry::{index_key, parse_index_key};
use crate::hash::HASH_BYTES;
use crate::keyspace::{Keyspace, Summary};
use crate::record::EncodedRecord;
use crate::record_cache::RecordUpdate;
use crate::state::{MEMBERSHIP_KEY, PROGRESS_KEY, Progress, StateDb, encode_membership, hash_key};
use crate::types::{Batch, Entry, EntryPayload, LogId, Response, StoredMembership};

/// State hashes are stored for indexes divisible by this, so that two nodes have a common one to compare.
pub const STATE_HASH_INTERVAL_ENTRIES: u64 = 1024;
/// Number of state hashes that are stored; older ones are deleted.
pub const STATE_HASHES_KEPT: u64 = 32;
/// A chunk is written once it has this size, so that a long replay needs little memory.
const CHUNK_BYTES: usize = 4 * 1024 * 1024;
const CHUNK_ENTRIES: usize = 4096;

/// A time that no entry of the expiry index is earlier than. Until that time, the index need not be searched at
/// all. Later searches begin there, and so skip the deleted entries at the beginning of the index. This only
/// saves time, and changes no result.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExpiryFloor(u64);

/// Buffers the effects of consecutive log entries, until they are written in one batch.
pub struct Chunk<'a> {
    state: &'a StateDb,
    records: HashMap<Bytes, Slot, DefaultHashBuilder>,
    /// Entries that this chunk adds to the expiry index (`true`) or removes from it (`false`).
    expiries: BTreeMap<(u64, Bytes), bool>,
    progress: Progress,
    /// The newest membership among the applied entries.
    membership: Option<StoredMembership>,
    /// The state hashes to store, each with its log index.
    hashes: Vec<(u64, [u8; HASH_BYTES])>,
    floor: ExpiryFloor,
    /// Whether this chunk's first entry is the first of a stream from Raft; see [`Chunk::check_order`].
    begins_stream: bool,
    /// The number of applied entries.
    entries: usize,
    /// The size of the keys and records that were read or written.
    bytes: usize,
    changes: Option<PendingChanges<'a>>,
}

/// A record that this chunk has read or written.
#[derive(Default)]
struct Slot {
    record: Option<EncodedRecord>,
    changed: bool,
    /// The record's size before this chunk; 0: it did not exist.
    bytes_before: usize,
}

/// The result of a chunk, once it is in the database.
pub struct Applied {
    pub progress: Progress,
    pub membership: Option<StoredMembership>,
    pub floor: ExpiryFloor,
}

impl<'a> Chunk<'a> {
    /// Collects the changes for `feed`; see [`Chunk::take_changes`].
    pub fn with_change_feed(self, feed: &'a ChangeFeed) -> Self {
        Self { changes: Some(PendingChanges::new(feed)), ..self }
    }

    /// The changes to publish once the chunk is in the database.
    pub fn take_changes(&mut self) -> Option<PendingChanges<'a>> {
        self.changes.take()
    }

    pub fn new(state: &'a StateDb, progress: Progress, floor: ExpiryFloor, begins_stream: bool) -> Self {
        Self {
            state,
            records: HashMap::default(),
            expiries: BTreeMap::new(),
            progress,
            membership: None,
            hashes: Vec::new(),
            floor,
            begins_stream,
            entries: 0,
            bytes: 0,
            changes: None,
        }
    }

    /// Applies the next entry in memory. Nothing reaches the database before `commit`.
    ///
    /// # Errors
    /// The state cannot be read, or the entry is not the next one. The caller must then discard the chunk.
    pub fn apply(&mut self, entry: Entry) -> Result<Response, StorageError> {
        let index = entry.log_id.index();
        self.check_order(index)?;

        let response = match entry.payload {
            EntryPayload::Blank => Response { outcomes: Vec::new(), revision: index },
            EntryPayload::Normal(batch) => {
                self.load_replaced(&batch)?;
                apply(self, index, &batch)?
            }
            EntryPayload::Membership(membership) => {
                self.membership = Some(StoredMembership::new(Some(entry.log_id), membership));
                Response { outcomes: Vec::new(), revision: index }
            }
        };

        self.progress.last_applied = Some(entry.log_id);
        if index.is_multiple_of(STATE_HASH_INTERVAL_ENTRIES) {
            let Summary { time_ms, hash } = self.progress.summary;
            self.hashes.push((index, hash.digest(time_ms)));
        }
        self.entries += 1;
        Ok(response)
    }

    /// Loads the records that the batch may replace, all at once. Most of them do not exist, and RocksDB finds
    /// that out faster for many keys together than for each alone.
    fn load_replaced(&mut self, batch: &Batch) -> Result<(), StorageError> {
        let written = batch.txns().iter().flat_map(|txn| &txn.writes).map(|write| &write.key);
        let unknown: HashSet<&Bytes, DefaultHashBuilder> =
            written.filter(|key| !self.records.contains_key(*key)).collect();
        self.records.reserve(unknown.len());
        self.state.for_each_record(unknown, |key, record| self.remember_stored(key.clone(), record))
    }

    /// Remembers a record as it was before this chunk.
    fn remember_stored(&mut self, key: Bytes, record: Option<EncodedRecord>) {
        let bytes_before = stored_bytes(record.as_ref());
        self.bytes += key.len() + bytes_before;
        let replaced = self.records.insert(key, Slot { bytes_before, record, changed: false });
        debug_assert!(replaced.is_none(), "a stored record must not replace what this chunk knows of it");
    }

    /// Checks that the entry at `index` may follow the last applied one. A stream of entries from Raft has no
    /// gaps. Between two streams a gap is allowed, because openraft's test suite skips entries: there the
    /// index only has to increase.
    fn check_order(&self, index: u64) -> Result<(), StorageError> {
        let Some(last) = self.progress.last_applied.as_ref().map(LogId::index) else { return Ok(()) };
        let is_first_of_stream = self.begins_stream && self.entries == 0;
        let in_order = if is_first_of_stream { index > last } else { index == last + 1 };
        if in_order {
            return Ok(());
        }
        Err(StorageError::damaged(format!("entry {index} does not follow the last applied entry {last}")))
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    pub fn last_index(&self) -> u64 {
        self.progress.index()
    }

    pub fn is_full(&self) -> bool {
        self.entries >= CHUNK_ENTRIES || self.bytes >= CHUNK_BYTES
    }

    /// Writes everything to the database, atomically, without waiting for the disk.
    pub fn commit(self) -> Result<Applied, StorageError> {
        let state = self.state;
        let mut batch = state.db().changes();

        // Offer the records that were only read to the cache, because later transactions may require them
        // too.
        for (key, slot) in self.records.iter().filter(|(_, slot)| !slot.changed) {
            state.record_cache().admit(key, &slot.record);
        }

        // Count the freed bytes, from which `reclaim.rs` decides when to compact.
        let shrunk_by =
            |slot: &Slot| slot.bytes_before.saturating_sub(stored_bytes(slot.record.as_ref())) as u64;
        state.deleted_bytes.fetch_add(self.records.values().map(shrunk_by).sum(), Ordering::Relaxed);

        let changed = self.records.into_iter().filter(|(_, slot)| slot.changed);
        let to_update = |(key, slot): (Bytes, Slot)| RecordUpdate {
            key,
            latest: slot.record,
            existed: slot.bytes_before > 0,
        };
        let mut changed: Vec<RecordUpdate> = changed.map(to_update).collect();
        // The keys are sorted, because neighbouring keys share most of their search path in RocksDB's skip list.
        changed.sort_unstable_by(|one, other| one.key.cmp(&other.key));

        let records = state.records();
        for RecordUpdate { key, latest, .. } in &changed {
            match latest {
                Some(record) => batch.put(records, key, record.as_stored()),
                None => batch.delete(records, key),
            }
        }

        let expiry = state.expiry();
        for ((time_ms, key), present) in self.expiries {
            let index_key = index_key(time_ms, &key);
            if present {
                batch.put(expiry, index_key, [0; 0]);
            } else {
                batch.delete(expiry, index_key);
            }
        }

        // Each new state hash replaces the oldest one that is kept.
        for (index, hash) in self.hashes {
            batch.put(state.meta(), hash_key(index), hash);
            let kept = STATE_HASH_INTERVAL_ENTRIES * STATE_HASHES_KEPT;
            if let Some(forgotten) = index.checked_sub(kept) {
                batch.delete(state.meta(), hash_key(forgotten));
            }
        }

        if let Some(membership) = &self.membership {
            batch.put(state.meta(), MEMBERSHIP_KEY, encode_membership(membership));
        }
        batch.put(state.meta(), PROGRESS_KEY, self.progress.encode());

        hit(Point::ChunkCommit);
        state.change(batch, changed)?;
        hit(Point::ChunkCommitted);
        Ok(Applied { progress: self.progress, membership: self.membership, floor: self.floor })
    }

    fn set(&mut self, key: Bytes, record: Option<EncodedRecord>) {
        debug_assert!(self.records.contains_key(&key), "a record is read before it is replaced or deleted");
        self.bytes += key.len() + stored_bytes(record.as_ref());
        let slot = self.records.entry(key).or_default();
        slot.record = record;
        slot.changed = true;
    }
}

fn stored_bytes(record: Option<&EncodedRecord>) -> usize {
    record.map_or(0, |record| record.as_stored().len())
}

impl Keyspace for Chunk<'_> {
    type Error = StorageError;

    fn record(&mut self, key: &[u8]) -> Result<Option<EncodedRecord>, StorageError> {
        if let Some(slot) = self.records.get(key) {
            return Ok(slot.record.clone());
        }
        let record = self.state.record(key)?;
        // The record is remembered, because the next transactions usually require the same records.
        self.remember_stored(Bytes::copy_from_slice(key), record.clone());
        Ok(record)
    }

    fn put(&mut self, key: Bytes, record: EncodedRecord) {
        self.set(key, Some(record));
    }

    fn delete(&mut self, key: Bytes) {
        if planted::is(Bug::DeletesIgnored) {
            return;
        }
        self.set(key, None);
    }

    fn note_change(&mut self, at: Position, key: &[u8], before: Option<EncodedRecord>, after: Option<&[u8]>) {
        let time_ms = self.progress.summary.time_ms;
        let Some(changes) = &mut self.changes else { return };
        changes.note_key(key);
        if changes.follows(key) {
            changes.push(at, time_ms, key, before, after);
        }
    }

    fn index_expiry(&mut self, expires_at_ms: u64, key: &Bytes) {
        self.floor.0 = self.floor.0.min(expires_at_ms);
        self.expiries.insert((expires_at_ms, key.clone()), true);
    }

    fn unindex_expiry(&mut self, expires_at_ms: u64, key: &Bytes) {
        self.expiries.insert((expires_at_ms, key.clone()), false);
    }

    fn due(&mut self, time_ms: u64, limit: usize) -> Result<Vec<(u64, Bytes)>, StorageError> {
        if time_ms < self.floor.0 {
            return Ok(Vec::new());
        }

        let mut merged = MergedExpiries::new(self)?;
        let mut due = Vec::new();
        let mut next = merged.next()?;
        while let Some(entry) = next.take_if(|(time, _)| *time <= time_ms && due.len() < limit) {
            due.push(entry);
            next = merged.next()?;
        }
        drop(merged);

        // The earliest entry of the index is now known, so later calls can begin there.
        self.floor.0 = due.first().or(next.as_ref()).map_or(u64::MAX, |(time, _)| *time);
        Ok(due)
    }

    fn summary(&mut self) -> &mut Summary {
        &mut self.progress.summary
    }
}

/// Iterates over the expiry index from the [`ExpiryFloor`] on, merged with the chunk's unwritten changes to it.
struct MergedExpiries<'a> {
    stored: Rows<'a>,
    pending: std::iter::Peekable<std::collections::btree_map::Range<'a, (u64, Bytes), bool>>,
}

impl<'a> MergedExpiries<'a> {
    fn new(chunk: &'a Chunk<'_>) -> Result<Self, StorageError> {
        let mut stored = chunk.state.db().iterate(chunk.state.expiry(), ReadOptions::default());
        stored.seek(index_key(chunk.floor.0, &[]));
        Ok(Self { stored, pending: chunk.expiries.range((chunk.floor.0, Bytes::new())..).peekable() })
    }

    /// Returns the next entry in the order of expiry times.
    fn next(&mut self) -> Result<Option<(u64, Bytes)>, StorageError> {
        loop {
            let stored = self.stored.key().map(parse_index_key).transpose()?;
            if stored.is_none() {
                self.stored.status()?;
            }

            let Some((pending, present)) = self.pending.peek().copied() else {
                if stored.is_some() {
                    self.stored.next();
                }
                return Ok(stored);
            };

            // Take the smaller of the two entries. If they are equal, the chunk's change replaces the stored
            // entry.
            match stored {
                Some(stored) if stored < *pending => {
                    self.stored.next();
                    return Ok(Some(stored));
                }
                Some(stored) if stored == *pending => self.stored.next(),
                _ => {}
            }
            self.pending.next();
            if *present {
                return Ok(Some(pending.clone()));
            }
        }
    }
}
