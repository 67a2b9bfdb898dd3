//! Tracks the *gaps* of an import: the restrictions that were not imported, and who is affected.
//!
//! People who would get more rights because of a gap may be *held back*. They get the policy [`HELD_BACK`],
//! with which nobody can log in.

use std::collections::BTreeSet;

use conclave_proto::policy_name::{self, HELD_BACK};
use serde_json::Value;

use crate::json::texts;
use crate::stored::fields::to_list;

/// Restrictions of the source that are missing at the target, so that a login could get more rights than before.
#[derive(Default)]
pub struct Gaps {
    /// Whether a policy or group is missing that could apply to any login.
    pub is_everywhere: bool,
    /// The source's accessors of the mounts where a login would not get the same entity and restrictions as at
    /// the source.
    pub accessors: BTreeSet<String>,
    /// The source's accessors of mounts that are not imported, if their aliases could not be created.
    pub without_aliases: BTreeSet<String>,
    /// The names of the policies that mean something else at the target than at the source.
    pub policies: BTreeSet<String>,
    /// Those `policies` that were selected, but that neither this nor an earlier import has written. People who
    /// have one of these are held back.
    pub missing_policies: BTreeSet<String>,
    /// The IDs of the entities that lack a restriction.
    pub entities: BTreeSet<String>,
    /// The aliases of `entities`, each as the source's accessor and the name in lower case.
    pub aliases: BTreeSet<(String, String)>,
    /// The aliases whose logins lack a restriction, and are not held back. They come from `aliases` and from
    /// external groups.
    pub open_aliases: BTreeSet<(String, String)>,
    /// The paths of the roles and users that were not imported.
    pub roles: BTreeSet<String>,
}

impl Gaps {
    /// Returns why the holders of these policies must be held back, or `None` if they need not be.
    pub fn cause_to_hold_back(&self, policies: &Value) -> Option<String> {
        let missing = texts(&to_list(policies))
            .find_map(|name| self.missing_policies.get(&name.trim().to_lowercase()))?;
        Some(format!("the policy {missing:?} was not imported"))
    }

    /// Whether any of these policies means something else at the target.
    pub fn names_policy(&self, names: &[String]) -> bool {
        !self.policies.is_empty()
            && names.iter().any(|name| self.policies.contains(&name.trim().to_lowercase()))
    }
}

/// Whether a list of policies has [`HELD_BACK`], which keeps its holders from logging in.
pub fn is_held_back(policies: &Value) -> bool {
    texts(policies).any(|name| name == HELD_BACK)
}

/// Adds [`HELD_BACK`] to a list of policies. Also drops the names that would make the target refuse the list.
pub fn hold_back(policies: &mut Value) {
    let list = to_list(policies);
    let names = BTreeSet::from_iter(
        texts(&list).map(str::trim).filter(|name| policy_name::is_valid(name)).chain([HELD_BACK]),
    );
    let names = Vec::from_iter(names);
    *policies = if policies.is_string() { names.join(",").into() } else { names.into() };
}

/// Returns the report's line for an item whose people are held back.
pub fn held_back_line(path: &str, cause: &str) -> String {
    format!(
        "{path}: its people are held back and cannot log in, because {cause}: correct that there, and import again"
    )
}
