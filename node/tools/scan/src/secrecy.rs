//! What the cluster asks about a value after a leak or an offboarding. The answers follow the rules of scans.

use percent_encoding::percent_decode_str;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::needles::{self, url_password};
use crate::ordinary::{is_meant_secret, is_setting};

/// The name under which a value is judged that is known to be secret, whatever its key is called.
pub const SECRET_NAME: &str = "secret";

/// Tells whether a key holds a secret (`true`) or a setting (`false`). Returns `None` if neither its name nor its value shows that.
pub fn is_secret(name: &str, value: &Value) -> Option<bool> {
    let text = value.as_str().unwrap_or_default();
    if value.is_boolean() || matches!(text, "true" | "false") || (value.is_string() && text.trim().is_empty())
    {
        return Some(false);
    }

    let has_password = url_password(text).is_some_and(|password| !password.contains("${"));
    if has_password || !needles::for_field(name, value).is_empty() {
        return Some(true);
    }
    if is_setting(name) {
        return Some(false);
    }
    is_meant_secret(name).then_some(true)
}

/// Returns the texts in a secret value that no other value has by chance: the value itself, the password of a URL, and the
/// members of JSON that are named like secrets. Other parts may well be in the value's replacement too.
pub fn secret_parts(value: &Value) -> Vec<Zeroizing<String>> {
    let mut parts = Vec::new();
    add_parts(&mut parts, value, true);
    parts
}

/// The recursion ends, because each level of JSON within a string is shorter than that string.
fn add_parts(parts: &mut Vec<Zeroizing<String>>, value: &Value, is_secret: bool) {
    match value {
        Value::String(_) | Value::Number(_)
            if !is_secret || needles::for_field(SECRET_NAME, value).is_empty() => {}
        Value::String(text) => {
            parts.push(text.trim().to_owned().into());
            if let Ok(nested @ Value::Object(_)) = serde_json::from_str::<Value>(text) {
                add_parts(parts, &nested, true);
            } else if let Some(password) = url_password(text) {
                add_parts(parts, &Value::from(percent_decode_str(password).decode_utf8_lossy()), true);
            }
        }
        Value::Number(number) => parts.push(number.to_string().into()),
        Value::Array(items) => items.iter().for_each(|item| add_parts(parts, item, is_secret)),
        Value::Object(members) => {
            for (name, member) in members {
                add_parts(parts, member, is_meant_secret(name) && !is_setting(name));
            }
        }
        Value::Null | Value::Bool(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn common_values_have_no_secret_part() {
        for common in
            [json!("true"), json!(true), json!(8080), json!("postgres"), json!("https://example.com/api")]
        {
            assert!(secret_parts(&common).is_empty(), "{common}");
        }
        let url = "postgres://app:q8Zk%2F3LmT9x@db.example.com/shop";
        assert_eq!(
            Vec::from_iter(secret_parts(&json!(url)).iter().map(|part| part.as_str())),
            [url, "q8Zk/3LmT9x"]
        );
    }

    #[test]
    fn a_weak_password_is_a_secret_and_a_log_level_is_not() {
        assert_eq!(is_secret("DB_PASSWORD", &json!("hard")), Some(true));
        assert_eq!(is_secret("DATABASE_URL", &json!("postgres://app:hard@db/shop")), Some(true));
        assert_eq!(is_secret("LOG_LEVEL", &json!("info")), Some(false));
        assert_eq!(is_secret("WORKERS", &json!("4")), None);
    }
}
