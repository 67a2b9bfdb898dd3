//! The log's high-water mark: the sequence number of its last synced write, in a file of its own.
//!
//! RocksDB takes a missing or shortened write-ahead log for one that was never written. With this number, a start can tell the
//! difference. It is written after each sync and before any acknowledgement, so it is exact after a crash of the process. It is
//! synced only once a second, so after a power cut it may be too low, but never too high.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::error::StorageError;
use crate::files;

/// In the folder of the log's instance.
pub const FILE: &str = "SYNCED";

pub struct HighWaterMark(File);

impl HighWaterMark {
    pub fn open(folder: &Path) -> Result<Self, StorageError> {
        let path = folder.join(FILE);
        let file = File::options().create(true).truncate(false).write(true).open(&path);
        file.map(Self).map_err(StorageError::io("open", &path))
    }

    /// A mark that stays too low does no harm, and the log's next write reports a failing disk.
    pub fn raise(&self, sequence: u64) {
        let content = [sequence.to_be_bytes(), (!sequence).to_be_bytes()];
        if let Err(error) = self.0.write_all_at(content.as_flattened(), 0) {
            tracing::debug!(%error, "the log's high-water mark was not written");
        }
    }
}

/// Fails unless the log in `folder`, whose writes reach the sequence number `last`, has all that was synced.
pub fn check(folder: &Path, last: u64) -> Result<(), StorageError> {
    let content = files::read_if_exists(&folder.join(FILE))?.unwrap_or_default();
    // Earlier releases have no mark, and a power cut may tear it.
    let ([synced, inverted], []) = content.as_chunks() else { return Ok(()) };
    let synced = u64::from_be_bytes(*synced);
    if synced != !u64::from_be_bytes(*inverted) || synced <= last {
        return Ok(());
    }
    Err(StorageError::damaged(format!(
        "{} lacks acknowledged writes: a file there was deleted, compressed, emptied or replaced. Its *.log files are \
         write-ahead logs, and hold data",
        folder.display()
    )))
}
