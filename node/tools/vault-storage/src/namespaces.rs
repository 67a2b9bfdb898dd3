//! Namespaces. Each repeats the root's storage layout below `namespaces/UUID/`. In OpenBao, each also lists
//! its children.

use crate::Error;
use crate::entry::Entry;

pub const FOLDER: &str = "namespaces/";
pub const CHILDREN: &str = "core/namespaces/";
pub const ROOT_ID: &str = "root";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Namespace {
    /// The namespace's path, such as `a/b/`, or empty for the root. If its name cannot be read, this is its
    /// folder in the storage.
    pub path: String,
    /// The ID that the namespace's tokens and leases end in. Empty if its name cannot be read.
    pub id: String,
    pub uuid: String,
    /// The number of entries in the namespace, not counting those of its children.
    pub keys: u64,
}

impl Namespace {
    pub(crate) fn root() -> Self {
        Self { path: String::new(), id: ROOT_ID.to_owned(), uuid: String::new(), keys: 0 }
    }

    /// Describes a namespace whose name cannot be read, because it belongs to Vault Enterprise or lies below
    /// a namespace that stays sealed.
    pub(crate) fn unnamed(uuid: &str, keys: u64) -> Self {
        Self { path: format!("{FOLDER}{uuid}/"), id: String::new(), uuid: uuid.to_owned(), keys }
    }

    /// Parses an entry of a namespace's list of children. Returns `None` if it is not in OpenBao's format.
    pub(crate) fn parse(stored: &Entry) -> Option<Self> {
        let json = stored.json().ok()?;
        let text = |name: &str| json[name].as_str().filter(|text| !text.is_empty()).map(str::to_owned);
        Some(Self { path: text("path")?, id: text("id")?, uuid: text("uuid")?, keys: 0 })
    }

    /// Returns the prefix of the namespace's storage keys.
    pub(crate) fn prefix(&self) -> String {
        if self.uuid.is_empty() { String::new() } else { format!("{FOLDER}{}/", self.uuid) }
    }
}

/// Returns the UUID of the namespace that owns this storage key, or an empty string for the root.
pub fn owner(key: &str) -> &str {
    key.strip_prefix(FOLDER).and_then(|rest| rest.split_once('/')).map_or("", |(uuid, _)| uuid)
}

/// Converts a name that a user has typed to a namespace's path: `a/b/`, or empty for the root.
pub fn canonical(name: &str) -> String {
    match name.trim().trim_matches('/') {
        "" | ROOT_ID => String::new(),
        name => format!("{name}/"),
    }
}

pub fn not_found(path: &str, all: &[Namespace]) -> Error {
    let named = all.iter().filter(|one| !one.id.is_empty() && !one.path.is_empty());
    let names: Vec<&str> = [ROOT_ID].into_iter().chain(named.map(|one| one.path.as_str())).collect();
    let others = match all.len() - names.len() {
        0 => String::new(),
        count => format!(
            ". {count} more are below a namespace with its own seal, or of Vault Enterprise, which is not supported"
        ),
    };
    Error(format!("it has no namespace {path}: choose one of {}{others}", names.join(", ")))
}
