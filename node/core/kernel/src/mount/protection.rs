//! Protection from deletion. It is a part of the mount table, so every transaction that deletes already requires it.

use super::{Mount, MountTable};
use crate::error::Error;
use crate::shell::quoted;

impl MountTable {
    /// As [`Mount::check_deletable`], for the cluster's own objects.
    pub fn check_deletable(&self, path: &str) -> Result<(), Error> {
        check(&self.protected, "", path)
    }
}

impl Mount {
    /// Refuses to delete a secret or an object that is protected, or lies in a folder that is.
    pub fn check_deletable(&self, path: &str) -> Result<(), Error> {
        check(&self.record.protected, self.path(), path)
    }

    /// Refuses to lose a key or a password of a protected mount. `noun` names what has it.
    pub fn check_keys_deletable(&self, noun: &str) -> Result<(), Error> {
        if !self.record.protected.iter().any(String::is_empty) {
            return Ok(());
        }
        let (path, remedy) = (self.path(), remedy(self.path()));
        Err(Error::invalid(format!("{path} is protected from deletion, and so is this {noun}: {remedy}")))
    }

    /// Refuses to disable a mount that is protected, or has anything that is.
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

/// Neither path ends in a slash.
pub fn is_at_or_below(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn check(protected: &[String], mount_path: &str, path: &str) -> Result<(), Error> {
    let found = protected.iter().find(|folder| !folder.is_empty() && is_at_or_below(path, folder));
    let Some(path) = found.map(|folder| format!("{mount_path}{folder}")) else { return Ok(()) };
    Err(Error::invalid(format!("{path} is protected from deletion: {}", remedy(&path))))
}

fn remedy(path: &str) -> String {
    // Within quotation marks, the quotes of a name would be taken for their end.
    match quoted(path) {
        word if word == path => format!("'conclave unprotect {path}' allows it"),
        word => format!("to allow it, run: conclave unprotect {word}"),
    }
}
