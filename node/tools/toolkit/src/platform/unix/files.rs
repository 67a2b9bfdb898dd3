//! The user's folders, and files that only their owner may read.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Metadata, OpenOptions, Permissions};
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

const PRIVATE_FOLDER: u32 = 0o700;
const PRIVATE_FILE: u32 = 0o600;
const OWNER_EXECUTES: u32 = 0o100;
const STICKY: u32 = 0o1000;

fn folder_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).filter(|path| !path.is_empty()).map(PathBuf::from)
}

pub fn home_folder() -> Option<PathBuf> {
    folder_in("HOME")
}

/// Returns the folder below which programs keep their settings.
pub fn config_folder() -> Option<PathBuf> {
    // Relative paths are ignored, because they would lead into a cloned repository.
    let absolute = |variable: &str| folder_in(variable).filter(|path| path.is_absolute());
    absolute("XDG_CONFIG_HOME").or_else(|| Some(absolute("HOME")?.join(".config")))
}

/// Returns the folder below which programs keep their caches.
pub fn cache_folder() -> Option<PathBuf> {
    folder_in("XDG_CACHE_HOME").or_else(|| Some(home_folder()?.join(".cache")))
}

/// Returns the folders for files that must not outlast this process, best first. The first ones are in memory.
pub fn runtime_folders() -> Vec<PathBuf> {
    folder_in("XDG_RUNTIME_DIR").into_iter().chain(["/dev/shm".into(), std::env::temp_dir()]).collect()
}

/// Ensures that other users cannot read the temporary files that are created below `folder`. Unix needs nothing
/// for this, because each temporary file has mode 0600.
pub fn prepare_cache(_folder: &Path) -> io::Result<()> {
    Ok(())
}

/// Creates a folder that only this user may enter. Fails if it exists.
pub fn create_private_folder(path: &Path) -> io::Result<()> {
    DirBuilder::new().mode(PRIVATE_FOLDER).create(path)
}

/// Creates a folder that only this user may enter, with its parents. An existing folder stays as it is.
pub fn create_private_folders(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(PRIVATE_FOLDER).create(path)
}

/// Closes an existing folder to all other users.
pub fn make_private(folder: &Path) -> io::Result<()> {
    fs::set_permissions(folder, Permissions::from_mode(PRIVATE_FOLDER))
}

/// Creates a file that only this user may read. Fails if it exists.
pub fn create_private_file(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create_new(true).mode(PRIVATE_FILE).open(path)
}

/// Replaces a file atomically with one that only this user may read. The temporary file's name begins with `prefix`.
pub fn write_private(path: &Path, prefix: &str, content: &[u8]) -> io::Result<()> {
    // The temporary file is readable only by its owner, and is removed if it cannot be put in place.
    let mut draft = NamedTempFile::with_prefix_in(prefix, path.parent().unwrap_or(Path::new(".")))?;
    draft.write_all(content)?;
    draft.persist(path)?;
    Ok(())
}

/// Opens a file for appending. A new file gets `mode`.
pub fn open_to_append(path: &Path, mode: u32) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).mode(mode).open(path)
}

/// Makes the renames in a folder durable.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// Returns the size of the disk that has `folder`, if it is known.
pub fn disk_bytes(folder: &Path) -> Option<u64> {
    let disk = rustix::fs::statvfs(folder).ok()?;
    Some(disk.f_blocks.saturating_mul(disk.f_frsize))
}

/// Whether `file`, which is at `path`, is another user's file in a folder that all users share, such as `/tmp`.
pub fn is_planted(path: &Path, file: &Metadata) -> bool {
    let folder = path.parent().and_then(|folder| folder.metadata().ok());
    file.uid() != rustix::process::geteuid().as_raw()
        && folder.is_some_and(|folder| folder.mode() & STICKY != 0)
}

/// Whether the system takes each `/`-separated part of a relative path literally, as a name. Only Windows gives
/// other characters a meaning.
pub fn is_literal_path(_path: &str) -> bool {
    true
}

/// Whether git would run this file as a hook.
pub fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|metadata| metadata.permissions().mode() & OWNER_EXECUTES != 0)
}

/// Makes `draft` executable. It gets the other permissions of the file that it will replace, if there is one.
pub fn set_executable(draft: &Path, replaced: &Path) -> io::Result<()> {
    let mode = replaced.metadata().map_or(0o755, |metadata| metadata.permissions().mode() | OWNER_EXECUTES);
    fs::set_permissions(draft, Permissions::from_mode(mode))
}

/// Converts a path that git has printed.
pub fn path_from_git(bytes: &[u8]) -> PathBuf {
    OsStr::from_bytes(bytes).into()
}

/// Spells a path as git and its shell do.
pub fn git_path(path: &Path) -> PathBuf {
    path.to_owned()
}

/// Undoes the conversion of line ends that git applies on this system when it checks a script out.
pub fn script_text(text: String) -> String {
    text
}

/// Undoes the encoding that this system's shell applies when it redirects a text to a file or a pipe.
pub fn to_utf8(bytes: Vec<u8>) -> Vec<u8> {
    bytes
}
