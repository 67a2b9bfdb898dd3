//! The folder of a node that keeps nothing: that of `server -dev`, or of `storage "inmem"`.
//!
//! It is in `TMPDIR` or `/dev/shm`. If the node is killed, its encrypted data stays until the next such node
//! starts.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

const FOLDER_PREFIX: &str = "conclave-server-dev-";
/// A file that is locked while the server runs. It gets this name only once it is locked, so a folder in
/// which it is unlocked has no server.
const LOCK_FILE: &str = "running";
/// The fallback for containers whose own file system is read-only.
const SHARED_MEMORY: &str = "/dev/shm";

/// A temporary folder that is created on first use. Dropping this removes the folder with its files.
#[derive(Default)]
pub struct TemporaryFolder(Option<(TempDir, File)>);

impl TemporaryFolder {
    pub fn path(&mut self) -> Result<PathBuf, String> {
        if let Some((folder, _)) = &self.0 {
            return Ok(folder.path().to_owned());
        }

        let create_in = |parent: &Path| {
            remove_abandoned(parent);
            let folder = TempDir::with_prefix_in(FOLDER_PREFIX, parent)?;
            let lock = tempfile::NamedTempFile::new_in(&folder)?;
            lock.as_file().lock()?;
            io::Result::Ok((lock.persist(folder.path().join(LOCK_FILE))?, folder))
        };
        let made = create_in(&std::env::temp_dir())
            .or_else(|error| create_in(Path::new(SHARED_MEMORY)).or(Err(error)));
        let (lock, folder) = made.map_err(|error| {
            format!("no temporary folder can be made: {error}. Set TMPDIR to a writable one")
        })?;
        Ok(self.0.insert((folder, lock)).0.path().to_owned())
    }
}

/// Removes the folders of servers that no longer run. Test suites often kill their server, which then cannot
/// remove its own.
fn remove_abandoned(parent: &Path) {
    let is_ours = |entry: &fs::DirEntry| {
        entry.file_name().as_encoded_bytes().starts_with(FOLDER_PREFIX.as_bytes())
            && entry
                .metadata()
                .is_ok_and(|status| status.is_dir() && status.uid() == rustix::process::geteuid().as_raw())
    };
    let folders: Vec<PathBuf> = fs::read_dir(parent)
        .into_iter()
        .flatten()
        .flatten()
        .filter(is_ours)
        .map(|entry| entry.path())
        .collect();

    for folder in folders {
        if File::open(folder.join(LOCK_FILE)).is_ok_and(|lock| lock.try_lock().is_ok()) {
            // Another server may be removing it too.
            drop(fs::remove_dir_all(folder));
        }
    }
}
