//! A folder for a command's files, which exists only while this process does.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform::{self, Guard};

const FOLDER_PREFIX: &str = "conclave-run-";
/// The file in each folder that its `run` keeps locked. No variable has this name.
const LOCK: &str = ".lock";

/// A folder that only this user may enter. It is removed when this is dropped, or when this process is killed.
pub struct PrivateFolder {
    path: PathBuf,
    lock: Option<File>,
    _guard: Option<Guard>,
}

impl PrivateFolder {
    /// Creates the folder in the first place that allows it. Places in memory come first.
    pub fn create() -> Result<Self, Failure> {
        let mut problems = Vec::new();
        for place in platform::runtime_folders() {
            match Self::create_in(&place) {
                Ok(folder) => return Ok(folder),
                Err(error) => problems.push(format!("{}: {error}", place.display())),
            }
        }
        Err(Failure::local(format!(
            "cannot create a folder for the command's files ({}). Set XDG_RUNTIME_DIR to a folder that you may write",
            problems.join("; ")
        )))
    }

    fn create_in(place: &Path) -> io::Result<Self> {
        remove_abandoned(place);
        let name = format!("{FOLDER_PREFIX}{}", hex::encode(rand::random::<[u8; 12]>()));
        let path = std::path::absolute(place.join(name))?;
        platform::create_private_folder(&path)?;
        let mut folder = Self { _guard: Guard::removing(&path), path, lock: None };

        // The lock gets its name only once it is held, so that no other run takes the folder for abandoned.
        let draft = folder.path.join(".new");
        let lock = File::create_new(&draft)?;
        if lock.try_lock().is_ok() {
            fs::rename(draft, folder.path.join(LOCK))?;
        }
        folder.lock = Some(lock);
        Ok(folder)
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, content: &str) -> io::Result<String> {
        let path = self.path.join(name);
        platform::write_private(&path, ".new", content.as_bytes())?;
        path.into_os_string().into_string().map_err(|_| io::Error::other("its path is not UTF-8"))
    }
}

impl Drop for PrivateFolder {
    fn drop(&mut self) {
        self.lock = None;
        if let Err(error) = fs::remove_dir_all(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            eprintln!("Warning: cannot remove {}, which has secrets: {error}", self.path.display());
        }
    }
}

/// Removes the folders of this user's earlier runs that were killed together with their guards.
fn remove_abandoned(place: &Path) {
    for entry in fs::read_dir(place).into_iter().flatten().flatten() {
        let path = entry.path();
        if entry.file_name().to_string_lossy().starts_with(FOLDER_PREFIX)
            && entry
                .metadata()
                .is_ok_and(|metadata| metadata.is_dir() && !platform::is_planted(&path, &metadata))
            && File::open(path.join(LOCK)).is_ok_and(|lock| lock.try_lock().is_ok())
        {
            let _tried_again_by_the_next_run = fs::remove_dir_all(path);
        }
    }
}
