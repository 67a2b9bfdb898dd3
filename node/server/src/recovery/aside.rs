//! The folders of a data directory that hold data which the node has set aside. Each name is a prefix and a time.
//!
//! Data that is only outdated is deleted once the node has caught up. Of damaged data, the two newest folders stay. In
//! folders with an earlier release's prefix, such as `diverged-`, revocations are only listed and not repeated.

use std::io;
use std::path::Path;

use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;
use conclave_storage::{StorageError, Store, durable};
use serde::{Deserialize, Serialize};

use crate::failure::StartError;

pub const PREFIX: &str = "superseded-";
/// Releases up to 0.5.0 named a folder by its cause, and wrote no [`Note`].
pub(super) const EARLIER_DAMAGED_PREFIX: &str = "damaged-";
pub(super) const EARLIER_WITHDRAWN_PREFIX: &str = "withdrawn-";
const PREFIXES: [&str; 5] =
    [PREFIX, EARLIER_DAMAGED_PREFIX, EARLIER_WITHDRAWN_PREFIX, "diverged-", "replaced-"];
const NOTE_FILE: &str = "NOTE";
/// How many folders of damaged data are kept for an operator to examine. Older ones are deleted.
const DAMAGED_KEPT_MAX: usize = 2;

/// A file in each folder that says how the node treats the folder's data.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Note {
    /// Damaged data is never opened, because that would discard what an operator could still repair. The
    /// data of another cluster counts as damaged too.
    pub is_damaged: bool,
    /// Whether the node has set the data aside by itself. Only then does it repeat the folder's revocations,
    /// or delete damaged data to make room.
    pub is_automatic: bool,
}

impl Note {
    /// Reads the note of the folder `name`. If there is none, the folder's name decides.
    pub fn load(data_dir: &Path, name: &str) -> Self {
        let content = std::fs::read(data_dir.join(name).join(NOTE_FILE)).unwrap_or_default();
        let is_damaged = name.starts_with(EARLIER_DAMAGED_PREFIX);
        serde_json::from_slice(&content).unwrap_or(Self { is_damaged, is_automatic: is_damaged })
    }
}

/// Moves the data in use to the folder `name`. Completes a move that a crash has interrupted.
///
/// # Errors
/// The directory is in use, or the disk failed.
pub fn set_aside(data_dir: &Path, name: &str, note: Note) -> Result<(), StartError> {
    let folder = data_dir.join(name);
    Store::set_aside(data_dir, &folder)?;
    let content = serde_json::to_vec(&note).expect("flags always become JSON");
    durable::write(&folder.join(NOTE_FILE), &content).map_err(StartError::Rejoining)?;

    let is_expendable = |other: &String| {
        let note = Note::load(data_dir, other);
        note.is_damaged && note.is_automatic
    };
    let damaged = folders(data_dir).map_err(StartError::Rejoining)?.into_iter().filter(is_expendable);
    for old in damaged.skip(DAMAGED_KEPT_MAX).filter(|old| old != name) {
        std::fs::remove_dir_all(data_dir.join(old)).map_err(StartError::Rejoining)?;
    }
    Ok(())
}

/// Deletes a folder, unless it is open.
pub fn delete(folder: &Path) -> Result<(), StorageError> {
    Store::erase(folder)?;
    std::fs::remove_dir_all(folder)
        .map_err(|source| StorageError::Io { what: "delete a folder".to_owned(), source })
}

/// Returns a folder name that is not in use yet. It must be new, because data that is moved to an existing
/// folder is taken for a leftover.
pub fn new_name(data_dir: &Path) -> String {
    let mut time_ms = wall_clock_ms();
    loop {
        // Letters and digits only, for a name that every tool takes.
        let time: String = time_text(time_ms).chars().take("2026-01-01T00:00:00".len()).collect();
        let name = format!("{PREFIX}{}Z", time.replace(['-', ':'], ""));
        if !data_dir.join(&name).exists() {
            return name;
        }
        time_ms += 1_000;
    }
}

/// Lists the folders of data that was set aside, the newest first.
pub fn folders(data_dir: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(time) = PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix))
            && entry.path().is_dir()
        {
            found.push((time.to_owned(), name));
        }
    }
    found.sort();
    Ok(found.into_iter().rev().map(|(_, name)| name).collect())
}
