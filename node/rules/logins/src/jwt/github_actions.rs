//! Further checks for the role of a project's service in GitHub Actions, which Vault's fields cannot express.
//! A stranger can take a name that was given up at GitHub, so the IDs of the repository and of its owner become
//! bound claims, at the latest with the first login.

use std::collections::BTreeMap;

use conclave_kernel::{Error, fields};
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub const ID_CLAIMS: [&str; 2] = ["repository_id", "repository_owner_id"];
/// The claims whose values GitHub compares without regard to case. The names of branches and tags are case-sensitive.
const NAME_CLAIMS: [&str; 2] = ["repository", "environment"];

pub type BoundClaims = BTreeMap<String, Value>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GithubActions {
    pub refused_events: Vec<String>,
}

impl GithubActions {
    /// Prepares a login for the check of bound claims. Fails if the token's event is refused, or if the token
    /// is from another repository with the same name. Otherwise rewrites the token's names to the role's
    /// capitalization, and copies the IDs that `bound` lacks from the token.
    ///
    /// Returns whether `bound` got new IDs. The caller must store them if the login passes all other checks.
    pub(super) fn prepare(&self, bound: &mut BoundClaims, claims: &mut Value) -> Result<bool, Error> {
        if let Some(event) = self.refused_events.iter().find(|event| claims["event_name"] == **event) {
            return Err(Error::invalid(format!(
                "this service refuses the event {event}, which a pull request from a fork can cause: run the job on \
                 another event, such as push"
            )));
        }

        let bound_before = bound.len();
        for name in NAME_CLAIMS.into_iter().chain(ID_CLAIMS) {
            let Some(sent) = fields::text_of(&claims[name]).filter(|sent| !sent.is_empty()) else { continue };
            let is_id = ID_CLAIMS.contains(&name);
            if is_id && !bound.contains_key(name) {
                bound.insert(name.to_owned(), sent.as_str().into());
            }

            match bound.get(name).and_then(Value::as_str) {
                Some(expected) if expected.eq_ignore_ascii_case(&sent) => claims[name] = expected.into(),
                Some(_) if is_id && bound.get("repository") == claims.get("repository") => {
                    return Err(Error::invalid(format!(
                        "claim {name:?} does not match: this is another repository of the same name. If it is yours, \
                         remove the service and add it again"
                    )));
                }
                _ => {}
            }
        }
        Ok(bound.len() > bound_before)
    }
}

pub fn has_ids(bound: &BoundClaims) -> bool {
    ID_CLAIMS.iter().all(|name| bound.contains_key(*name))
}

/// Copies the IDs that `bound` lacks from `known`, if both are for the same repository.
pub(super) fn keep_ids(bound: &mut BoundClaims, known: &BoundClaims) {
    let repository =
        |claims: &BoundClaims| claims.get("repository").map(|name| name.to_string().to_lowercase());
    if repository(bound) == repository(known) {
        for (name, id) in ID_CLAIMS.iter().filter_map(|name| known.get_key_value(*name)) {
            bound.entry(name.clone()).or_insert_with(|| id.clone());
        }
    }
}
