//! Folders whose secrets change only with approval. The list is stored in the mount table. So every write
//! already requires the revision of the list that it was checked against, and needs no further read.

use std::borrow::Cow;

use conclave_faults::{Bug, planted};

use super::{Mount, ResolvedPath, is_at_or_below};
use crate::error::Error;
use crate::shell::quoted;

/// Returns the command that proposes `change` for the secret at `path` in an environment's `folder`. Both
/// paths are relative to the mount.
pub fn propose_command(folder: &str, path: &str, change: &str) -> String {
    let secret = quoted(&if path == folder { format!("{path}/.") } else { path.to_owned() });
    format!("conclave project propose {secret} {change} -reason=TEXT")
}

impl ResolvedPath<'_> {
    /// Returns a note that changes of the secret need approval, if they do. Without it, a report of rights
    /// would promise a write that is refused.
    pub fn approval_note(&self) -> Option<String> {
        let (mount, secret) = self.secret()?;
        let folder = mount.approval_folder(secret)?;
        Some(format!(
            "changes of values need approval in {folder}: ask for it with 'conclave project propose'"
        ))
    }
}

impl Mount {
    fn approval_folder(&self, path: &str) -> Option<&str> {
        self.record.approval_folders.iter().map(String::as_str).find(|folder| is_at_or_below(path, folder))
    }

    pub fn needs_approval(&self, path: &str) -> bool {
        self.approval_folder(path).is_some()
    }

    /// Refuses to change the values of a secret without approval.
    pub fn check_changeable(&self, path: &str) -> Result<(), Error> {
        self.check_approved(path, "KEY=VALUE")
    }

    /// Refuses a change that needs approval. `change` holds the arguments of `project propose` that the error
    /// message suggests.
    pub fn check_approved(&self, path: &str, change: &str) -> Result<(), Error> {
        let Some(folder) = self.approval_folder(path) else { return Ok(()) };
        if planted::is(Bug::ApprovalSkipped) {
            return Ok(());
        }

        Err(Error::refused(format!(
            "changes need approval in {folder}. To ask for it, run: {}",
            propose_command(folder, path, change)
        )))
    }

    /// Refuses an operation that would change values which need approval, and that cannot be proposed. `path`
    /// is the affected secret, or `None` for the whole mount. `act` names the operation in the error message.
    pub fn check_no_approval(&self, path: Option<&str>, act: &str) -> Result<(), Error> {
        let folder = match path {
            Some(path) => self.approval_folder(path),
            None => self.record.approval_folders.first().map(String::as_str),
        };
        let Some(folder) = folder else { return Ok(()) };

        Err(Error::refused(format!(
            "changes need approval in {}{folder}: before {act}, an administrator must turn that off with 'conclave project update'",
            self.path()
        )))
    }

    /// Returns the mount without its approval folders, for a change that is approved or that the cluster
    /// makes by itself. The result must not be stored.
    pub fn approved(&self) -> Cow<'_, Self> {
        let mut mount = Cow::Borrowed(self);
        if !self.record.approval_folders.is_empty() {
            mount.to_mut().record.approval_folders.clear();
        }
        mount
    }
}
