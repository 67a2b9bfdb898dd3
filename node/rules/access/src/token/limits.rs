//! What a created token keeps of its maker's rights and denials.

use std::collections::BTreeSet;

use conclave_faults::{Bug, planted};
use serde::{Deserialize, Serialize};

use super::narrow::Narrow;
use crate::identity::ResolvedEntity;

/// The limits of a token beyond its list of policies. The default, which is none, is not stored.
#[derive(Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Limits {
    /// `None` for a login, for a token without an entity, and for one that an earlier release or another server created.
    #[serde(rename = "b", skip_serializing_if = "Option::is_none")]
    pub breadth: Option<Breadth>,
    /// The policies of which the token has only the denials, because its maker had these policies. Sorted.
    #[serde(rename = "d", skip_serializing_if = "Vec::is_empty")]
    pub denying: Vec<String>,
    /// The names by which resource policies could deny the maker, if the token does not have these names itself.
    #[serde(rename = "n", skip_serializing_if = "Vec::is_empty")]
    pub denied_names: Vec<String>,
    /// The token's policies that the user or role of its login got after that login. Like the policies of the login
    /// itself, the token loses them when the user or role does.
    #[serde(rename = "l", skip_serializing_if = "Vec::is_empty")]
    pub later_policies: Vec<String>,
    /// Set for a [narrow token](super::narrow), which also has a ceiling.
    #[serde(rename = "w", skip_serializing_if = "Option::is_none")]
    pub narrow: Option<Box<Narrow>>,
}

/// Which policies a created token has beside its own.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Breadth {
    /// None: its policies were named. Its entity only names its owner, and gives it denials.
    Ceiling,
    /// Those of its entity.
    Entity,
    /// Those of its entity, and whichever its login has at the moment.
    Login,
}

impl Limits {
    pub fn has_ceiling(&self) -> bool {
        self.breadth == Some(Breadth::Ceiling) && !planted::is(Bug::CeilingIgnored)
    }

    /// Whether a node that does not know these limits would give the token more rights.
    pub fn narrow_rights(&self) -> bool {
        self.has_ceiling() || !self.denying.is_empty() || !self.denied_names.is_empty()
    }

    /// Returns the policies that the token has from its entity.
    pub fn identity_policies<'e>(&self, entity: Option<&'e ResolvedEntity>) -> &'e [String] {
        entity.filter(|_| !self.has_ceiling()).map_or(&[], |entity| &entity.policies)
    }

    /// Returns the policies of which a token with the policies `own` has only the denials.
    pub fn denying_policies<'a>(
        &'a self,
        own: &[String],
        entity: Option<&'a ResolvedEntity>,
    ) -> BTreeSet<&'a str> {
        let of_entity = entity.filter(|_| self.has_ceiling()).into_iter().flat_map(|entity| &entity.policies);
        let of_maker = self.narrow.iter().flat_map(|narrow| &narrow.maker_policies);
        let all = self.denying.iter().chain(of_entity).chain(of_maker);
        all.filter(|name| !own.contains(name)).map(String::as_str).collect()
    }
}
