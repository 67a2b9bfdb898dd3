//! Tells an instance's own write-ahead logs from those that a copy has left in its folder.
//!
//! RocksDB replays every write-ahead log with a high enough number. But the numbers start again when a node
//! replaces its data, or goes on from a backup. So copying a data directory over an older copy can mix the
//! files of two histories.
//!
//! To tell them apart, an instance gets a random *stamp* each time it is opened. Each write batch ends with the
//! stamp. The stamp is also saved in a file with a fixed name, which copying always overwrites. A write-ahead
//! log with another stamp is never needed, because RocksDB flushes all earlier writes when it opens.
//!
//! Earlier releases write no stamps, and a received snapshot has no file with one. In these cases the
//! write-ahead logs are judged only by their sequence numbers ([`crate::torn::reach`]).

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rocksdb::{DB, WriteBatch};

use crate::error::StorageError;
use crate::{durable, files, torn};

/// The name of the stamp's file, in the folder of the instance.
pub const FILE: &str = "STAMP";
/// A stamp has this prefix and 16 hexadecimal digits.
const PREFIX: &str = "stamp-";
const STAMP_BYTES: usize = PREFIX.len() + 16;

/// An open instance that stamps its writes.
pub struct StampedDb {
    db: DB,
    stamp: String,
}

impl StampedDb {
    /// Draws and saves the stamp of an instance that was just opened.
    pub fn begin(db: DB) -> Result<Self, StorageError> {
        let stamp = format!("{PREFIX}{:016x}", RandomState::new().hash_one(SystemTime::now()));
        // The file need not be replaced atomically, because an incomplete stamp is treated like a missing file.
        let path = db.path().join(FILE);
        durable::write_draft(&path, stamp.as_bytes()).map_err(StorageError::io("write", &path))?;
        Ok(Self { db, stamp })
    }

    pub fn stamp(&self) -> &[u8] {
        self.stamp.as_bytes()
    }

    pub fn write(&self, mut batch: WriteBatch) -> Result<(), rocksdb::Error> {
        batch.put_log_data(self.stamp());
        self.db.write(batch)
    }
}

impl Deref for StampedDb {
    type Target = DB;

    fn deref(&self) -> &DB {
        &self.db
    }
}

/// The write-ahead logs that RocksDB would replay, oldest first.
pub struct Replayed {
    pub own: Vec<PathBuf>,
    /// The write-ahead logs whose stamp differs from the saved stamp.
    foreign: Vec<PathBuf>,
}

impl Replayed {
    /// Examines the write-ahead logs in `directory` from the number `oldest` on. RocksDB ignores and removes the
    /// earlier ones, whose writes are in its tables.
    pub fn find(directory: &Path, oldest: u64) -> Result<Self, StorageError> {
        let saved = files::read_if_exists(&directory.join(FILE))?.filter(|saved| is_stamp(saved));

        let mut found = Self { own: Vec::new(), foreign: Vec::new() };
        for path in torn::write_ahead_logs_from(directory, oldest)? {
            let bytes = fs::read(&path).map_err(StorageError::io("read", &path))?;
            let stamp = torn::end_of_first_batch(&bytes, STAMP_BYTES).filter(|end| is_stamp(end));
            let is_foreign = saved.is_some() && stamp.is_some() && stamp != saved;
            if is_foreign {
                found.foreign.push(path);
            } else {
                found.own.push(path);
            }
        }
        Ok(found)
    }

    pub fn remove_foreign(&self) -> Result<(), StorageError> {
        for path in &self.foreign {
            tracing::warn!(file = %path.display(), "this file is left over from another copy, and is removed");
            durable::remove(path).map_err(StorageError::io("remove", path))?;
        }
        Ok(())
    }
}

fn is_stamp(bytes: &[u8]) -> bool {
    bytes.len() == STAMP_BYTES && bytes.starts_with(PREFIX.as_bytes())
}
