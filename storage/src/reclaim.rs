//! Frees the disk space of deleted data by manual compactions. On its own, RocksDB would compact only after
//! further writes, which a full disk does not accept. All functions here block on the disk.

use std::os::unix::fs::MetadataExt as _;
use std::sync::atomic::Ordering;

use rocksdb::{BottommostLevelCompaction, CompactOptions, DB};

use crate::cache_budget::MEMTABLE_BYTES_MAX;
use crate::db::Db;
use crate::error::StorageError;
use crate::reader::StateReader;
use crate::{files, rocks, torn};

const MIB: u64 = 1024 * 1024;
/// The most that one automatic compaction writes, given RocksDB's sizes of levels and files.
const STATE_COMPACTION_BYTES_MAX: u64 = 768 * MIB;
const LOG_COMPACTION_BYTES_MAX: u64 = 256 * MIB;
/// The most that one manual compaction writes.
const MANUAL_COMPACTION_BYTES_MAX: u64 = 1600 * MIB;
/// The space that RocksDB preallocates for a write-ahead log at its first write.
const WAL_ALLOCATION_BYTES: u64 = MEMTABLE_BYTES_MAX as u64 * 11 / 10;
/// The unit in which a file system reports the allocated size of a file.
const BLOCK_BYTES: u64 = 512;
/// A burst of deletions or appends counts as finished when fewer bytes than this were deleted or appended
/// between two calls of [`Reclaimer::round`].
const QUIET_BYTES: u64 = MIB / 4;
/// Number of small table files above which the log is compacted. Flushes of an idle log create small files
/// that do not overlap, so RocksDB never merges them, and each takes a file descriptor.
const SMALL_FILES_MAX: usize = 16;

/// Decides when to compact the log and the state. Remembers the byte counters of the previous round.
#[derive(Default)]
pub struct Reclaimer {
    deleted: u64,
    appended: u64,
    /// The total size of the log's entries when the log was last compacted.
    log_compacted_at: u64,
    /// Whether this process has compacted the state. Until then the amount of garbage is unknown, because
    /// deletions from before the process started are not counted.
    has_compacted_state: bool,
}

impl Reclaimer {
    /// Compacts the log and the state if that frees enough space, and returns whether the state was
    /// compacted. To be called every few seconds. `is_short` means that the disk is so full that even a small
    /// gain is worth the work.
    pub fn round(
        &mut self,
        reader: &StateReader,
        free_bytes: u64,
        is_short: bool,
    ) -> Result<bool, StorageError> {
        // A compaction rewrites all data that stays, so it must free enough, and the disk needs room for it.
        let is_due = |garbage: u64, live: u64| {
            let worthwhile = if is_short { (live / 100).max(MIB) } else { (live / 10).max(8 * MIB) };
            garbage >= worthwhile && has_room(live.saturating_sub(garbage), free_bytes)
        };

        self.reclaim_log(reader, free_bytes, is_due)?;

        // The state is compacted only after a burst of deletions has ended.
        let state = reader.shared().state();
        let deleted = state.deleted_bytes.load(Ordering::Relaxed);
        let is_quiet = deleted.abs_diff(self.deleted) < QUIET_BYTES;
        self.deleted = deleted;

        let live = reader.state_files_bytes();
        let may_have_old_garbage = is_short && !self.has_compacted_state && has_room(live, free_bytes);
        let is_worthwhile = may_have_old_garbage || is_due(deleted, live);
        if !is_quiet || !is_worthwhile {
            return Ok(false);
        }

        compact(state.db(), &rocks::STATE_FAMILIES)?;
        state.deleted_bytes.fetch_sub(deleted, Ordering::Relaxed);
        self.has_compacted_state = true;
        Ok(true)
    }

