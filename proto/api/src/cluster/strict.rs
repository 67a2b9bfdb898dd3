//! Functions that read fields which must have one JSON type. A value of another type counts as absent.

use conclave_schema::{Invalid, Object, Value};

pub fn string(body: &Object, name: &str) -> Result<Option<String>, Invalid> {
    Ok(body.get(name).and_then(Value::as_str).map(str::to_owned))
}

pub fn string_or_empty<T: From<String>>(body: &Object, name: &str) -> Result<T, Invalid> {
    Ok(string(body, name)?.unwrap_or_default().into())
}

pub fn boolean(body: &Object, name: &str) -> Result<bool, Invalid> {
    Ok(body.get(name) == Some(&Value::Bool(true)))
}
