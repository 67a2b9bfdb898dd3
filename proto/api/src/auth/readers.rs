//! Functions for `#[api(with)]` that read a field and never refuse it.

use conclave_schema::{Invalid, Object, lenient};
use serde_json::Value;

/// Reads text. A list or an object counts as absent.
pub fn text_if_valid(body: &Object, name: &str) -> Result<Option<String>, Invalid> {
    Ok(lenient::text(body, name).ok().flatten())
}

/// Reads a string exactly as it was sent. Any other value counts as empty.
pub fn exact_text<T: From<String>>(body: &Object, name: &str) -> Result<T, Invalid> {
    Ok(body.get(name).and_then(Value::as_str).unwrap_or_default().to_owned().into())
}
