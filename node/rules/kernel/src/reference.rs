//! References from a record to things that it depends on. `sys/doctor` reports each reference whose target is
//! gone.

#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(any(test, feature = "testing"), derive(Debug))]
pub enum Reference {
    /// An ACL policy, by its name in any spelling.
    Policy(String),
    /// A mount, by its path (`eu/`, `auth/userpass/`), uuid or accessor.
    Mount(String),
    /// An entity, by its ID.
    Entity(String),
    /// A group, by its ID.
    Group(String),
    /// Any other object. The record's owner looks it up as a request would, because only the owner knows the
    /// defaults and aliases.
    Object {
        /// The word for this kind of object in messages, such as "issuer" or "connection".
        noun: &'static str,
        /// The object's full API path, as the trash would list it.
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
