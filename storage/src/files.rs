//! File operations that survive a power loss, because they sync the content, rename, and sync the
//! folder in this order.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_runtime::blocking::run_blocking;

use crate::durable;
use crate::error::StorageError;

/// The number of attempts to take the lock. A process that was just killed may still hold the lock for a
/// moment.
const LOCK_TRIES: u32 = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(50);

/// The lock of a data directory, which is released when the last user of the store is dropped.
pub struct DirectoryLock(#[expect(dead_code, reason = "the open file is the lock")] File);

impl DirectoryLock {
    /// Locks the directory, and waits a moment if it is locked already.
    ///
    /// # Errors
    /// [`StorageError::InUse`] when it is already held.
    pub fn take(directory: &Path) -> Result<Self, StorageError> {
        let path = directory.join("LOCK");
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(StorageError::io("open", &path))?;

        for _ in 0..LOCK_TRIES {
            match file.try_lock() {
                Ok(()) => return Ok(Self(file)),
                Err(TryLockError::WouldBlock) => std::thread::sleep(LOCK_PAUSE),
                Err(TryLockError::Error(error)) => return Err(StorageError::io("lock", &path)(error)),
            }
        }
        Err(StorageError::InUse(directory.to_owned()))
    }
}

/// A folder that can be removed automatically after its last use.
pub struct Directory {
    path: PathBuf,
    retired: AtomicBool,
}

impl Directory {
    /// Wraps a folder that stays after its last use, unless [`Directory::retire`] is called.
    pub fn kept(path: PathBuf) -> Self {
        Self { path, retired: AtomicBool::new(false) }
    }

    /// Wraps a folder that is removed after its last use.
    pub fn temporary(path: PathBuf) -> Self {
        Self { path, retired: AtomicBool::new(true) }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the folder stays after its last use.
    pub fn is_kept(&self) -> bool {
        !self.retired.load(Ordering::Acquire)
    }

    /// Makes the folder disappear when its last user is dropped.
    pub fn retire(&self) {
        self.retired.store(true, Ordering::Release);
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if self.retired.load(Ordering::Acquire) && self.path.exists() {
            // The folder may hold gigabytes, and its last user may be on Raft's only thread. A folder that
            // cannot be removed now is removed at the next start.
            let _ = run_blocking(|| fs::remove_dir_all(&self.path));
        }
    }
}

pub fn create_directory(path: &Path) -> Result<(), StorageError> {
    fs::create_dir_all(path).map_err(StorageError::io("create", path))
}

/// Makes renames, creations and removals in the folder durable.
pub fn sync_directory(path: &Path) -> Result<(), StorageError> {
    File::open(path).and_then(|folder| folder.sync_all()).map_err(StorageError::io("sync", path))
}

pub fn sync_file(path: &Path) -> Result<(), StorageError> {
    File::open(path).and_then(|file| file.sync_all()).map_err(StorageError::io("sync", path))
}

/// Replaces a small file atomically: after a crash it has either the old or the new content.
pub fn write_durably(path: &Path, content: &[u8]) -> Result<(), StorageError> {
    let folder = path.parent().expect("only files inside a data directory are written");
    let draft = path.with_extension("tmp");
    durable::write_draft(&draft, content).map_err(StorageError::io("write", &draft))?;
    hit(Point::FileWritten);
    rename_durably(&draft, path, folder)?;
    hit(Point::FileReplaced);
    Ok(())
}

/// Renames inside `folder`, or into it, and makes that durable.
pub fn rename_durably(from: &Path, to: &Path, folder: &Path) -> Result<(), StorageError> {
    fs::rename(from, to).map_err(StorageError::io("rename to", to))?;
    hit(Point::FileRenamed);
    sync_directory(folder)
}

/// Reads a file. Returns `None` if there is no such file.
pub fn read_if_exists(path: &Path) -> Result<Option<Vec<u8>>, StorageError> {
    durable::read(path).map_err(StorageError::io("read", path))
}

/// Makes the file `from` available at `to`, by a hard link if possible. Only for files that never change.
pub fn link_or_copy(from: &Path, to: &Path) -> Result<(), StorageError> {
    if fs::hard_link(from, to).is_ok() { Ok(()) } else { copy(from, to) }
}

pub fn copy(from: &Path, to: &Path) -> Result<(), StorageError> {
    fs::copy(from, to).map_err(StorageError::io("copy to", to))?;
    sync_file(to)
}

/// Names of the folder's entries, in no order.
pub fn names_in(folder: &Path) -> Result<Vec<String>, StorageError> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(StorageError::io("list", folder))? {
        let entry = entry.map_err(StorageError::io("list", folder))?;
        // All names of this crate's files are UTF-8. Other files are not its own.
        if let Ok(name) = entry.file_name().into_string() {
            names.push(name);
        }
    }
    Ok(names)
}

/// Returns the total size of the files with this extension below `path`. Unreadable files count as empty.
pub fn bytes_below(path: &Path, extension: &str) -> u64 {
    if path.extension().is_some_and(|found| found == extension) {
        return fs::metadata(path).map_or(0, |file| file.len());
    }
    fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| bytes_below(&entry.path(), extension))
        .sum()
}

/// Removes a file or a folder, if it is there.
pub fn remove_all(path: &Path) -> Result<(), StorageError> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(StorageError::io("remove", path)(error)),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_locked_directory_is_refused_until_the_lock_is_dropped() {
        let directory = tempfile::tempdir().unwrap();
        let lock = DirectoryLock::take(directory.path()).unwrap();
        assert!(matches!(DirectoryLock::take(directory.path()), Err(StorageError::InUse(_))));
        drop(lock);
        assert!(DirectoryLock::take(directory.path()).is_ok());
    }

    #[test]
    fn a_retired_directory_goes_with_its_last_user() {
        let parent = tempfile::tempdir().unwrap();
        let path = parent.path().join("x");
        create_directory(&path).unwrap();
        let kept = Directory::kept(path.clone());
        drop(kept);
        assert!(path.exists());
        let user = std::sync::Arc::new(Directory::kept(path.clone()));
        let other = user.clone();
        user.retire();
        drop(user);
        assert!(path.exists());
        drop(other);
        assert!(!path.exists());
    }

    #[test]
    fn writing_durably_replaces_the_whole_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("POINTER");
        assert_eq!(read_if_exists(&path).unwrap(), None);
        write_durably(&path, b"long content").unwrap();
        write_durably(&path, b"short").unwrap();
        assert_eq!(read_if_exists(&path).unwrap().unwrap(), b"short");
        assert_eq!(names_in(directory.path()).unwrap(), ["POINTER"]);
    }
}
