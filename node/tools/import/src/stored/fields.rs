//! Tables that translate the field names and units in Vault's storage to those of its API.

use serde_json::{Map, Value, json};

use crate::error::ImportError;
use crate::json::{is_empty, object};

/// How Go writes a time that is not set.
pub const ZERO_TIME: &str = "0001-01-01T00:00:00Z";
const SECOND_NS: i64 = 1_000_000_000;

/// One row of a translation table.
#[derive(Clone, Copy)]
pub struct Field {
    /// The stored names, separated by spaces.
    names: &'static str,
    /// The name in the API. If it is empty, the stored name is used.
    api: &'static str,
    convert: fn(&Value) -> Value,
}

/// A row whose value is converted by a function.
pub const fn converted(names: &'static str, api: &'static str, convert: fn(&Value) -> Value) -> Field {
    Field { names, api, convert }
}

/// A row whose value is kept under another name.
pub const fn renamed(name: &'static str, api: &'static str) -> Field {
    converted(name, api, Value::clone)
}

/// A row whose names and values are kept.
pub const fn same(names: &'static str) -> Field {
    renamed(names, "")
}

/// A row whose values become lists.
pub const fn lists(names: &'static str) -> Field {
    converted(names, "", to_list)
}

/// A row whose values are converted from nanoseconds to seconds.
pub const fn seconds(names: &'static str) -> Field {
    converted(names, "", to_seconds)
}

/// A row whose fields are known, but left out.
pub const fn ignored(names: &'static str) -> Field {
    converted(names, "", |_| Value::Null)
}

/// Converts nanoseconds to seconds. Less than a second becomes one, because 0 would mean no limit.
pub fn to_seconds(nanoseconds: &Value) -> Value {
    match nanoseconds.as_i64() {
        Some(short) if short / SECOND_NS == 0 => short.signum().into(),
        Some(long) => (long / SECOND_NS).into(),
        None => nanoseconds.clone(),
    }
}

/// Converts a value to a list. Old versions of Vault stored lists as comma-separated strings.
pub fn to_list(list: &Value) -> Value {
    match list {
        Value::Null => json!([]),
        Value::String(text) => text.split(',').map(str::trim).filter(|item| !item.is_empty()).collect(),
        other => other.clone(),
    }
}

pub struct Translated {
    pub data: Value,
    /// The stored fields that are set, but have no row in the tables.
    pub unknown: Vec<String>,
}

impl Translated {
    /// Returns the data, but fails if there are unknown fields. Use it for an item that grants something,
    /// because an unknown field may restrict it.
    pub fn strict(self) -> Result<Value, ImportError> {
        if self.unknown.is_empty() {
            return Ok(self.data);
        }
        Err(ImportError::item(format!(
            "it has {}, which this server does not know, and which may restrict it: unset that there and import again, or \
             write it here by hand",
            self.unknown.join(", ")
        )))
    }
}

/// Translates a stored object by the rows of `tables`. If several rows have the same API name, the first
/// non-empty value counts.
pub fn translate(stored: &Value, tables: &[&[Field]]) -> Translated {
    let mut data = Map::new();
    let mut known = Vec::new();
    for field in tables.iter().copied().flatten() {
        for name in field.names.split_whitespace() {
            known.push(name);
            let api = if field.api.is_empty() { name } else { field.api };
            let value = (field.convert)(&stored[name]);
            let takes_precedence = data.get(api).is_none_or(|first| is_empty(first) && !is_empty(&value));
            if !value.is_null() && takes_precedence {
                data.insert(api.to_owned(), value);
            }
        }
    }

    let set = object(stored).iter().filter(|(_, value)| !is_empty(value) && **value != ZERO_TIME);
    let unknown = set.map(|(name, _)| name).filter(|name| !known.contains(&name.as_str())).cloned().collect();
    Translated { data: data.into(), unknown }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_limit_is_lost_in_translation() {
        const TABLE: &[Field] = &[
            lists("cidrs none"),
            converted("Old", "cidrs", to_list),
            seconds("ttl short"),
            same("absent"),
            ignored("id"),
        ];
        let mut stored =
            json!({ "cidrs": null, "Old": "a, b", "ttl": 60 * SECOND_NS, "short": 5, "id": 1, "new": [] });
        let expected = json!({ "cidrs": ["a", "b"], "none": [], "ttl": 60, "short": 1 });
        assert_eq!(translate(&stored, &[TABLE]).strict().unwrap(), expected);
        (stored["cidrs"], stored["new"]) = (json!(["c"]), json!(["x"]));
        let translated = translate(&stored, &[TABLE]);
        assert_eq!(translated.data["cidrs"], json!(["c"]));
        assert!(
            matches!(translated.strict(), Err(ImportError::Item(cause)) if cause.to_string().contains("has new,"))
        );
    }
}
