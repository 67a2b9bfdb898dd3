//! Reads a log outside Raft, to compare it with other logs. All functions may block on the disk.

use conclave_proto::log;

use super::{COMMITTED_KEY, LogReader, READ_BYTES_MAX, read_meta};
use crate::convert::log_id_from_proto;
use crate::error::StorageError;
use crate::types::{Entry, LogId, Vote};

impl LogReader {
    /// Returns the last entry, or the last purged one if there is none.
    pub fn last(&self) -> Option<LogId> {
        self.log.memory.lock().extent.last
    }

    /// Returns the last entry that was purged.
    pub fn purged(&self) -> Option<LogId> {
        self.log.memory.lock().extent.purged
    }

    /// Returns the vote on disk.
    pub fn vote(&self) -> Option<Vote> {
        *self.log.vote.lock()
    }

    /// Returns the last entry that the log knows to be committed. The state may know a later one.
    pub fn committed(&self) -> Result<Option<LogId>, StorageError> {
        if let Some(id) = self.log.memory.lock().committed {
            return Ok(Some(id));
        }
        Ok(read_meta::<log::LogId>(&self.log.db, COMMITTED_KEY)?.map(|id| log_id_from_proto(&id)))
    }

    /// Returns the entry at `index`, or `None` if it is purged or not written yet.
    pub fn entry(&self, index: u64) -> Result<Option<Entry>, StorageError> {
        Ok(self.log.read(index, index + 1, READ_BYTES_MAX)?.pop())
    }
}
