//! Secrets as parsed JSON, which is wiped from memory after use.

use conclave_kernel::Error;
use serde_json::Value;
use zeroize::Zeroize as _;

/// A parsed secret whose string values are wiped when it is dropped.
pub struct WipedValue(pub Value);

impl WipedValue {
    pub fn parse(json_text: &[u8]) -> Result<Self, Error> {
        serde_json::from_slice(json_text)
            .map(Self)
            .map_err(|_| Error::Corrupt("a version's record is not JSON".to_owned()))
    }
}

impl Drop for WipedValue {
    fn drop(&mut self) {
        wipe(&mut self.0);
    }
}

pub(crate) fn wipe(value: &mut Value) {
    match value {
        Value::String(text) => text.zeroize(),
        Value::Array(items) => items.iter_mut().for_each(wipe),
        Value::Object(fields) => fields.values_mut().for_each(wipe),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// Whether `holds` accepts any string or number in `value`. The recursion is bounded by the depth that a
/// request's body may have.
pub fn has_text(value: &Value, holds: &dyn Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => holds(text),
        Value::Number(number) => holds(number.as_str()),
        Value::Array(items) => items.iter().any(|item| has_text(item, holds)),
        Value::Object(members) => members.values().any(|member| has_text(member, holds)),
        Value::Null | Value::Bool(_) => false,
    }
}
