//! Policies that an entity or a group brings to tokens.

use std::collections::BTreeSet;

use conclave_kernel::Error;

use crate::policy::name;

/// Maximum number of policies of one entity or group.
pub const POLICIES_MAX: usize = 256;

/// Validates the policies of a request, and returns them sorted and without duplicates. An entity or a group
/// cannot have `root`, however it is spelled.
pub fn checked(asked: &[String]) -> Result<Vec<String>, Error> {
    if asked.len() > POLICIES_MAX {
        return Err(Error::invalid(format!("an entity or a group has at most {POLICIES_MAX} policies")));
    }
    let mut named = BTreeSet::new();
    for policy in asked {
        let policy = name::normalised(policy.trim())?;
        if policy == name::ROOT {
            return Err(Error::invalid("policies cannot contain root"));
        }
        if !name::is_assignable(&policy) {
            return Err(Error::invalid(format!("cannot assign policy {policy:?}")));
        }
        named.insert(policy);
    }
    Ok(named.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use conclave_api::identity::EntitySettings;
    use serde_json::{Map, Value, json};

    use super::*;
    use crate::policy::testing::SPELLINGS_OF_ROOT;

    fn from_body(body: &Map<String, Value>) -> Result<Option<Vec<String>>, Error> {
        EntitySettings::parse(body)?.policies.as_deref().map(checked).transpose()
    }

    fn given_as(value: Value) -> Result<Option<Vec<String>>, Error> {
        from_body(&Map::from_iter([("policies".to_owned(), value)]))
    }

    #[test]
    fn policies_are_kept_in_order_and_in_lower_case() {
        assert_eq!(given_as(json!("b,A, a")).unwrap().unwrap(), ["a", "b"]);
        assert_eq!(given_as(json!([])), Ok(Some(Vec::new())));
        assert_eq!(from_body(&Map::new()), Ok(None));
    }

    /// CVE-2025-5999 and CVE-2025-64761: `root`, spelled so that it was not seen.
    #[test]
    fn root_is_refused_however_it_is_spelled() {
        for spelled in SPELLINGS_OF_ROOT {
            for given in [json!(spelled), json!([spelled]), json!(["app", spelled])] {
                assert!(given_as(given).is_err(), "{spelled:?}");
            }
        }
        assert!(given_as(json!("response-wrapping")).is_err());
    }
}
