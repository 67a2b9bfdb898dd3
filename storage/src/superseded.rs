//! Reads the data that a node has set aside because its cluster has gone on with another history.

use std::path::Path;
use std::sync::Arc;

use crate::cache_budget::CacheBudget;
use crate::chunk::{Chunk, ExpiryFloor};
use crate::disk::Disk;
use crate::error::StorageError;
use crate::format;
use crate::log_store::{LogReader, READ_BYTES_MAX};
use crate::reader::StateReader;
use crate::store::{Opened, Options, Store};
use crate::types::{Entry, LogId};

/// A data directory that was set aside. It stays locked until this is dropped. All functions block on the
/// disk.
pub struct SupersededStore(Opened);

impl SupersededStore {
    /// Opens the folder, and applies all remaining entries of its log. It is no longer known which of them
    /// were committed, and any of them may have been acknowledged. `disk` replaces RocksDB in a simulation.
    pub fn open(folder: &Path, disk: Option<Arc<dyn Disk>>) -> Result<Self, StorageError> {
        if format::of(folder)?.is_none() {
            return Err(StorageError::damaged("the file FORMAT is missing"));
        }

        let store = Self(match disk {
            None => Store::open(folder, &Options { cache: CacheBudget::SMALLEST })?,
            Some(disk) => Store::open_with_disk(folder, disk)?,
        });

        // If the log is purged beyond the last applied entry, it continues after a snapshot that was never
        // installed. Its entries then cannot be applied to this state.
        let shared = store.0.reader.shared();
        let state = shared.state();
        let first = shared.applied_index() + 1;
        if store.first_index() > first {
            return Err(StorageError::Snapshot("the node was installing one when it stopped".into()));
        }

        store.each_entry(first, |entry| {
            let mut chunk = Chunk::new(&state, state.progress()?, ExpiryFloor::default(), false);
            chunk.apply(entry)?;
            shared.announce(chunk.last_index());
            let applied = chunk.commit()?;
            shared.publish_applied(&applied.progress);
            Ok(())
        })?;
        Ok(store)
    }

    pub fn reader(&self) -> &StateReader {
        &self.0.reader
    }

    pub fn log(&self) -> LogReader {
        self.0.log.reader()
    }

    /// Returns the ID of the last applied entry.
    pub fn last(&self) -> Result<Option<LogId>, StorageError> {
        Ok(self.0.reader.view(|view| view.progress())?.last_applied)
    }

    /// Returns the first index that has not been purged from the log.
    pub fn first_index(&self) -> u64 {
        self.0.log.purged().map_or(0, |purged| purged.index() + 1)
    }

    /// Calls `visit` for each entry that is still in the log, from the index `from` on.
    pub fn each_entry(
        &self,
        from: u64,
        mut visit: impl FnMut(Entry) -> Result<(), StorageError>,
    ) -> Result<(), StorageError> {
        let mut next = from.max(self.first_index());
        let end = self.0.log.last().map_or(0, |last| last.index() + 1);
        while next < end {
            let entries = self.0.log.read(next, end, READ_BYTES_MAX)?;
            let last =
                entries.last().ok_or_else(|| StorageError::damaged(format!("the log lacks entry {next}")))?;
            next = last.log_id.index() + 1;
            entries.into_iter().try_for_each(&mut visit)?;
        }
        Ok(())
    }
}
