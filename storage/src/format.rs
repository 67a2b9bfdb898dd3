//! The format of a data directory, which its file `FORMAT` contains.
//!
//! | format | content of the directory |
//! |---|---|
//! | 3 | as described in [`crate::store`] |
//! | 4 | the same, with restores that need no downtime |
//! | 5 | the same, with mounts of `transit` and `totp`, and identity tokens |
//! | 6 | the same, with leases of secrets that are made on demand, and alerts |
//! | 7 | the same, with holds, the trash, CORS settings and further settings of engines |
//! | 8 | the same, with the history of objects, the makers of credentials, and replaced root keys |
//! | 9 | the same, with pinned keys of nodes, and the makers and withdrawals of grants |
//! | 10 | the same, with the identities of shares, and the authors of copied values |
//! | 11 | the same, with token ceilings and denials, narrow tokens, guarded values, leaks, leavers, syncs, and rotations by key |
//!
//! A release reads every format since 3. The server raises an older directory to [`OLDEST_LIVE`] when it opens it, and
//! to a newer format once all members read that. From then on earlier releases refuse the directory, because it may
//! contain data that they do not know.

use std::ops::RangeInclusive;
use std::path::Path;

use conclave_faults::failpoint::{Point, hit};

use crate::error::StorageError;
use crate::files;

/// The formats that this release reads. A new format requires a migration.
pub const READ: RangeInclusive<u32> = 3..=11;
/// The oldest format that a running node has: that of the previous release, so that a rolling upgrade can be undone.
pub const OLDEST_LIVE: u32 = 10;
pub(crate) const FILE: &str = "FORMAT";
const PREFIX: &str = "conclave storage ";

/// Returns the directory's format, or `None` if the creation of the directory was not completed.
pub fn of(directory: &Path) -> Result<Option<u32>, StorageError> {
    let Some(content) = files::read_if_exists(&directory.join(FILE))? else { return Ok(None) };
    let line = String::from_utf8_lossy(&content);
    let found = line.strip_circumfix(PREFIX, '\n').and_then(|number| number.parse().ok());
    match found {
        Some(format) if READ.contains(&format) => Ok(Some(format)),
        Some(found) if found > *READ.end() => {
            Err(StorageError::LaterFormat { directory: directory.to_owned(), found, newest: *READ.end() })
        }
        _ => Err(StorageError::Format { directory: directory.to_owned(), found: line.trim_end().to_owned() }),
    }
}

/// Marks a new directory as complete. The directory gets the format [`OLDEST_LIVE`], because other members
/// may be unable to read a newer one.
pub(crate) fn begin(directory: &Path) -> Result<(), StorageError> {
    hit(Point::FormatWrite);
    write(directory, OLDEST_LIVE)?;
    hit(Point::FormatWritten);
    Ok(())
}

/// Sets a newer format. To be called once every member of the cluster reads it. Returns whether
/// the directory had an older one.
pub fn adopt(directory: &Path, format: u32) -> Result<bool, StorageError> {
    let is_older = of(directory)?.is_some_and(|present| present < format);
    if is_older {
        write(directory, format)?;
    }
    Ok(is_older)
}

fn write(directory: &Path, format: u32) -> Result<(), StorageError> {
    files::write_durably(&directory.join(FILE), format!("{PREFIX}{format}\n").as_bytes())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn formats_are_read_since_the_first_and_the_newest_is_written_when_all_read_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path();
        assert_eq!(of(path).unwrap(), None);
        assert!(!adopt(path, *READ.end()).unwrap(), "a directory without data is not made one with data");
        assert_eq!(of(path).unwrap(), None);
        begin(path).unwrap();
        assert_eq!(fs::read_to_string(path.join(FILE)).unwrap(), "conclave storage 10\n");
        fs::write(path.join(FILE), "conclave storage 3\n").unwrap();
        assert_eq!(of(path).unwrap(), Some(3));
        assert!(adopt(path, *READ.end()).unwrap());
        assert_eq!(of(path).unwrap(), Some(11));
        assert!(!adopt(path, *READ.end()).unwrap());
    }

    #[test]
    fn what_is_not_read_is_refused_with_what_to_do_and_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        for (content, words) in [
            ("conclave storage 12\n", "later release"),
            ("conclave storage 2\n", "conclave storage 2"),
            ("conclave storage 4", "restore"),
            ("", "restore"),
        ] {
            fs::write(directory.path().join(FILE), content).unwrap();
            let error = of(directory.path()).unwrap_err();
            assert!(error.to_string().contains(words) && !error.is_damage(), "{error}");
            assert!(adopt(directory.path(), *READ.end()).is_err());
            assert_eq!(fs::read_to_string(directory.path().join(FILE)).unwrap(), content);
        }
    }
}
