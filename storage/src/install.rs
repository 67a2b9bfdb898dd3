//! Finds the folder with the state, and replaces it when a snapshot is installed.
//!
//! A pointer file contains the name of the folder. Installing a snapshot fills a new folder, opens
//! it, and only then replaces the pointer, by a rename. So the pointer names a complete state after
//! a crash at any time. All other folders are removed at the next start.

use std::path::PathBuf;
use std::sync::Arc;

use conclave_faults::failpoint::{Point, hit};

use crate::db::Backing;
use crate::error::StorageError;
use crate::snapshot::{SnapshotData, SnapshotStore, materialize};
use crate::state::StateDb;
use crate::types::SnapshotMeta;
use crate::{files, rocks};

pub const POINTER_NAME: &str = "ACTIVE";

/// The folder with a subfolder for each generation of the state. Each installed snapshot begins a new
/// generation.
#[derive(Clone)]
pub struct StateFolder {
    path: PathBuf,
    backing: Backing,
}

impl StateFolder {
    pub fn new(path: PathBuf, backing: Backing) -> Self {
        Self { path, backing }
    }

    /// Opens the active generation and removes all others. Creates the first one if `create` is true.
    pub fn open(&self, create: bool) -> Result<StateDb, StorageError> {
        files::create_directory(&self.path)?;
        let generation = match self.active()? {
            Some(generation) => generation,
            None if create => {
                self.set_active(1)?;
                1
            }
            None => {
                return Err(StorageError::damaged(format!("{} is missing", self.pointer().display())));
            }
        };

        let active = folder_name(generation);
        let path = self.path.join(&active);
        if matches!(self.backing, Backing::Rocks(_)) {
            // A missing folder is reported here, because RocksDB would leave a new folder of that name behind.
            if !create && !path.exists() {
                return Err(StorageError::damaged(format!("{} is missing", path.display())));
            }
            rocks::drop_after_gap(&path)?;
        }

        // Open the state before removing the other generations. If the pointer file was restored from an older
        // copy, the only usable state may be in one of the other folders.
        let state = StateDb::open(path, &self.backing, create)?;
        for name in files::names_in(&self.path)? {
            if name != active && name.parse::<u64>().is_ok() {
                files::remove_all(&self.path.join(name))?;
            }
        }
        Ok(state)
    }

    /// Makes the pointer file name the newest generation, unless it already names a generation that exists.
    pub fn repair_pointer(&self) -> Result<(), StorageError> {
        files::create_directory(&self.path)?;
        let generations: Vec<u64> =
            files::names_in(&self.path)?.iter().filter_map(|name| name.parse().ok()).collect();
        if matches!(self.active(), Ok(Some(active)) if generations.contains(&active)) {
            return Ok(());
        }

        let Some(newest) = generations.into_iter().max() else { return Ok(()) };
        self.set_active(newest)
    }

    /// Installs a snapshot as the new state. The caller replaces the old instance with the returned one.
    ///
    /// # Errors
    /// [`StorageError::Snapshot`]: the snapshot does not match `meta`. The state is then unchanged.
    pub fn install(
        &self,
        snapshots: &SnapshotStore,
        meta: &SnapshotMeta,
        snapshot: &SnapshotData,
    ) -> Result<Arc<StateDb>, StorageError> {
        if snapshot.meta() != meta {
            return Err(StorageError::snapshot("its files belong to another point of the log"));
        }

        // Fill the folder of the next generation. An interrupted installation may have left one behind.
        let generation = self.active()?.map_or(1, |generation| generation + 1);
        let path = self.path.join(folder_name(generation));
        files::remove_all(&path)?;
        hit(Point::InstallBegin);
        materialize(snapshot, &path)?;
        hit(Point::InstallFilled);

        let state =
            StateDb::open(path, &self.backing, false).inspect_err(|_| self.remove_generation(generation))?;
        // Until the pointer is written, every error must call `retire`, so that the new folder is removed.
        let progress = state.progress().inspect_err(|_| state.retire())?;
        if progress.last_applied != meta.last_log_id {
            state.retire();
            return Err(StorageError::snapshot("its records belong to another point of the log"));
        }
        files::sync_directory(&self.path).inspect_err(|_| state.retire())?;
        hit(Point::InstallOpened);

        // Store the snapshot durably before the pointer changes. The state may then be ahead of the log, and
        // the next start accepts that only if it finds this snapshot.
        let kept = snapshots.adopt(snapshot).inspect_err(|_| state.retire())?;
        hit(Point::InstallKept);

        // An error must not remove the new folder here: if only the last sync has failed, the pointer already
        // names that folder. The next start removes whichever folder the pointer does not name.
        self.set_active(generation)?;
        hit(Point::InstallSwitched);
        snapshots.make_current(&kept);
        Ok(Arc::new(state))
    }

    fn remove_generation(&self, generation: u64) {
        // A folder that cannot be removed now is removed at the next start.
        let _ = files::remove_all(&self.path.join(folder_name(generation)));
    }

    /// Returns the generation that the pointer names, or `None` if there is no pointer.
    fn active(&self) -> Result<Option<u64>, StorageError> {
        let pointer = self.pointer();
        let Some(content) = files::read_if_exists(&pointer)? else { return Ok(None) };
        let number = std::str::from_utf8(&content).ok().and_then(|text| text.trim_end().parse().ok());
        match number {
            Some(number) => Ok(Some(number)),
            None => Err(StorageError::damaged(format!("{} names no folder", pointer.display()))),
        }
    }

    fn set_active(&self, generation: u64) -> Result<(), StorageError> {
        files::write_durably(&self.pointer(), format!("{}\n", folder_name(generation)).as_bytes())
    }

    fn pointer(&self) -> PathBuf {
        self.path.join(POINTER_NAME)
    }
}

fn folder_name(generation: u64) -> String {
    format!("{generation:08}")
}
