//! Makes a working copy of a stopped node's data, as complete as its files allow.
//!
//! Opening RocksDB discards what it cannot use, for example a write-ahead log that somebody could still
//! uncompress. So the original is never opened. The copy shares the original's table files by hard links where
//! possible, and so takes little space.

use std::path::Path;
use std::sync::Arc;

use crate::cache_budget::CacheBudget;
use crate::db::Backing;
use crate::error::StorageError;
use crate::files::{self, DirectoryLock};
use crate::install::StateFolder;
use crate::log_store::LogStore;
use crate::manifest::is_immutable;
use crate::store::{EPOCH_FILE, Opened, Options, Store};
use crate::{format, high_water, rocks};

#[derive(Clone, Copy)]
enum Repair {
    /// Replaces the log by an empty one that continues after the state's last applied entry.
    RebuildLog,
    /// Replaces the state by an empty one, to apply the log again. The log must reach back to its first
    /// entry.
    RebuildState,
    /// Keeps log and state as they are, although the log has lost its end.
    AcceptLoss,
}

/// Opens a copy of `source` in the folder `copy`. If the copy had to be repaired, also returns a description
/// of the damage.
///
/// # Errors
/// The damage, if no repair helps. Or the disk's error.
pub fn open_copy(source: &Path, copy: &Path) -> Result<(Opened, Option<String>), StorageError> {
    let damage = match open_repaired_copy(source, copy, None) {
        Ok(opened) => return Ok((opened, None)),
        Err(error) if error.is_damage() || matches!(error, StorageError::Format { .. }) => error,
        Err(error) => return Err(error),
    };

    // The description must name the original's files, not those of the copy.
    let damage = match damage {
        StorageError::Damaged(what) => what,
        other => other.to_string(),
    };
    let damage = damage.replace(&*copy.to_string_lossy(), &source.to_string_lossy());

    // Try each repair, and choose the one whose log reaches furthest. In a tie, the later repair wins.
    let mut best = None;
    for repair in [Repair::RebuildLog, Repair::RebuildState, Repair::AcceptLoss] {
        match open_repaired_copy(source, copy, Some(repair)).map(|opened| opened.log.last()) {
            Ok(Some(last)) if best.is_none_or(|(known, _)| known <= last) => best = Some((last, repair)),
            Err(error) if !error.is_damage() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }

    let Some((_, repair)) = best else { return Err(StorageError::Damaged(damage)) };
    Ok((open_repaired_copy(source, copy, Some(repair))?, Some(damage)))
}

/// Makes a fresh copy of `source`, applies the repair if there is one, and opens and scrubs the copy.
fn open_repaired_copy(source: &Path, copy: &Path, repair: Option<Repair>) -> Result<Opened, StorageError> {
    files::remove_all(copy)?;
    files::create_directory(copy)?;
    for name in [format::FILE, "log", "state", "snapshots", EPOCH_FILE] {
        copy_tree(&source.join(name), &copy.join(name))?;
    }

    if let Some(repair) = repair {
        apply_repair(repair, copy)?;
    }

    let opened = Store::open(copy, &Options::default())?;
    opened.reader.scrub()?;
    Ok(opened)
}

fn apply_repair(repair: Repair, copy: &Path) -> Result<(), StorageError> {
    // Every repair restores the format and the state's pointer, and drops snapshots and the high-water mark.
    if !matches!(format::of(copy), Ok(Some(_))) {
        format::begin(copy)?;
    }
    let backing = Backing::rocks(CacheBudget::default());
    let states = StateFolder::new(copy.join("state"), backing.clone());
    states.repair_pointer()?;
    files::remove_all(&copy.join("snapshots"))?;
    files::remove_all(&copy.join("log").join(high_water::FILE))?;

    match repair {
        Repair::AcceptLoss => rocks::drop_after_gap(&copy.join("log")),
        Repair::RebuildState => {
            files::remove_all(&copy.join("state"))?;
            states.open(true).map(drop)
        }
        Repair::RebuildLog => {
            let applied = states.open(false)?.progress()?.last_applied;
            let applied = applied.ok_or_else(|| StorageError::damaged("the state is empty"))?;
            files::remove_all(&copy.join("log"))?;
            let db = Arc::new(backing.open_log(&copy.join("log"), true)?);
            LogStore::open(db, Arc::new(DirectoryLock::take(copy)?))?.begin_after(applied)
        }
    }
}

/// Durably copies a file, or a folder with its content. Files that never change are linked if possible.
fn copy_tree(from: &Path, to: &Path) -> Result<(), StorageError> {
    if from.is_dir() {
        files::create_directory(to)?;
        for name in files::names_in(from)? {
            copy_tree(&from.join(&name), &to.join(&name))?;
        }
        return files::sync_directory(to);
    }

    // A missing file is left out, for the repairs to deal with.
    if !from.exists() {
        return Ok(());
    }
    let Some(name) = from.file_name() else { return Ok(()) };
    if is_immutable(&name.to_string_lossy()) { files::link_or_copy(from, to) } else { files::copy(from, to) }
}
