//! Finds claims by name or JSON pointer, and checks them against the bound claims of a role.

use std::collections::BTreeMap;

use conclave_proto::glob::matches_glob;
use conclave_schema::Choice;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// How the values of bound claims are compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "lowercase")]
pub enum Comparison {
    /// The values must be equal.
    #[default]
    String,
    /// `*` matches any text.
    Glob,
}

impl Comparison {
    fn matches(self, expected: &Value, found: &Value) -> bool {
        match (self, expected, found) {
            (Self::Glob, Value::String(pattern), Value::String(text)) => matches_glob(pattern, text),
            (Self::Glob, ..) => false,
            (Self::String, Value::Number(expected), Value::Number(found)) => {
                expected == found || expected.as_i64().is_some_and(|whole| found.as_i64() == Some(whole))
            }
            (Self::String, ..) => expected == found,
        }
    }
}

/// Returns the claim `name`, which is a JSON pointer (RFC 6901) if it begins with a slash.
pub fn find(claims: &Value, name: &str) -> Option<Value> {
    let found = if name.starts_with('/') { claims.pointer(name) } else { claims.get(name) };
    found.filter(|claim| !claim.is_null()).cloned()
}

/// Returns the values of a claim, with a single value as a list of one. Returns `None` for an object or null.
pub fn as_list(value: &Value) -> Option<&[Value]> {
    match value {
        Value::Array(list) => Some(list),
        Value::String(_) | Value::Bool(_) | Value::Number(_) => Some(std::slice::from_ref(value)),
        Value::Null | Value::Object(_) => None,
    }
}

/// Checks that the token has one of the allowed values for each bound claim.
///
/// # Errors
/// An error message that names the claim, as the role spells it.
pub fn check_bound(
    comparison: Comparison,
    bound: &BTreeMap<String, Value>,
    claims: &Value,
) -> Result<(), String> {
    for (name, expected) in bound {
        let found = find(claims, name).ok_or_else(|| format!("claim {name:?} is missing"))?;
        let found = as_list(&found).ok_or("received claim is not a string, bool, int or list")?;
        let expected = as_list(expected).ok_or("bound claim is not a string, bool, int or list")?;

        if !expected.iter().any(|expected| found.iter().any(|found| comparison.matches(expected, found))) {
            return Err(format!("claim {name:?} does not match any associated bound claim values"));
        }
    }
    Ok(())
}

/// Returns the metadata that a role's `claim_mappings` take from the claims. Missing claims are skipped.
///
/// # Errors
/// An error message: a claim is not text.
pub fn metadata(
    mappings: &BTreeMap<String, String>,
    claims: &Value,
) -> Result<BTreeMap<String, String>, String> {
    let mut metadata = BTreeMap::new();
    for (name, target) in mappings {
        match find(claims, name) {
            None => {}
            Some(Value::String(text)) => {
                metadata.insert(target.clone(), text);
            }
            Some(_) => return Err(format!("error converting claim '{name}' to string")),
        }
    }
    Ok(metadata)
}

/// Whether the token says that the provider left a claim out because it would be too long (OpenID
/// Connect Core 1.0, 5.6.2).
pub fn is_distributed(claim: &str, claims: &Value) -> bool {
    claims.get("_claim_names").is_some_and(|names| names.get(claim).is_some())
        || (claim == "groups" && claims.get("hasgroups") == Some(&Value::Bool(true)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_star_stands_for_any_text() {
        for (pattern, text, fits) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "abc", true),
            ("abc", "abc", true),
            ("abc", "abcd", false),
            ("a*", "abc", true),
            ("*c", "abc", true),
            ("a*c", "ac", true),
            ("a*c", "abcd", false),
            ("ab*bc", "abc", false),
            ("*a*b*", "xxaxxbxx", true),
            ("*a*b*", "xxbxxaxx", false),
            ("repo:me/*:ref:refs/heads/main", "repo:me/x:ref:refs/heads/main", true),
            ("repo:me/*:ref:refs/heads/main", "repo:me/x:ref:refs/heads/main2", false),
            ("a.c", "abc", false),
            ("a**c", "abc", true),
            ("é*", "éa", true),
        ] {
            assert_eq!(matches_glob(pattern, text), fits, "{pattern} {text}");
        }
    }

    #[test]
    fn bound_claims_are_held_against_what_is_there() {
        let claims = json!({
            "a": "x", "n": 5, "f": 5.5, "b": true, "list": ["x", "y", 7], "none": null, "object": { "a": "x" },
            "deep": { "er": ["p", { "q": "r" }], "a/b": "s" }, "aud": "me",
        });
        let check = |comparison, bound: Value| {
            check_bound(comparison, &serde_json::from_value(bound).unwrap(), &claims).is_ok()
        };
        for (bound, fits) in [
            (json!({}), true),
            (json!({ "a": "x" }), true),
            (json!({ "a": "X" }), false),
            (json!({ "a": ["w", "x"] }), true),
            (json!({ "a": [] }), false),
            (json!({ "a": "x", "n": 6 }), false),
            (json!({ "n": 5 }), true),
            (json!({ "n": "5" }), false),
            (json!({ "f": 5 }), false),
            (json!({ "f": 5.5 }), true),
            (json!({ "b": true }), true),
            (json!({ "b": "true" }), false),
            (json!({ "list": "y" }), true),
            (json!({ "list": [7] }), true),
            (json!({ "list": "z" }), false),
            (json!({ "none": "x" }), false),
            (json!({ "missing": "x" }), false),
            (json!({ "object": "x" }), false),
            (json!({ "/object/a": "x" }), true),
            (json!({ "/deep/er/0": "p" }), true),
            (json!({ "/deep/er/1/q": "r" }), true),
            (json!({ "/deep/a~1b": "s" }), true),
            (json!({ "/deep/er/9": "p" }), false),
            (json!({ "aud": "me" }), true),
            (json!({ "a": "*" }), false),
        ] {
            assert_eq!(check(Comparison::String, bound.clone()), fits, "{bound}");
        }
        for (bound, fits) in [
            (json!({ "a": "*" }), true),
            (json!({ "list": "y*" }), true),
            (json!({ "n": "*" }), false),
            (json!({ "missing": "*" }), false),
        ] {
            assert_eq!(check(Comparison::Glob, bound.clone()), fits, "{bound}");
        }
    }

    #[test]
    fn claims_become_metadata_if_they_are_texts() {
        let claims = json!({ "a": "x", "deep": { "er": "y" }, "n": 5, "aud": "me" });
        let map = |mappings: Value| metadata(&serde_json::from_value(mappings).unwrap(), &claims);
        let found = map(json!({ "a": "first", "/deep/er": "second", "missing": "third" })).unwrap();
        assert_eq!(json!(found), json!({ "first": "x", "second": "y" }));
        assert_eq!(json!(map(json!({ "aud": "audience" })).unwrap()), json!({ "audience": "me" }));
        assert!(map(json!({ "n": "first" })).is_err() && map(json!({ "deep": "first" })).is_err());
    }
}
