//! Protection from deletion. The protected paths are stored in the mount table, whose revision every deleting
//! transaction already requires.

use super::{Mount, MountTable};
use crate::error::Error;
use crate::shell::quoted;

impl MountTable {
    /// As [`Mount::check_deletable`], for the cluster's own objects.
    pub fn check_deletable(&self, path: &str) -> Result<(), Error> {
        check_unprotected(&self.protected, "", path)
    }
}

impl Mount {
    /// Refuses to delete a secret or an object that is protected, or lies in a folder that is.
    pub fn check_deletable(&self, path: &str) -> Result<(), Error> {
        check_unprotected(&self.record.protected, self.path(), path)
    }

    /// Refuses to destroy a key or a password if the mount itself is protected. `noun` names the object that
    /// holds the key or password.
    pub fn check_keys_deletable(&self, noun: &str) -> Result<(), Error> {
        // The empty path stands for the mount itself.
        if !self.record.protected.iter().any(String::is_empty) {
            return Ok(());
        }

        let path = self.path();
        let remedy = remedy(path);
        Err(Error::invalid(format!("{path} is protected from deletion, and so is this {noun}: {remedy}")))
    }

    /// Refuses to disable a mount that is protected, or that contains a protected path.
    pub fn check_disposable(&self) -> Result<(), Error> {
        if self.record.protected.is_empty() {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{} is protected from deletion, or a path in it is: 'conclave protect' lists them",
            self.path()
        )))
    }
}

/// Whether `path` is `folder` or lies below it. Neither may end in a slash.
pub fn is_at_or_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Refuses `path` if it is at or below one of the `protected` paths. The mount's own protection does not
/// count here.
fn check_unprotected(protected: &[String], mount_path: &str, path: &str) -> Result<(), Error> {
    let found = protected.iter().find(|folder| !folder.is_empty() && is_at_or_below(path, folder));
    let Some(path) = found.map(|folder| format!("{mount_path}{folder}")) else { return Ok(()) };
    Err(Error::invalid(format!("{path} is protected from deletion: {}", remedy(&path))))
}

fn remedy(path: &str) -> String {
    // If the path needs shell quotes, do not put the whole command in quotation marks too: readers would
    // confuse the two kinds of quotes.
    match quoted(path) {
        word if word == path => format!("'conclave unprotect {path}' allows it"),
        word => format!("to allow it, run: conclave unprotect {word}"),
    }
}
