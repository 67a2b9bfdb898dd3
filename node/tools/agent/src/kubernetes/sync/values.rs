//! The values that a Secret should have.

use std::collections::BTreeSet;

use conclave_proto::key_name;

use super::secret::Data;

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
        if key_name::suits_kubernetes(&key) {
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
