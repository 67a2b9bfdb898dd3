//! Reads the JSON of answers.

use serde_json::{Map, Value};

/// The fields of an object; none for anything else.
pub fn object(value: &Value) -> &Map<String, Value> {
    static NONE: std::sync::LazyLock<Map<String, Value>> = std::sync::LazyLock::new(Map::new);
    value.as_object().unwrap_or(&NONE)
}
