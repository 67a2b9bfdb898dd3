//! The user's folders, and files that only their owner may read.
//!
//! A new file inherits the access list of its folder. Windows' own `icacls` sets such lists, because the system
//! calls need `unsafe`. Access is checked only when a file is opened, so a file must be private from its start.

use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use conclave_proto::text_file;
use tempfile::{NamedTempFile, TempDir};

/// The security identifier that stands for the present owner of a file.
const OWNER_RIGHTS: &str = "S-1-3-4";
const DRAFT_PREFIX: &str = ".conclave-";

fn folder_in(variable: &str) -> Option<PathBuf> {
    std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute())
}

pub fn home_folder() -> Option<PathBuf> {
    folder_in("USERPROFILE")
}

/// Returns the local folder for settings. The settings include tokens, so they must not be in `APPDATA`, which a
/// roaming profile copies to a server.
pub fn config_folder() -> Option<PathBuf> {
    cache_folder()
}

pub fn cache_folder() -> Option<PathBuf> {
    folder_in("LOCALAPPDATA").or_else(|| Some(home_folder()?.join(r"AppData\Local")))
}

pub fn runtime_folders() -> Vec<PathBuf> {
    vec![std::env::temp_dir()]
}

pub fn prepare_cache(folder: &Path) -> io::Result<()> {
    create_private_folders(folder)
}

pub fn create_private_folder(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_ok() {
        return Err(io::ErrorKind::AlreadyExists.into());
    }

    // The folder gets its name only once it is private, so that an interruption leaves no open folder there.
    let mut draft = private_folder_beside(path, DRAFT_PREFIX)?;
    fs::rename(draft.path(), path)?;
    draft.disable_cleanup(true);
    Ok(())
}

pub fn create_private_folders(path: &Path) -> io::Result<()> {
    if let Some(parent) = path.parent() {
        fs::create_dir_all(parent)?;
    }
    match create_private_folder(path) {
        Err(_) if path.is_dir() => Ok(()),
        created => created,
    }
}

pub fn make_private(folder: &Path) -> io::Result<()> {
    // The access list is reset first, because entries that are not inherited would survive the next step.
    icacls(folder, &["/reset"])?;
    grant_only_to_user(folder, "(OI)(CI)F")
}

pub fn create_private_file(path: &Path) -> io::Result<File> {
    let folder = private_folder_beside(path, DRAFT_PREFIX)?;
    Ok(private_draft(&folder)?.persist_noclobber(path)?)
}

pub fn write_private(path: &Path, prefix: &str, content: &[u8]) -> io::Result<()> {
    let folder = private_folder_beside(path, prefix)?;
    let mut draft = private_draft(&folder)?;
    draft.write_all(content)?;
    draft.persist(path)?;
    Ok(())
}

fn private_folder_beside(path: &Path, prefix: &str) -> io::Result<TempDir> {
    let path = std::path::absolute(path)?;
    let folder = TempDir::with_prefix_in(prefix, path.parent().unwrap_or(&path))?;
    grant_only_to_user(folder.path(), "(OI)(CI)F")?;
    Ok(folder)
}

/// Creates a file in a private folder. The file gets its own access list, so that it stays private when it is moved.
fn private_draft(folder: &TempDir) -> io::Result<NamedTempFile> {
    let draft = NamedTempFile::new_in(folder)?;
    grant_only_to_user(draft.path(), "F")?;
    Ok(draft)
}

/// Replaces all inherited entries of an access list with one for this user. `rights` is in the syntax of `icacls`.
fn grant_only_to_user(path: &Path, rights: &str) -> io::Result<()> {
    // The file's owner is only the fallback, because the files of an elevated process belong to all administrators.
    let user = user_identifier().unwrap_or_else(|| OWNER_RIGHTS.to_owned());
    icacls(path, &["/inheritance:r", "/grant:r", &format!("*{user}:{rights}")])
}

/// Returns the user's security identifier. Unlike the user's name, it is ASCII in every code page.
fn user_identifier() -> Option<String> {
    let output =
        Command::new(system_program("whoami.exe")).args(["/user", "/fo", "csv", "/nh"]).output().ok()?;
    let line = String::from_utf8_lossy(&output.stdout);
    let identifier = line.trim().rsplit(',').next()?.trim_matches('"');
    identifier.starts_with("S-1-").then(|| identifier.to_owned())
}

fn icacls(path: &Path, arguments: &[&str]) -> io::Result<()> {
    let mut icacls = Command::new(system_program("icacls.exe"));
    let output = icacls.arg(std::path::absolute(path)?).args(arguments).stdin(Stdio::null()).output();
    let reason = match output {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!("icacls cannot close it to other users: {reason}")))
}

/// Opens a file for appending. Windows has no modes, so a new file inherits the access list of its folder.
pub fn open_to_append(path: &Path, _mode: u32) -> io::Result<File> {
    OpenOptions::new().create(true).append(true).open(path)
}

/// Does nothing, because Windows cannot sync a folder.
pub fn sync_folder(_folder: &Path) -> io::Result<()> {
    Ok(())
}

pub fn disk_bytes(_folder: &Path) -> Option<u64> {
    None
}

/// Each user of Windows has a temporary folder of their own, so no file counts as planted.
pub fn is_planted(_path: &Path, _file: &Metadata) -> bool {
    false
}

/// Whether Windows takes each `/`-separated part of a path literally. Windows also splits a path at `\`, reads `:` as a
/// drive or a stream, and drops dots and spaces that end a name.
pub fn is_literal_path(path: &str) -> bool {
    !path.contains(['\\', ':']) && !path.split('/').any(|name| name.ends_with(['.', ' ']))
}

/// Git for Windows runs each hook that exists.
pub fn is_executable(file: &Path) -> bool {
    file.is_file()
}

pub fn set_executable(_draft: &Path, _replaced: &Path) -> io::Result<()> {
    Ok(())
}

/// Git for Windows prints paths in UTF-8.
pub fn path_from_git(bytes: &[u8]) -> PathBuf {
    String::from_utf8_lossy(bytes).into_owned().into()
}

pub fn git_path(path: &Path) -> PathBuf {
    path.to_string_lossy().replace('\\', "/").into()
}

pub fn script_text(text: String) -> String {
    text.replace("\r\n", "\n")
}

/// Decodes text that Windows PowerShell has redirected. PowerShell writes UTF-16, or on request UTF-8, and puts a byte
/// order mark before both. Bytes without such a mark stay as they are.
pub fn to_utf8(bytes: Vec<u8>) -> Vec<u8> {
    match text_file::decode(&bytes) {
        Ok(text) => text.as_bytes().to_vec(),
        Err(_) => bytes,
    }
}

/// Returns the path of one of Windows' own programs. The PATH may have another one of that name, such as the
/// `whoami` of Git for Windows.
pub(super) fn system_program(name: &str) -> PathBuf {
    let windows = std::env::var_os("SystemRoot").unwrap_or_else(|| r"C:\Windows".into());
    Path::new(&windows).join("System32").join(name)
}
