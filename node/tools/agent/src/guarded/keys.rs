//! The guarded keys of a command, and how they travel with its variables.

use std::collections::BTreeSet;

use conclave_api::guarded::{Destination, GuardedKey, is_placeholder};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The name of the entry that lists a command's guarded keys among its variables. So a command is restarted when the
/// hosts of a key change, and gets the earlier keys back with the earlier variables. No real variable has `=` in its name.
const ENTRY: &str = "guarded=keys";

/// What the proxy must know of a guarded key. The times of the key are left out, because they must cause no restart.
#[derive(Clone, Serialize, Deserialize)]
pub struct Key {
    pub name: String,
    pub placeholder: String,
    pub use_path: String,
    pub destination: Destination,
}

impl Key {
    /// Converts the guarded keys that the cluster lists with a secret.
    pub fn from_listed(listed: Vec<GuardedKey>) -> Vec<Self> {
        let usable = listed.into_iter().filter(|key| is_placeholder(&key.placeholder));
        usable
            .map(|GuardedKey { key, placeholder, use_path, destination, .. }| Self {
                name: key,
                placeholder,
                use_path,
                destination,
            })
            .collect()
    }
}

/// Returns the hosts of all keys, each with its port.
pub fn hosts(keys: &[Key]) -> BTreeSet<&str> {
    keys.iter().flat_map(|key| &key.destination.hosts).map(String::as_str).collect()
}

/// Adds an entry to `variables` that lists those of `keys` whose placeholder is in one of the variables.
pub fn attach(variables: &mut Vec<(String, String)>, mut keys: Vec<Key>) {
    variables.retain(|(name, _)| name != ENTRY);
    keys.retain(|key| variables.iter().any(|(_, value)| value.contains(&key.placeholder)));
    if !keys.is_empty() {
        variables.push((ENTRY.to_owned(), json!(keys).to_string()));
    }
}

/// Separates the real variables from the keys that [`attach`] has added.
pub fn detach(variables: &[(String, String)]) -> (Vec<(String, String)>, Vec<Key>) {
    let (entries, real): (Vec<_>, Vec<_>) = variables.iter().cloned().partition(|(name, _)| name == ENTRY);
    let keys = entries.first().and_then(|(_, list)| serde_json::from_str(list).ok());
    (real, keys.unwrap_or_default())
}

#[cfg(test)]
pub(super) fn example(name: &str, preset: &str, host: &str) -> Key {
    Key {
        name: name.to_owned(),
        placeholder: format!("conclave-{name}"),
        use_path: "secret/use/shop/dev/app".to_owned(),
        destination: Destination {
            preset: preset.to_owned(),
            hosts: vec![host.to_owned()],
            ..Destination::default()
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_gets_the_keys_of_its_variables_and_none_that_a_field_claims() {
        let real = ("HEADER".to_owned(), "Bearer conclave-A".to_owned());
        let forged = (ENTRY.to_owned(), json!([example("C", "", "c.example:443")]).to_string());
        let mut variables = vec![forged, real.clone()];
        attach(&mut variables, vec![example("A", "", "a.example:443"), example("B", "", "b.example:443")]);

        let (variables, keys) = detach(&variables);
        assert_eq!(variables, [real]);
        assert_eq!(hosts(&keys), BTreeSet::from(["a.example:443"]));
    }
}
