//! `sys/projects/NAME/activity`: who has changed what in a project.

use conclave_schema::{Choice, OneOf, Request, Response};

use super::Role;
use crate::kv::{ChangedFields, RenamedField};

#[derive(Default, Request)]
#[api(client)]
pub struct ActivityQuery {
    /// Only the changes of this environment.
    pub environment: Option<String>,
    /// Only the changes since this time, in RFC 3339.
    pub since: Option<String>,
    /// The size of the page, up to 500. Default: 50.
    pub limit: Option<u64>,
    /// The value of `next` on the previous page.
    pub after: Option<String>,
}

#[derive(Response)]
pub struct ProjectActivity {
    /// The changes, the newest first.
    pub entries: Vec<ActivityEntry>,
    /// The value of `after` for the next page; null on the last.
    pub next: Option<String>,
}

#[derive(Response)]
pub struct ActivityEntry {
    pub time: String,
    /// The author of the change. Null if the author is not recorded.
    pub by: Option<String>,
    pub kind: OneOf<ActivityKind>,
    pub action: OneOf<ActivityAction>,
    /// The environment that has changed. Null for a change of the whole project.
    pub environment: Option<String>,
    /// The name of what has changed. For a secret, its path below the environment.
    pub name: String,
    /// A secret's path, with its mount.
    #[api(omit_empty)]
    pub path: Option<String>,
    /// The secret's version that was written, deleted or restored.
    #[api(omit_empty)]
    pub version: Option<u64>,
    /// The keys that differ from the version before. Absent if either version is gone, or the keys are hidden from the caller.
    #[api(omit_empty)]
    pub keys: Option<ChangedFields>,
    /// The key that was renamed, if the version changes nothing else. `keys` has the two names as removed and added.
    #[api(omit_empty)]
    pub renamed: Option<RenamedField>,
    /// For a share of one of the project's secrets with another project: the receiver, as `PROJECT/ENV`.
    #[api(omit_empty)]
    pub shared_with: Option<String>,
    /// The role that a member or group has got.
    #[api(omit_empty)]
    pub role: Option<OneOf<Role>>,
    /// The team or group that a member has joined or left.
    #[api(omit_empty)]
    pub via: Option<String>,
    /// The settings of a project or environment that have changed.
    #[api(omit_empty)]
    pub settings: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ActivityKind {
    Secret,
    Member,
    Group,
    Service,
    Share,
    Environment,
    Project,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum ActivityAction {
    Added,
    Changed,
    /// A secret's current version was deleted or destroyed. Its other versions stay.
    Deleted,
    Removed,
    Restored,
    /// A member was offboarded, and so has lost their role.
    Offboarded,
    /// The value of a key was declared leaked. `name` is the key.
    Leaked,
}

impl ActivityEntry {
    /// Describes the change for people, without its author, time and environment. `quote` escapes the names
    /// that users have chosen.
    pub fn describe(&self, quote: impl Fn(&str) -> String) -> String {
        let list = |names: &[String]| Vec::from_iter(names.iter().map(|name| quote(name))).join(", ");
        let name =
            quote(if self.name.is_empty() { self.path.as_deref().unwrap_or_default() } else { &self.name });

        if self.action == ActivityAction::Leaked {
            return format!("declared a value of {name} leaked");
        }
        if let Some(RenamedField { from, to }) = &self.renamed {
            return format!("renamed {} to {} in {name}", quote(from), quote(to));
        }
        if let Some(keys) = &self.keys {
            let mut parts = Vec::new();
            for (verb, names) in
                [("added", &keys.added), ("changed", &keys.changed), ("removed", &keys.removed)]
            {
                if !names.is_empty() {
                    parts.push(format!("{verb} {}", list(names)));
                }
            }
            if !parts.is_empty() {
                return format!("{} in {name}", parts.join("; "));
            }
            if self.action == ActivityAction::Changed {
                return format!("saved the secret {name} with the same keys and values");
            }
        }

        let mut text = format!("{} the {} {name}", self.action.as_str(), self.kind.as_str());
        if let Some(role) = &self.role {
            let link = if self.action == ActivityAction::Changed { "to" } else { "as" };
            text += &format!(" {link} {}", role.as_str());
        }
        if let Some(receiver) = &self.shared_with {
            text += &format!(" with {}", quote(receiver));
        }
        if let Some(via) = &self.via {
            text += &format!(" through {}", quote(via));
        }
        if !self.settings.is_empty() {
            text += &format!(": {}", list(&self.settings));
        }
        text
    }
}
