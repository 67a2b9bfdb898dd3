//! Readers of fields that are never refused, for `#[api(with)]`.

use conclave_schema::{Invalid, Object, lenient};
use serde_json::Value;

/// A list or an object counts as absent.
pub fn text_if_valid(body: &Object, name: &str) -> Result<Option<String>, Invalid> {
    Ok(lenient::text(body, name).ok().flatten())
}

/// A string exactly as it was sent. Anything else counts as empty.
pub fn exact_text<T: From<String>>(body: &Object, name: &str) -> Result<T, Invalid> {
    Ok(body.get(name).and_then(Value::as_str).unwrap_or_default().to_owned().into())
}
