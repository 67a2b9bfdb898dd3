//! Folders whose secrets change only with approval. They are a part of the mount table, so every write already requires the list
//! that it was judged by, and no write reads another record for it.

use std::borrow::Cow;

use conclave_faults::{Bug, planted};

use super::{Mount, is_at_or_below};
use crate::error::Error;
use crate::shell::quoted;

/// The command that proposes `change` for the secret at `path` in an environment's `folder`, both below the mount.
pub fn propose_command(folder: &str, path: &str, change: &str) -> String {
    let secret = quoted(&if path == folder { format!("{path}/.") } else { path.to_owned() });
    format!("conclave project propose {secret} {change} -reason=TEXT")
}

impl Mount {
    fn approval_folder(&self, path: &str) -> Option<&str> {
        self.record.approval_folders.iter().map(String::as_str).find(|folder| is_at_or_below(path, folder))
    }

    pub fn needs_approval(&self, path: &str) -> bool {
        self.approval_folder(path).is_some()
    }

    /// For reports of rights, which would else promise a write that is refused.
    pub fn approval_note(&self, path: &str) -> Option<String> {
        let folder = self.approval_folder(path)?;
        Some(format!(
            "changes of values need approval in {folder}: ask for it with 'conclave project propose'"
        ))
    }

    /// Refuses to change the values of a secret without approval.
    pub fn check_changeable(&self, path: &str) -> Result<(), Error> {
        self.check_approved(path, "KEY=VALUE")
    }

    /// The same for an act that `project propose` names by the arguments `change`.
    pub fn check_approved(&self, path: &str, change: &str) -> Result<(), Error> {
        let folder = self.approval_folder(path).filter(|_| !planted::is(Bug::ApprovalSkipped));
        let Some(folder) = folder else { return Ok(()) };
        Err(Error::refused(format!(
            "changes need approval in {folder}. To ask for it, run: {}",
            propose_command(folder, path, change)
        )))
    }

    /// Refuses an act that would change such values, and that cannot be proposed. `path`: its secret; `None`: the whole mount.
    pub fn check_no_approval(&self, path: Option<&str>, act: &str) -> Result<(), Error> {
        let first = self.record.approval_folders.first().map(String::as_str);
        let Some(folder) = path.map_or(first, |path| self.approval_folder(path)) else { return Ok(()) };
        Err(Error::refused(format!(
            "changes need approval in {}{folder}: before {act}, an administrator must turn that off with 'conclave project update'",
            self.path()
        )))
    }

    /// The mount for a change that is approved, or that the cluster makes by itself. It must not be stored.
    pub fn approved(&self) -> Cow<'_, Self> {
        let mut mount = Cow::Borrowed(self);
        if !self.record.approval_folders.is_empty() {
            mount.to_mut().record.approval_folders.clear();
        }
        mount
    }
}
