//! The responses to list requests.

use std::collections::BTreeMap;

use crate::Response;

#[derive(Response)]
pub struct Keys {
    /// The names. The name of a folder ends in a slash.
    pub keys: Vec<String>,
}

#[derive(Response)]
pub struct KeysWithInfo<T> {
    pub keys: Vec<String>,
    /// Details, by name.
    pub key_info: BTreeMap<String, T>,
}

/// Collects entries into a response. `keys` keeps the order of the iterator.
impl<T> FromIterator<(String, T)> for KeysWithInfo<T> {
    fn from_iter<I: IntoIterator<Item = (String, T)>>(entries: I) -> Self {
        let (keys, key_info) = entries.into_iter().map(|(key, info)| (key.clone(), (key, info))).unzip();
        Self { keys, key_info }
    }
}

/// The response to a scan. If nothing is found, it is an empty object.
#[derive(Response)]
pub struct Scanned<T> {
    #[api(flatten)]
    pub found: Option<T>,
}
