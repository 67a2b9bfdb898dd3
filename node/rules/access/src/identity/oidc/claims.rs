//! The claims of tokens: the JSON templates of roles and scopes, filled in for an entity.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use conclave_proto::duration;
use serde_json::{Map, Value, json};

use crate::policy::template::{Alias, Entity, Subject};

/// Claims that only the cluster sets.
const RESERVED: [&str; 10] =
    ["iat", "aud", "exp", "iss", "sub", "namespace", "nonce", "auth_time", "at_hash", "c_hash"];
/// Longest template, in bytes.
const TEMPLATE_BYTES_MAX: usize = 16 * 1024;

/// Checks a template, which may be sent as text or in base64.
///
/// # Errors
/// [`Error::Invalid`]: the filled-in template is not a JSON object, or has a reserved claim.
pub fn checked(given: &str) -> Result<String, Error> {
    use base64::Engine as _;
    let decoded = base64::engine::general_purpose::STANDARD.decode(given).ok();
    let template =
        decoded.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_else(|| given.to_owned());
    if template.len() > TEMPLATE_BYTES_MAX {
        return Err(Error::invalid(format!("a template has at most {TEMPLATE_BYTES_MAX} bytes")));
    }

    let claims = fill(&template, &Subject::default(), 0).map_err(Error::invalid)?;
    if let Some(name) = claims.keys().find(|name| RESERVED.contains(&name.as_str())) {
        return Err(Error::invalid(format!(
            "top level key {name:?} not allowed. Restricted keys: {}",
            RESERVED.join(", ")
        )));
    }
    Ok(template)
}

/// Fills in a template for `subject`, and returns its claims. An empty template has none.
///
/// # Errors
/// An error message, if the text is not a template of a JSON object.
pub fn fill(template: &str, subject: &Subject, now_s: u64) -> Result<Map<String, Value>, String> {
    if template.trim().is_empty() {
        return Ok(Map::new());
    }

    let unbalanced = || "error parsing template: unbalanced templating characters".to_owned();
    let mut pieces = template.split("{{");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (name, after) = piece.split_once("}}").ok_or_else(unbalanced)?;
        text += &parameter_value(name.trim(), subject, now_s)?.to_string();
        text += after;
    }

    match serde_json::from_str(&text) {
        Ok(Value::Object(claims)) => Ok(claims),
        _ => Err("error parsing template JSON: filled in, it must be a JSON object".to_owned()),
    }
}

/// The value of a template parameter; empty if the subject has none.
fn parameter_value(name: &str, subject: &Subject, now_s: u64) -> Result<Value, String> {
    let unknown = || format!("error parsing template: there is no {name:?}");
    if let Some(time) = name.strip_prefix("time.") {
        return moment(time, now_s).ok_or_else(unknown);
    }

    let nobody = Entity::default();
    let entity = subject.entity.as_ref().unwrap_or(&nobody);
    let path = name.strip_prefix("identity.entity.").ok_or_else(unknown)?;
    let names = |pick: fn(&crate::policy::template::Group) -> &String| {
        Value::from(subject.groups.iter().map(|group| pick(group).clone()).collect::<Vec<String>>())
    };
    match path {
        "id" => return Ok(entity.id.as_str().into()),
        "name" => return Ok(entity.name.as_str().into()),
        "groups.names" => return Ok(names(|group| &group.name)),
        "groups.ids" => return Ok(names(|group| &group.id)),
        _ => {}
    }
    if let Some(found) = metadata(path, "metadata", &entity.metadata) {
        return Ok(found);
    }

    let (accessor, field) =
        path.strip_prefix("aliases.").and_then(|rest| rest.split_once('.')).ok_or_else(unknown)?;
    let none = Alias::default();
    let alias = entity.aliases.iter().find(|alias| alias.mount_accessor == accessor).unwrap_or(&none);
    match field {
        "id" => Ok(alias.id.as_str().into()),
        "name" => Ok(alias.name.as_str().into()),
        _ => metadata(field, "metadata", &alias.metadata)
            .or_else(|| metadata(field, "custom_metadata", &alias.custom_metadata))
            .ok_or_else(unknown),
    }
}

/// Returns all of `metadata` if `path` is `name`, or one of its values if `path` is `name.KEY`. Returns `None`
/// for any other path.
fn metadata(path: &str, name: &str, metadata: &BTreeMap<String, String>) -> Option<Value> {
    match path.strip_prefix(name)? {
        "" => Some(json!(metadata)),
        rest => Some(metadata.get(rest.strip_prefix('.')?).map_or("", String::as_str).into()),
    }
}

/// Evaluates `now`, `now.plus.5m` or `now.minus.5m`, in Unix seconds.
fn moment(text: &str, now_s: u64) -> Option<Value> {
    let rest = text.strip_prefix("now")?;
    let now_s = i64::try_from(now_s).ok()?;
    if rest.is_empty() {
        return Some(now_s.into());
    }
    let (sign, span) = match rest.strip_prefix('.')?.split_once('.')? {
        ("plus", span) => (1, span),
        ("minus", span) => (-1, span),
        _ => return None,
    };
    Some(now_s.checked_add(sign * duration::parse_s(span).ok()?)?.into())
}

/// Adds a template's `claims` to a token's payload, except for the reserved claims, which only the cluster sets.
pub fn merge(into: &mut Value, claims: Map<String, Value>) {
    for (name, value) in claims {
        if !RESERVED.contains(&name.as_str()) {
            into[name] = value;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::template::Group;

    fn subject() -> Subject {
        let alias = Alias { mount_accessor: "auth_1".into(), name: "a\"b".into(), ..Alias::default() };
        let entity = Entity {
            id: "e-1".into(),
            name: "alice".into(),
            metadata: BTreeMap::from([("team".into(), "blue".into())]),
            aliases: vec![alias],
        };
        Subject {
            entity: Some(entity),
            groups: vec![Group { id: "g-1".into(), name: "ops".into(), ..Group::default() }.into()],
        }
    }

    #[test]
    fn names_become_what_they_stand_for_and_never_more() {
        let template = r#"{"who": {{identity.entity.name}}, "nested": {"team": {{ identity.entity.metadata.team }}},
            "all": {{identity.entity.metadata}}, "groups": {{identity.entity.groups.names}}, "none": {{identity.entity.metadata.x}},
            "login": {{identity.entity.aliases.auth_1.name}}, "other": {{identity.entity.aliases.auth_2.metadata}},
            "nbf": {{time.now.minus.1m}}, "deep":{"a":{"b":{{time.now}}}}}"#;
        let expected = json!({
            "who": "alice", "nested": {"team": "blue"}, "all": {"team": "blue"}, "groups": ["ops"], "none": "",
            "login": "a\"b", "other": {}, "nbf": 40, "deep": {"a": {"b": 100}},
        });
        assert_eq!(Value::Object(fill(template, &subject(), 100).unwrap()), expected);
    }

    #[test]
    fn what_is_no_template_of_claims_is_refused() {
        for (template, reason) in [
            ("{", "JSON"),
            ("[1]", "JSON"),
            (r#"{"a": {{identity.entity.name}"#, "unbalanced"),
            (r#"{"a": {{identity.entity.height}}}"#, "height"),
            (r#"{"a": {{time.later}}}"#, "later"),
            (r#"{"sub": "me"}"#, "not allowed"),
        ] {
            assert!(checked(template).unwrap_err().to_string().contains(reason), "{template}");
        }
        assert_eq!(checked("eyJhIjogMX0=").unwrap(), r#"{"a": 1}"#);
    }
}