    /// Compacts the log while few entries are appended, if it has enough garbage or too many small files.
    fn reclaim_log(
        &mut self,
        reader: &StateReader,
        free_bytes: u64,
        is_due: impl Fn(u64, u64) -> bool,
    ) -> Result<(), StorageError> {
        let log = &*reader.shared().log;
        let Db::Rocks(rocks) = log else { return Ok(()) };

        let appended = reader.log_size().appended_bytes();
        let is_quiet = appended - self.appended < QUIET_BYTES;
        self.appended = appended;

        let sizes = table_sizes(rocks)?;
        let live = sizes.iter().sum::<u64>() + unflushed_bytes(log, &rocks::LOG_FAMILIES);
        let needed = reader.log_size().bytes();
        // After a start, `needed` counts only the newest entries, so older ones look like garbage even after a
        // compaction. The log is therefore compacted again only once its size has changed.
        let has_garbage =
            needed.abs_diff(self.log_compacted_at) >= MIB && is_due(live.saturating_sub(needed), live);
        let is_scattered = sizes.iter().filter(|size| **size < MIB).count() > SMALL_FILES_MAX;

        if is_quiet && (has_garbage || (is_scattered && has_room(live, free_bytes))) {
            compact(log, &rocks::LOG_FAMILIES)?;
            self.log_compacted_at = needed;
        }
        Ok(())
    }
}

/// Whether the disk has room for a flush, and for a manual compaction that rewrites `rewritten_bytes`.
fn has_room(rewritten_bytes: u64, free_bytes: u64) -> bool {
    rewritten_bytes.min(MANUAL_COMPACTION_BYTES_MAX) + MEMTABLE_BYTES_MAX as u64 <= free_bytes
}

/// Flushes these families, and rewrites their table files without the deleted data.
fn compact(db: &Db, families: &[&'static str]) -> Result<(), StorageError> {
    let Db::Rocks(rocks) = db else { return Ok(()) };
    db.flush(families)?;

    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    for family in families.iter().filter_map(|name| rocks.cf_handle(name)) {
        rocks.compact_range_cf_opt(family, None::<&[u8]>, None::<&[u8]>, &options);
    }
    Ok(())
}

fn table_sizes(db: &DB) -> Result<Vec<u64>, StorageError> {
    Ok(db.live_files()?.iter().map(|table| table.size as u64).collect())
}

fn unflushed_bytes(db: &Db, families: &[&'static str]) -> u64 {
    families.iter().map(|name| db.property(db.family(name), "rocksdb.cur-size-all-mem-tables")).sum()
}

/// Returns the space that RocksDB has yet to allocate for the instance's write-ahead log. Between a flush and
/// the next write, an instance has no allocated write-ahead log.
fn unallocated_wal_bytes(db: &DB) -> Result<u64, StorageError> {
    let wals = torn::write_ahead_logs(db.path())?;
    let blocks: u64 = wals.iter().filter_map(|wal| wal.metadata().ok()).map(|file| file.blocks()).sum();
    Ok(WAL_ALLOCATION_BYTES.saturating_sub(blocks * BLOCK_BYTES))
}

/// Returns the free space that flushes, compactions and the next write-ahead logs may need, beyond the space
/// that they already occupy.
///
/// RocksDB allocates space in steps of many MiB, so the free space jumps. Subtracting this reserve from it
/// gives a number that falls evenly with each write.
pub fn reserved_bytes(reader: &StateReader) -> Result<u64, StorageError> {
    let state = reader.shared().state();
    let mut reserved = 0;
    for (db, families, compaction_max) in [
        (state.db(), &rocks::STATE_FAMILIES[..], STATE_COMPACTION_BYTES_MAX),
        (&*reader.shared().log, &rocks::LOG_FAMILIES[..], LOG_COMPACTION_BYTES_MAX),
    ] {
        let Db::Rocks(rocks) = db else { continue };
        let unflushed = unflushed_bytes(db, families);
        let live: u64 = table_sizes(rocks)?.iter().sum();

        // Table files that are not live, such as the output of a running compaction, already occupy space.
        let taken = files::bytes_below(rocks.path(), "sst").saturating_sub(live);
        let compaction = (live + unflushed).min(compaction_max);
        reserved += (unflushed + compaction).saturating_sub(taken);
        reserved += unallocated_wal_bytes(rocks)?;
    }
    Ok(reserved)
}
