//! The value of a version as the clouds have it, one text or some bytes, and as Vault has it, fields.
//!
//! A text that is a JSON object is stored as it is, and so is both. Any other is the field `value`, as bytes that are no text are
//! in base64.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Error, strict_json};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::v2::details::Form;
use crate::wiped::WipedValue;

/// The JSON parser takes an object with such a name for something else.
const RESERVED_NAME_PREFIX: &str = "$serde_json::private::";

pub(crate) struct Value {
    pub(crate) bytes: Zeroizing<Vec<u8>>,
    /// AWS's `SecretBinary`: its API returns bytes for it even if they are a text.
    pub(crate) is_binary: bool,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Lone<T> {
    value: T,
}

impl Value {
    /// A text, or bytes that count as one if they are UTF-8.
    pub(crate) fn of(bytes: impl Into<Vec<u8>>) -> Self {
        Self { bytes: Zeroizing::new(bytes.into()), is_binary: false }
    }

    /// `None`: the bytes are not UTF-8.
    pub(crate) fn text(&self) -> Option<&str> {
        str::from_utf8(&self.bytes).ok()
    }

    pub(crate) fn base64(&self) -> Zeroizing<String> {
        Zeroizing::new(STANDARD.encode(&self.bytes))
    }

    /// The JSON text of a version's record.
    pub(super) fn encode(&self) -> (Form, Zeroizing<Vec<u8>>) {
        let lone = |value: &str| JsonText::of(&Lone { value }).into_bytes();
        match self.text() {
            Some(_) if is_object(&self.bytes) => (Form::Fields, self.bytes.clone()),
            Some(text) => (Form::Text, lone(text)),
            None => (Form::Base64, lone(&self.base64())),
        }
    }

    pub(super) fn decode(form: Form, is_binary: bool, json: Zeroizing<Vec<u8>>) -> Result<Self, Error> {
        let lone = || {
            let parsed = json.starts_with(b"{\"value\":\"").then(|| serde_json::from_slice(&json).ok())??;
            let Lone::<Zeroizing<String>> { mut value } = parsed;
            Some(Zeroizing::new(std::mem::take(&mut *value).into_bytes()))
        };
        let bytes = match form {
            Form::Fields => Some(json),
            Form::Derived => lone().or(Some(json)),
            Form::Text => lone(),
            Form::Base64 => lone().and_then(|text| STANDARD.decode(&text).ok()).map(Zeroizing::new),
        };
        let bytes =
            bytes.ok_or_else(|| Error::Corrupt("a version's record contradicts its metadata".to_owned()))?;
        Ok(Self { bytes, is_binary })
    }
}

/// Whether every parser reads the text as one and the same object.
fn is_object(text: &[u8]) -> bool {
    text.trim_ascii_start().starts_with(b"{")
        && strict_json::object(text).is_some_and(|fields| !has_reserved_name(&WipedValue(fields.into()).0))
}

fn has_reserved_name(value: &serde_json::Value) -> bool {
    match value {
        serde_json::Value::Array(items) => items.iter().any(has_reserved_name),
        serde_json::Value::Object(members) => members
            .iter()
            .any(|(name, member)| name.starts_with(RESERVED_NAME_PREFIX) || has_reserved_name(member)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn stored(bytes: &[u8]) -> String {
        let (form, json) = Value::of(bytes).encode();
        assert_eq!(*Value::decode(form, false, json.clone()).unwrap().bytes, bytes);
        assert!(serde_json::from_slice::<serde_json::Value>(&json).unwrap().is_object());
        String::from_utf8(json.to_vec()).unwrap()
    }

    #[test]
    fn only_an_object_that_is_not_ambiguous_becomes_fields() {
        for object in [" {\"b\": 1.50,\n \"a\": \"\\u00e9\"}\n", "{}", r#"{"value":"x"}"#] {
            assert_eq!(stored(object.as_bytes()), object);
        }
        for other in
            ["x", "", "[1]", "null", r#"{"a":1,"a":2}"#, "{} {}", r#"{"$serde_json::private::Number":"1"}"#]
        {
            assert_eq!(stored(other.as_bytes()), serde_json::json!({ "value": other }).to_string());
        }
        assert_eq!(stored(b"\xff\x00"), r#"{"value":"/wA="}"#);
    }

    #[test]
    fn of_vaults_fields_a_lone_value_is_the_text() {
        let read = |json: &str| Value::decode(Form::Derived, false, json.as_bytes().to_vec().into()).unwrap();
        assert_eq!(read(r#"{"value":"a\"b"}"#).text(), Some("a\"b"));
        for json in [r#"{"value":1}"#, r#"{"value":"a","x":"b"}"#, r#"{"a":"b"}"#] {
            assert_eq!(read(json).text(), Some(json));
        }
    }

    proptest! {
        #[test]
        fn all_bytes_come_back_exactly(bytes: Vec<u8>, text in r#"[{}\[\]",:0-9a \\u-]{0,12}"#) {
            stored(&bytes);
            stored(text.as_bytes());
        }
    }
}
