//! Reads and compares the JSON of items.

use std::collections::BTreeSet;
use std::ops::Deref;

use conclave_schema::encode::View;
use conclave_schema::response::Schema;
use conclave_schema::{Encode, Mismatch, Response};
pub use conclave_toolkit::json::{lenient, object};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

/// The strings of a list in a record or response. Other items are skipped, whereas a `Vec<String>` would read
/// null as an empty name.
#[derive(Default)]
pub struct Texts(pub Vec<String>);

impl Texts {
    pub fn has(&self, wanted: &str) -> bool {
        self.0.iter().any(|text| text == wanted)
    }
}

impl Deref for Texts {
    type Target = [String];

    fn deref(&self) -> &[String] {
        &self.0
    }
}

impl Encode for Texts {
    fn view(&self) -> View<'_> {
        self.0.view()
    }
}

impl Response for Texts {
    const SCHEMA: &'static Schema = Vec::<String>::SCHEMA;

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        Ok(Self(texts(json).map(str::to_owned).collect()))
    }
}

/// Copies the members in `names` into a new object. A missing member becomes null.
pub fn pick(record: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| (*name, record[name].clone())).collect()
}

/// Parses a time into whole Unix milliseconds, which is this server's precision.
pub fn unix_ms(time: &str) -> Option<i64> {
    Some(time.parse::<Timestamp>().ok()?.as_millisecond())
}

/// Builds a request body from the members that are not null. Missing policies become an empty list, which
/// removes the old ones.
pub fn body<const COUNT: usize>(members: [(&str, &Value); COUNT]) -> Value {
    let mut body = Map::new();
    for (name, value) in members {
        if !value.is_null() {
            body.insert(name.to_owned(), value.clone());
        } else if name == "policies" {
            body.insert(name.to_owned(), json!([]));
        }
    }
    Value::Object(body)
}

/// Returns the members that are set. An empty list counts as set.
pub fn set_members(data: &Value) -> Map<String, Value> {
    let is_set = |value: &Value| match value {
        Value::Null => false,
        Value::String(text) => !text.is_empty(),
        Value::Object(members) => !members.is_empty(),
        Value::Array(_) | Value::Bool(_) | Value::Number(_) => true,
    };
    let members = object(data).iter().filter(|(_, value)| is_set(value));
    members.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the strings in a list.
pub fn texts(list: &Value) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// Returns the items of a list as this server stores them: strings are trimmed, and blank ones are dropped. If
/// dropping them would lift a restriction, the server refuses the list instead.
pub fn trimmed_items(list: &[Value]) -> impl Iterator<Item = Value> {
    let trimmed =
        list.iter().map(|item| item.as_str().map_or_else(|| item.clone(), |text| text.trim().into()));
    trimmed.filter(|item| *item != "")
}

/// Returns the value as a string, or an empty string if it has another type.
pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether a value is missing, or is the zero of its type.
pub fn is_empty(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Bool(false))
        || value == &json!(0)
        || value == &json!("")
        || value.as_array().is_some_and(Vec::is_empty)
        || value.as_object().is_some_and(Map::is_empty)
}

/// Whether the target's item has all members of `body`.
pub fn has_members(target: &Value, body: &Value) -> bool {
    differing(target, body).next().is_none()
}

/// Returns the names of the members of `body` that have another value in `target`. An empty value equals a
/// missing one, and neither the order of a list nor its blanks matter.
pub fn differing<'v>(target: &'v Value, body: &'v Value) -> impl Iterator<Item = &'v str> {
    let sorted = |value: &Value| match value.as_array() {
        Some(list) => {
            let mut texts: Vec<String> = trimmed_items(list).map(|item| item.to_string()).collect();
            texts.sort_unstable();
            json!(texts)
        }
        None => value.clone(),
    };
    let lower_case = |list: &Value| {
        BTreeSet::from_iter(
            texts(list).map(|name| name.trim().to_lowercase()).filter(|name| !name.is_empty()),
        )
    };

    let is_same = move |name: &str, value: &Value| {
        if name.ends_with("policies") && value.is_array() && target[name].is_array() {
            return lower_case(value) == lower_case(&target[name]);
        }
        let [wanted, present] = [value, &target[name]].map(sorted);
        (is_empty(&wanted) && is_empty(&present)) || wanted == present
    };

    object(body).iter().filter(move |(name, value)| !is_same(name, value)).map(|(name, _)| name.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_here_already_need_not_be_written() {
        let target = json!({ "a": ["x", "y"], "b": "", "c": 5, "more": 1 });
        for (body, is_here) in [
            (json!({ "a": ["y", "x"], "b": [], "d": false }), true),
            (json!({ "a": ["y ", "", "x"], "d": [""] }), true),
            (json!({ "c": 0 }), false),
            (json!({ "a": ["x"] }), false),
            (json!({ "d": true }), false),
            (json!({}), true),
        ] {
            assert_eq!(has_members(&target, &body), is_here, "{body}");
        }
    }
}
