//! Names the rotated files of a `file` device, and deletes those beyond the configured number.
//!
//! `audit.log` becomes `audit.log-20261227T050711.123Z`. The names sort in the order of the log, also if the clock went back.
//!
//! A rotation has three steps, in this order:
//!
//! 1. The head of the chain is saved in `DEVICE.head`, and synced. A start that finds no line in the file
//!    goes on from there.
//! 2. The file is renamed, a new one is made, and the folder is synced.
//! 3. If there are too many files, a `retention` record is written, and only then are they deleted.

use std::path::{Path, PathBuf};
use std::{fs, io, thread};

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::lines::{self, Stamp};

const SUFFIX: &str = "%Y%m%dT%H%M%S%.3fZ";

/// Rotated files that are to be deleted.
pub struct Surplus {
    files: Vec<PathBuf>,
    /// The oldest file that is kept. `None` if only the log's current file is kept, and that file is empty.
    oldest_kept: Option<PathBuf>,
}

impl Surplus {
    /// Returns the rotated files of the log at `path` that are older than the newest `files_max`, or `None`
    /// if there are no such files.
    pub fn find(path: &Path, files_max: usize) -> io::Result<Option<Self>> {
        let mut files: Vec<_> = list_rotated(path)?.into_iter().map(|(_, file)| file).collect();
        let kept = files.split_off(files.len().saturating_sub(files_max));
        if files.is_empty() {
            return Ok(None);
        }

        let mut oldest_kept = kept.into_iter().next();
        if oldest_kept.is_none() && length(path) > 0 {
            oldest_kept = Some(path.to_owned());
        }
        Ok(Some(Self { files, oldest_kept }))
    }

    /// Returns the number of the oldest line that is kept, or `None` if it cannot be read. If no line is
    /// kept, this is `next_number`.
    pub fn first_kept(&self, next_number: u64) -> Option<u64> {
        let Some(oldest) = &self.oldest_kept else { return Some(next_number) };
        let file = lines::open(oldest).ok()?;
        let first = Stamp::first_in(file).ok().flatten()?;
        Some(first.number)
    }

    /// Deletes the files, and returns how many bytes they had. If a file cannot be deleted, the
    /// others are still deleted.
    pub fn delete_now(self) -> io::Result<u64> {
        let mut bytes = 0;
        let mut outcome = Ok(());
        for file in self.files {
            bytes += length(&file);
            match fs::remove_file(file) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => outcome = Err(error),
                _ => {}
            }
        }
        outcome.map(|()| bytes)
    }

    /// Deletes the files on a separate thread, because freeing a large file takes long, and requests wait for
    /// the caller.
    pub fn delete(self) {
        let delete = move || {
            if let Err(error) = self.delete_now() {
                tracing::error!(%error, "an old audit file cannot be deleted");
            }
        };
        if let Err(error) = thread::Builder::new().name("audit-delete".to_owned()).spawn(delete) {
            tracing::warn!(%error, "old audit files stay until the next rotation");
        }
    }
}

/// Returns the path that the file at `path` gets when it is rotated at `now`. The new name sorts after all
/// earlier ones, even if the clock went back.
pub fn next_path(path: &Path, now: Timestamp) -> io::Result<PathBuf> {
    let newest = list_rotated(path)?.pop().map(|(time, _)| time);
    let earliest = newest.and_then(|newest| newest.checked_add(SignedDuration::from_millis(1)).ok());
    let mut next = path.as_os_str().to_owned();
    next.push(format!("-{}", now.max(earliest.unwrap_or(now)).strftime(SUFFIX)));
    Ok(next.into())
}

/// Returns the length of a file, or 0 if it is gone.
pub fn length(file: &Path) -> u64 {
    fs::symlink_metadata(file).map_or(0, |status| status.len())
}

/// Returns the lengths of the rotated files of the log at `path`, oldest first.
pub fn rotated_lengths(path: &Path) -> io::Result<Vec<u64>> {
    Ok(list_rotated(path)?.iter().map(|(_, file)| length(file)).collect())
}

/// Returns how many bytes the log at `path` takes with its rotated files, as far as they can be listed.
pub fn bytes_of_log(path: &Path) -> u64 {
    length(path) + rotated_lengths(path).unwrap_or_default().iter().sum::<u64>()
}

/// Returns when the oldest record of the log at `path` was written, if still older ones were deleted.
pub fn cut_at(path: &Path) -> Option<Timestamp> {
    let (_, oldest) = list_rotated(path).ok()?.into_iter().next()?;
    let first = Stamp::first_in(lines::open(&oldest).ok()?).ok()??;
    (first.number > 1).then_some(first.time)
}

/// Lists the rotated files of the log at `path`, oldest first, including those that an operator has
/// compressed. Files with other names are left out, so they are never deleted.
fn list_rotated(path: &Path) -> io::Result<Vec<(Timestamp, PathBuf)>> {
    let Some(folder) = path.parent() else { return Ok(Vec::new()) };
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else { return Ok(Vec::new()) };
    let rotation_time = |other: &str| {
        let suffix = other.strip_prefix(name)?.strip_prefix('-')?;
        let time = DateTime::strptime(SUFFIX, suffix.trim_suffix(".gz")).ok()?;
        TimeZone::UTC.to_timestamp(time).ok()
    };

    let mut files = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if let Some(time) = entry.file_name().to_str().and_then(rotation_time) {
            files.push((time, entry.path()));
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_order_when_the_clock_goes_back_and_only_ours_are_surplus() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.log");
        let mut names = Vec::new();
        for now in ["2026-12-27T05:07:11Z", "2026-12-27T05:07:11.0009Z", "2020-01-01T00:00:00Z"] {
            let next = next_path(&path, now.parse().unwrap()).unwrap();
            fs::write(&next, "").unwrap();
            names.push(next.file_name().unwrap().to_str().unwrap().to_owned());
        }
        assert_eq!(names, [0, 1, 2].map(|ms| format!("a.log-20261227T050711.00{ms}Z")));
        for other in ["a.log", "a.log-20261217", "a.log.1", "b.log-20200101T000000.000Z"] {
            fs::write(folder.path().join(other), "").unwrap();
        }
        assert_eq!(Surplus::find(&path, 2).unwrap().unwrap().files, [folder.path().join(&names[0])]);
        assert!(Surplus::find(&path, 3).unwrap().is_none());
    }
}
