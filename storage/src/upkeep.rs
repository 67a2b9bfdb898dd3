//! Protects the data of an open store against the loss of files. Restores lost files ([`crate::file_guard`]),
//! and flushes the log when it is idle and at shutdown, so that its write-ahead log seldom holds the only
//! copy of a write. All functions here block on the disk.

use std::path::{Path, PathBuf};

use crate::db::Db;
use crate::error::{StorageError, UpkeepError};
use crate::file_guard::{InstanceFiles, SmallFiles, loss_error};
use crate::reader::StateReader;
use crate::store::EPOCH_FILE;
use crate::{files, format, high_water, install, rocks, torn};

/// Rounds without a write after which the log is idle. A round is a second.
const IDLE_ROUNDS: u32 = 10;
/// Minimum number of rounds between two flushes of an idle log, because each flush creates files that must be
/// merged.
const FLUSH_ROUNDS_MIN: u32 = 60;
/// The key of a record that is written only to force a flush. RocksDB does not flush empty memtables, and
/// would keep using its write-ahead log.
const FLUSH_KEY: &[u8] = b"flush";

pub struct Upkeep {
    reader: StateReader,
    small_paths: Vec<PathBuf>,
    small: SmallFiles,
    log: InstanceFiles,
    state: InstanceFiles,
    /// The log's sequence number in the last round, and at its last flush.
    seen_sequence: u64,
    flushed_sequence: u64,
    idle_rounds: u32,
    rounds_until_flush: u32,
}

impl Upkeep {
    /// Creates the upkeep of the store in `directory`. `also` names further small files there to guard, which
    /// must never be removed on purpose while the store is open.
    pub fn new(reader: StateReader, directory: &Path, also: &[&str]) -> Self {
        let names = [format::FILE, EPOCH_FILE].into_iter().chain(also.iter().copied());
        let mut small_paths: Vec<_> = names.map(|name| directory.join(name)).collect();
        small_paths.push(directory.join("state").join(install::POINTER_NAME));
        Self {
            reader,
            small_paths,
            small: SmallFiles::default(),
            log: InstanceFiles::default(),
            state: InstanceFiles::default(),
            seen_sequence: 0,
            flushed_sequence: 0,
            idle_rounds: 0,
            rounds_until_flush: 0,
        }
    }

    /// Restores lost files, and flushes the log if it is idle. Returns the files that were lost, and whose
    /// data is safe again. To be called once a second.
    ///
    /// `has_room` says whether the disk has room for a flush. A flush that finds the disk full stops the
    /// store, so without room a flush is made only to save data.
    pub fn round(&mut self, has_room: bool) -> Result<Vec<PathBuf>, UpkeepError> {
        let log = &*self.reader.shared().log;
        let Db::Rocks(rocks) = log else { return Ok(Vec::new()) };

        // If the log was written since the last round, it is not idle, and its high-water mark needs a sync.
        let sequence = log.last_sequence();
        self.idle_rounds = self.idle_rounds.saturating_add(1);
        self.rounds_until_flush = self.rounds_until_flush.saturating_sub(1);
        if self.seen_sequence != sequence {
            self.seen_sequence = sequence;
            self.idle_rounds = 0;
            let _deleted_or_failing = files::sync_file(&rocks.path().join(high_water::FILE));
        }

        // The log stores its committed ID only with the next append, so only the state shows that the last entries
        // are committed. If all machines are later restored from disk snapshots, the node with the newest data must
        // be able to show that. So the state is synced within a round of each write.
        if has_room && self.idle_rounds <= 1 {
            let _next_write_reports_it = self.reader.shared().state().db().sync();
        }

        let mut restored = self.guard()?;

        // Flush an idle log, so that its write-ahead log does not stay the only copy of its last writes.
        let has_unflushed_writes = self.flushed_sequence != sequence;
        let is_flush_due = self.idle_rounds >= IDLE_ROUNDS && self.rounds_until_flush == 0;
        if has_room && has_unflushed_writes && is_flush_due {
            self.reader.shared().log.flush(&rocks::LOG_FAMILIES)?;
            self.flushed_sequence = sequence;
            self.rounds_until_flush = FLUSH_ROUNDS_MIN;
            restored.extend(self.guard()?);
        }
        Ok(restored)
    }

    /// As [`Upkeep::round`], at shutdown after the last write. Afterwards compactions have ended and, if the
    /// disk has room for a flush, no data is left in a write-ahead log.
    pub fn close(mut self, has_room: bool) -> Result<Vec<PathBuf>, UpkeepError> {
        let mut restored = self.guard()?;

        let state = self.reader.shared().state();
        let log = &*self.reader.shared().log;
        for (db, families) in [(log, &rocks::LOG_FAMILIES[..]), (state.db(), &rocks::STATE_FAMILIES)] {
            let Db::Rocks(rocks) = db else { continue };
            if has_room {
                db.flush(families)?;
            }
            rocks.cancel_all_background_work(true);
        }

        restored.extend(self.guard()?);
        Ok(restored)
    }

    /// Restores the lost files of both instances, and the small files. After an error it goes on to save what
    /// it can. It then returns the first error that means a lost file, or else the first other error.
    fn guard(&mut self) -> Result<Vec<PathBuf>, UpkeepError> {
        let mut restored = Vec::new();
        let shared = self.reader.shared();
        let state = shared.state();
        let mut outcomes = vec![
            guard_instance(&mut self.log, &shared.log, &rocks::LOG_FAMILIES, &mut restored),
            guard_instance(&mut self.state, state.db(), &rocks::STATE_FAMILIES, &mut restored),
        ];
        for path in &self.small_paths {
            outcomes.push(self.small.guard(path, &mut restored).map(drop));
        }

        let errors = outcomes.into_iter().filter_map(Result::err);
        match errors.min_by_key(|error| !matches!(error, UpkeepError::Lost(_))) {
            Some(error) => Err(error),
            None => Ok(restored),
        }
    }
}

/// Restores the lost files of one instance, and flushes it if its write-ahead log may have lost data.
fn guard_instance(
    files: &mut InstanceFiles,
    db: &Db,
    families: &[&'static str],
    restored: &mut Vec<PathBuf>,
) -> Result<(), UpkeepError> {
    let Db::Rocks(rocks) = db else { return Ok(()) };

    // An error here is held back, because a flush may still save the data of the write-ahead log.
    let outcome = files.guard(rocks, restored);
    let is_lost = match files.has_lost_wal() {
        Ok(is_lost) => is_lost,
        Err(error) => return outcome.and(Err(error.into())),
    };
    files.needs_flush |= files.was_touched() || is_lost;
    if !files.needs_flush {
        return outcome;
    }

    let wals = rocks.path().join("*.log");
    match save_memtables(db, families) {
        Ok(()) => files.needs_flush = false,
        Err(error) if is_lost => return Err(loss_error(&wals, error)),
        Err(error) => return outcome.and(Err(error.into())),
    }
    if is_lost {
        restored.push(wals);
    }

    // The flush has created new files, which must be guarded too.
    files.guard(rocks, restored)
}

/// Saves the writes of the write-ahead log, which the memtables still hold, into tables. Also starts a new
/// write-ahead log.
fn save_memtables(db: &Db, families: &[&'static str]) -> Result<(), StorageError> {
    let mut changes = db.changes();
    changes.put_log_data(&torn::mark(0));
    changes.put(db.family(rocks::META), FLUSH_KEY, []);
    db.write(changes)?;
    db.flush(families)
}
