//! Protection from deletion. It is a part of the mount's record, so every transaction that deletes already requires it.

use super::Mount;
use crate::error::Error;
use crate::shell::quoted;

impl Mount {
    /// Refuses to delete a secret that is protected, or lies in a folder that is.
    pub fn check_deletable(&self, secret: &str) -> Result<(), Error> {
        let covers = |protected: &&String| {
            !protected.is_empty()
                && secret
                    .strip_prefix(*protected)
                    .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.record.protected.iter().find(covers).map_or(Ok(()), |protected| {
            let path = format!("{}{protected}", self.path());
            // Within quotation marks, the quotes of a name would be taken for their end.
            let remedy = match quoted(&path) {
                word if word == path => format!("'conclave unprotect {path}' allows it"),
                word => format!("to allow it, run: conclave unprotect {word}"),
            };
            Err(Error::invalid(format!("{path} is protected from deletion: {remedy}")))
        })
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
