//! What a record names and needs. `sys/doctor` reports each reference whose target is gone.

#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "testing"), derive(Debug))]
pub enum Reference {
    /// An ACL policy, by its name in any spelling.
    Policy(String),
    /// A mount, by its path (`eu/`, `auth/userpass/`), uuid or accessor.
    Mount(String),
    /// By ID.
    Entity(String),
    /// By ID.
    Group(String),
    /// Anything else. The record's owner looks it up as a request would, since only it knows defaults and aliases.
    Object {
        /// For operators: "issuer", "connection".
        noun: &'static str,
        /// Its whole API path, as the trash would list it.
        path: String,
        exists: bool,
    },
}

impl Reference {
    pub fn object(noun: &'static str, path: String, exists: bool) -> Self {
        Self::Object { noun, path, exists }
    }

    pub fn policies<'n>(names: impl IntoIterator<Item = &'n String>) -> Vec<Self> {
        names.into_iter().cloned().map(Self::Policy).collect()
    }
}
