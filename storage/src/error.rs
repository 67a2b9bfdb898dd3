//! The errors of storage. Messages are written for operators: they name the directory and what to
//! do, and never contain a key or a value.

use std::io;
use std::path::{Path, PathBuf};

use crate::convert::ConvertError;

/// How error messages about damage begin: those of [`StorageError::Damaged`], and RocksDB's own.
const DAMAGE: [&str; 2] = ["the stored data is damaged", "Corruption: "];

/// Whether an error message reports damage: [`StorageError::is_damage`] for errors that were
/// converted to text.
pub fn is_damage_message(text: &str) -> bool {
    DAMAGE.iter().any(|prefix| text.contains(prefix))
}

#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// Another process (or another handle of this one) has the directory open.
    #[error("the data directory {} is in use by another process", .0.display())]
    InUse(PathBuf),
    /// The directory was written by a later release, which may have stored records that this release does not
    /// know.
    #[error(
        "the data directory {} has format {found}, and this release of Conclave reads formats up to \
         {newest}: a later release has written it. Start that release again, or a newer one. To use this \
         release, create a new cluster from a backup that was saved before the upgrade",
        .directory.display()
    )]
    LaterFormat { directory: PathBuf, found: u32, newest: u32 },
    /// The file `FORMAT` has a content that no release writes.
    #[error(
        "the file FORMAT in the data directory {} holds {found:?}, which no release of Conclave writes: restore that file, or \
         the whole directory, as it was",
        .directory.display()
    )]
    Format { directory: PathBuf, found: String },
    /// The stored data is inconsistent. The node must not vote with it, and rejoins as a learner.
    #[error("the stored data is damaged: {0}")]
    Damaged(String),
    /// A snapshot from another node is refused: it is invalid or incomplete, the disk has no room for it, or
    /// another snapshot is being received.
    #[error("the snapshot is refused: {0}")]
    Snapshot(String),
    /// An earlier write has failed. Nothing is written any more until the process is restarted.
    #[error("storage stopped after an error: {0}")]
    Stopped(String),
    /// An operation was not begun, because it would have to create files. It can be tried again later.
    #[error("no files can be created in {}: {source}", .folder.display())]
    NoNewFiles { folder: PathBuf, source: io::Error },
    #[error("cannot {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("RocksDB: {0}")]
    Rocks(#[from] rocksdb::Error),
    #[error(transparent)]
    Convert(#[from] ConvertError),
}

impl StorageError {
    pub(crate) fn damaged(what: impl Into<String>) -> Self {
        Self::Damaged(what.into())
    }

    /// Whether the data on the disk differs from what was written, so that a retry cannot help. An
    /// error of the disk itself, such as a full disk, does not imply that.
    pub fn is_damage(&self) -> bool {
        match self {
            Self::Damaged(_) | Self::Convert(_) => true,
            Self::Rocks(error) => error.kind() == rocksdb::ErrorKind::Corruption,
            Self::Io { source, .. } => {
                let cause = source.get_ref().and_then(|cause| cause.downcast_ref::<Self>());
                cause.is_some_and(Self::is_damage)
            }
            _ => false,
        }
    }

    pub(crate) fn snapshot(why: impl Into<String>) -> Self {
        Self::Snapshot(why.into())
    }

    /// For `map_err`: adds the operation and the path to an error.
    pub(crate) fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let what = format!("{what} {}", path.display());
        move |source| Self::Io { what, source }
    }
}

/// openraft takes plain `io::Error`s; any of them is fatal for the node, by design (I12).
impl From<StorageError> for io::Error {
    fn from(error: StorageError) -> Self {
        let kind = match &error {
            StorageError::Io { source, .. } | StorageError::NoNewFiles { source, .. } => source.kind(),
            StorageError::Damaged(_) | StorageError::Convert(_) | StorageError::Snapshot(_) => {
                io::ErrorKind::InvalidData
            }
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

/// Why a round of [`crate::Upkeep`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum UpkeepError {
    /// A file is known to be deleted or emptied, and its data could not be saved again.
    #[error(transparent)]
    Lost(io::Error),
    /// Files could not be examined or flushed. That is no sign of a loss.
    #[error(transparent)]
    Hindered(#[from] io::Error),
}

impl From<StorageError> for UpkeepError {
    fn from(error: StorageError) -> Self {
        Self::Hindered(error.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damage_is_told_from_an_error_of_the_disk() {
        let damaged = StorageError::damaged("a hole");
        assert!(damaged.is_damage() && is_damage_message(&damaged.to_string()));
        let passed_on = StorageError::Io { what: "read".to_owned(), source: damaged.into() };
        assert!(passed_on.is_damage() && is_damage_message(&passed_on.to_string()));
        for error in [
            StorageError::io("write", Path::new("x"))(io::ErrorKind::StorageFull.into()),
            StorageError::Stopped("No space left on device".to_owned()),
            StorageError::InUse(PathBuf::from("x")),
        ] {
            assert!(!error.is_damage() && !is_damage_message(&error.to_string()), "{error}");
        }
    }
}
