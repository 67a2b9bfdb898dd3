//! The values that a Secret should have.

use std::collections::BTreeSet;

use super::secret::Data;

const KEY_BYTES_MAX: usize = 253;

#[derive(Default)]
pub struct Values {
    pub(super) data: Data,
    /// The keys that were left out, because Kubernetes would refuse the whole Secret for one of them.
    pub(super) refused_keys: BTreeSet<String>,
    /// The keys whose values change by themselves.
    pub countdowns: Vec<&'static str>,
}

impl Values {
    pub fn insert(&mut self, key: String, value: Vec<u8>) {
        if is_valid_key(&key) {
            self.data.insert(key, value);
        } else {
            self.refused_keys.insert(key);
        }
    }

    /// Whether `other` has the same keys, and the same values except for countdowns.
    pub(super) fn matches(&self, other: &Data) -> bool {
        let is_same = |(key, value): (&String, &Vec<u8>)| {
            other.get(key).is_some_and(|other| other == value || self.countdowns.contains(&key.as_str()))
        };
        self.data.len() == other.len() && self.data.iter().all(is_same)
    }
}

/// Applies Kubernetes' rule for the keys of Secrets, which become the names of files.
fn is_valid_key(key: &str) -> bool {
    (1..=KEY_BYTES_MAX).contains(&key.len())
        && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
        && key != "."
        && !key.starts_with("..")
}
