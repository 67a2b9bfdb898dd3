//! Who made a credential. The maker is stored in the credential's own record, so it costs no extra write and
//! is deleted with the credential.

use serde::{Deserialize, Serialize};

/// Maximum number of credentials in a chain. A longer chain loses entries from its middle.
const CHAIN_MAX: usize = 12;

/// The entities and credentials that led to a credential. The default means "unknown", as in the records of
/// earlier releases. The serialized field names are short because logins store a maker.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maker {
    /// The entity of the token that made the credential. If that token has no entity, this is the entity of the
    /// token's own maker. Empty if neither has one.
    #[serde(rename = "e", default, skip_serializing_if = "String::is_empty")]
    pub entity_id: String,
    /// The other entities that made credentials in the chain, such as a service's secret ID, and so could have
    /// used them.
    #[serde(rename = "b", default, skip_serializing_if = "Vec::is_empty")]
    pub earlier_entity_ids: Vec<String>,
    /// A human-readable name of the maker.
    #[serde(rename = "n", default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// IDs of the credentials that led to this one, each made with the one before it: accessors of tokens and
    /// secret IDs, and serial numbers. The credential can be found from any of them, even after the ones in
    /// between have ended.
    #[serde(rename = "c", default, skip_serializing_if = "Vec::is_empty")]
    pub chain: Vec<String>,
}

impl Maker {
    pub fn is_unknown(&self) -> bool {
        self.entity_id.is_empty() && self.chain.is_empty()
    }

    /// Returns the ID of the credential that was used directly, which is the last one in the chain.
    pub fn accessor(&self) -> Option<&str> {
        self.chain.last().map(String::as_str)
    }

    /// Returns the maker for anything that is made with the credential `id`, where `self` is the maker of
    /// `id`. An empty `id` adds nothing to the chain.
    #[must_use]
    pub fn through(&self, id: &str) -> Self {
        let mut chain = self.chain.clone();
        if !id.is_empty() {
            chain.push(id.to_owned());
        }
        if chain.len() > CHAIN_MAX {
            chain.remove(CHAIN_MAX / 2);
        }

        Self {
            entity_id: self.entity_id.clone(),
            earlier_entity_ids: self.earlier_entity_ids.clone(),
            name: String::new(),
            chain,
        }
    }

    /// Adds a second maker, such as an approver.
    pub fn join(&mut self, other: Self) {
        self.pass_to(&other.entity_id);
        self.chain.extend(other.chain);
        self.name = other.name;
    }

    /// Makes `entity_id` the maker's entity, and remembers the previous one among the earlier entities.
    pub(crate) fn pass_to(&mut self, entity_id: &str) {
        let earlier = std::mem::replace(&mut self.entity_id, entity_id.to_owned());
        let has_room = self.earlier_entity_ids.len() < CHAIN_MAX;
        let is_new = !earlier.is_empty() && self.ids().all(|id| *id != earlier);
        if has_room && is_new {
            self.earlier_entity_ids.push(earlier);
        }
    }

    /// Returns the IDs of all credentials in the chain, and of all entities.
    pub fn ids(&self) -> impl Iterator<Item = &String> {
        let entity_id = Some(&self.entity_id).filter(|id| !id.is_empty());
        self.chain.iter().chain(&self.earlier_entity_ids).chain(entity_id)
    }
}

/// Keeps accessors and names out of logs.
impl std::fmt::Debug for Maker {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Maker")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_chain_keeps_both_of_its_ends() {
        let last = (0..100).fold(Maker::default(), |maker, number| maker.through(&number.to_string()));
        assert_eq!(last.chain.join(" "), "0 1 2 3 4 5 94 95 96 97 98 99");
    }
}
