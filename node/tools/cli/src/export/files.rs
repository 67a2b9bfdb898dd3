//! Writes each secret to a JSON file that only its owner can read.
//!
//! Binary data is in the field `value`, in base64, and a deleted secret has no file. A folder named `a.json`
//! becomes `a%2Ejson`, so that the secret `a` can lie beside it.

use std::fs;
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use conclave_client::{Client, Request};
use conclave_proto::path::SecretPath;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};
use conclave_toolkit::platform;

use super::read;
use super::summary::Outcome;
use crate::command::kv::references::has_references;

pub struct Files {
    folder: PathBuf,
    is_dry_run: bool,
}

impl Files {
    /// Prepares `folder` for the export. The folder must be new or empty, so that it has no link that leads
    /// elsewhere, and no file of a secret that was deleted since an earlier export.
    pub fn new(folder: PathBuf, is_dry_run: bool) -> Result<Self, Failure> {
        let unusable =
            |error: io::Error| Failure::local(format!("cannot export to {}: {error}", folder.display()));
        let expect_empty = || match fs::read_dir(&folder).map(|mut entries| entries.next()) {
            Ok(Some(_)) => Err(unusable(io::Error::other("it is not empty: name a new folder"))),
            Err(error) if error.kind() != ErrorKind::NotFound => Err(unusable(error)),
            _ => Ok(()),
        };
        expect_empty()?;

        if !is_dry_run {
            platform::create_private_folders(&folder).map_err(unusable)?;
            platform::make_private(&folder).map_err(unusable)?;
            // Check again, because other users may have been able to write there until now.
            expect_empty()?;
        }
        Ok(Self { folder, is_dry_run })
    }

    /// Exports the current version of one secret to its file.
    pub async fn secret(&self, client: &Client, secret: &Location) -> Result<Outcome, Failure> {
        // No name that a server lists may lead out of the folder.
        let name = SecretPath::parse(&secret.shown()).map_err(|error| Failure::refused(error.to_string()))?;
        let Some(data) = read(client, Request::get(secret.path(Kind::Data))).await? else {
            return Ok(Outcome::Nothing);
        };
        let fields = if secret.version() == Version::Two { &data["data"] } else { &data };

        // Without the escape, the folder `a.json` would collide with the file of the secret `a`.
        let relative = name.as_str().replace(".json/", "%2Ejson/") + ".json";
        if !platform::is_literal_path(&relative) {
            return Err(Failure::refused(
                "on this system the secret's name cannot be that of a file: save it with 'conclave kv get'",
            ));
        }

        let file = self.folder.join(relative);
        if !self.is_dry_run {
            write(&file, &format!("{fields:#}\n")).map_err(|error| match error.kind() {
                ErrorKind::AlreadyExists | ErrorKind::InvalidFilename | ErrorKind::NotADirectory => Failure::refused(
                    "on this file system its name is too long, or the same as another: save it with 'conclave kv get'",
                ),
                _ => Failure::local(format!("cannot write {}: {error}", file.display())),
            })?;
        }

        let mut notes = Vec::new();
        if has_references(&data) {
            notes.push("exported with the present values in place of its references".to_owned());
        }
        Ok(Outcome::Written(notes))
    }
}

/// Creates a file atomically. Fails if the file exists.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let folder = path.parent().unwrap_or(path);
    platform::create_private_folders(folder)?;
    let mut file = tempfile::NamedTempFile::new_in(folder)?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_data()?;
    file.persist_noclobber(path).map(drop).map_err(|failed| failed.error)
}
