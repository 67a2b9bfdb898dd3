//! A JSON value as text in a table, formatted as in Vault's tables.

use conclave_proto::duration::format_short_s;
use serde_json::Value;

/// Fields in seconds that are shown as a duration.
const DURATIONS: [&str; 6] =
    ["ttl", "creation_ttl", "explicit_max_ttl", "lease_duration", "token_duration", "refresh_interval"];

/// Formats the field `name` for a table. Known durations are shown with units, and an empty text as `n/a`.
pub fn cell(name: &str, value: &Value) -> String {
    match value {
        Value::Number(number) if DURATIONS.contains(&name) => {
            number.as_i64().map_or_else(|| number.to_string(), format_short_s)
        }
        Value::String(text) if text.is_empty() => "n/a".to_owned(),
        other => plain(other),
    }
}

/// Formats a value as Go prints it: text without quotes, lists as `[a b]`, maps as `map[k:v]`, null as `<nil>`.
pub fn plain(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Bool(truth) => truth.to_string(),
        Value::Number(number) => number.to_string(),
        Value::String(text) => text.clone(),
        Value::Array(list) => format!("[{}]", list.iter().map(plain).collect::<Vec<_>>().join(" ")),
        Value::Object(map) => {
            let pairs: Vec<_> = map.iter().map(|(key, value)| format!("{key}:{}", plain(value))).collect();
            format!("map[{}]", pairs.join(" "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, json: &str, expect: &str) {
        assert_eq!(cell(name, &serde_json::from_str(json).unwrap()), expect);
    }

    #[test]
    fn values_are_spelled_as_vault_spells_them() {
        check("a", "\"\"", "n/a");
        check("a", "\"text\"", "text");
        check("a", "null", "<nil>");
        check("a", "[1, \"b\", null]", "[1 b <nil>]");
        check("a", r#"{"b": "c", "a": [true]}"#, "map[a:[true] b:c]");
        check("a", "{}", "map[]");
        check("a", "12345678901234567890.50", "12345678901234567890.50");
    }

    #[test]
    fn seconds_are_shown_as_durations() {
        check("ttl", "0", "0s");
        check("lease_duration", "2764800", "768h");
        check("creation_ttl", "5490", "1h31m30s");
        check("creation_time", "5400", "5400");
    }
}
