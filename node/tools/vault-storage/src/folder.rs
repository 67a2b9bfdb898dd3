//! Reads Vault's file storage. The key `a/b` is the file `a/_b`, which contains the value in JSON.

use std::collections::BinaryHeap;
use std::path::Path;
use std::time::SystemTime;
use std::{fs, io};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

use crate::Error;
use crate::entry::{Sink, VALUE_BYTES_MAX};

/// Maximum number of names kept in memory for one folder. A larger folder is listed several times, so that it
/// is sorted in bounded memory.
const NAMES_MAX: usize = if cfg!(test) { 3 } else { 200_000 };

#[derive(Deserialize)]
struct StoredFile {
    #[serde(rename = "Value")]
    value: String,
}

/// Passes every entry below `root` to `sink`, in key order. Returns the time of the last change.
pub fn read(root: &Path, sink: Sink<'_>) -> Result<jiff::Timestamp, Error> {
    let keyring = root.join("core/_keyring");
    if !keyring.try_exists().map_err(|error| unreadable(&keyring, &error))? {
        let why = if root.join("vault.db").exists() {
            "it is the folder of Raft storage: import a snapshot, from `vault operator raft snapshot save FILE`"
        } else {
            "it has no core/_keyring: name the folder that is the path of `storage \"file\"` in Vault's configuration"
        };
        return Err(Error(why.to_owned()));
    }

    Ok(read_folder(root, "", sink)?.try_into().unwrap_or_default())
}

fn unreadable(path: &Path, error: &io::Error) -> Error {
    let remedy = match error.kind() {
        io::ErrorKind::NotFound => ": stop the server that writes there",
        io::ErrorKind::PermissionDenied => ": run the import as the owner of the files",
        _ => "",
    };
    Error(format!("cannot read {}: {error}{remedy}", path.display()))
}

/// Passes the entries below `folder` to `sink`, and returns the newest modification time.
fn read_folder(folder: &Path, prefix: &str, sink: Sink<'_>) -> Result<SystemTime, Error> {
    let failed = |error| unreadable(folder, &error);
    // Include the folder's own modification time, because deleting a file changes only that time.
    let mut newest = fs::metadata(folder).and_then(|found| found.modified()).map_err(failed)?;
    let mut last = String::new();
    loop {
        let names = names_after(folder, &last).map_err(failed)?;
        let is_last_batch = names.len() < NAMES_MAX;
        for name in names {
            let key = format!("{prefix}{name}");
            if !name.ends_with('/') {
                newest = newest.max(read_file(&folder.join(format!("_{name}")), &key, sink)?);
            } else if key != "lost+found/" && !key.starts_with('.') {
                newest = newest.max(read_folder(&folder.join(&name), &key, sink)?);
            }
            last = name;
        }
        if is_last_batch {
            return Ok(newest);
        }
    }
}

/// Returns the next `NAMES_MAX` names after `last`, sorted. They are spelled as in storage keys: files
/// without their underscore, and folders with a slash at the end.
fn names_after(folder: &Path, last: &str) -> io::Result<Vec<String>> {
    let mut names = BinaryHeap::new();
    for found in fs::read_dir(folder)? {
        let found = found?;
        let kind = found.file_type()?;
        let name =
            found.file_name().into_string().map_err(|_| io::Error::other("a name in it is not UTF-8"))?;
        let is_folder = kind.is_dir() || (kind.is_symlink() && fs::metadata(found.path())?.is_dir());
        let name = if is_folder { Some(name + "/") } else { name.strip_prefix('_').map(str::to_owned) };

        if let Some(name) = name
            && name.as_str() > last
        {
            names.push(name);
        }
        if names.len() > NAMES_MAX {
            names.pop();
        }
    }
    Ok(names.into_sorted_vec())
}

fn read_file(path: &Path, key: &str, sink: Sink<'_>) -> Result<SystemTime, Error> {
    let failed = |error| unreadable(path, &error);
    let refused = |why: &str| {
        Error(format!(
            "{} {why}: copy it again, or remove it if the old server does not need it",
            path.display()
        ))
    };

    let found = fs::metadata(path).map_err(failed)?;
    if !found.is_file() {
        return Err(refused("is not a regular file"));
    }
    if found.len() == 0 {
        // Vault treats an empty file as absent, but it could also be the result of a failed copy.
        return Err(refused(
            "is empty, so it was cut short by the copy or by a crash of the old server (`find -empty` lists all such files)",
        ));
    }
    if found.len() > VALUE_BYTES_MAX {
        return Err(refused(&format!("is larger than {} MiB", VALUE_BYTES_MAX >> 20)));
    }

    let stored = serde_json::from_slice::<StoredFile>(&fs::read(path).map_err(failed)?).ok();
    let value = stored.and_then(|stored| STANDARD.decode(stored.value).ok());
    let value = value.ok_or_else(|| refused("is damaged or cut short"))?;
    sink(key, &value)?;
    found.modified().map_err(failed)
}
