//! The value of a version, shared by all readers and writers. The clouds' APIs see one string or binary
//! value, and Vault's API sees fields.
//!
//! A string that is a JSON object is stored as it is, and so serves as both. Any other string is stored in
//! the field `value`. Bytes that are not UTF-8 are stored there in base64.
//!
//! A JSON object with a repeated name, or with more than 16 levels, counts as any other string.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Error, strict_json};
use conclave_schema::Choice;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::details::{Form, VersionDetails};
use crate::reference_syntax;
use crate::wiped::WipedValue;

/// `serde_json` parses an object whose member has a name with this prefix as another kind of value.
const RESERVED_NAME_PREFIX: &str = "$serde_json::private::";

/// The name of [`Properties`] among a version's settings.
pub(crate) const PROPERTIES: &str = "azure";

#[derive(Clone)]
pub(crate) struct Value {
    /// The payload of the version's record, which is also the fields that Vault's API returns.
    pub(crate) json: Zeroizing<Vec<u8>>,
    form: Form,
    /// Whether the value is an AWS `SecretBinary`, which AWS's API returns as bytes even if they are valid
    /// text.
    pub(crate) is_binary: bool,
    /// Whether references in the value's strings are expanded for readers.
    pub(crate) has_references: bool,
    /// Key Vault's properties of the value. The tags and the update time are left out, because they describe
    /// the version and not the value.
    properties: Properties,
}

/// The attributes that Key Vault keeps for a version, besides its value and state.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Properties {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nbf: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exp: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_ms: Option<u64>,
    /// The tags of a version that is not current. The current version, and any version without tags of its
    /// own, shows the tags of the secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<BTreeMap<String, String>>,
}

/// The kind of value that a cloud's client gets. A program that is written for one kind fails with another.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub(crate) enum Shape {
    Text,
    Json,
    Binary,
}

impl Shape {
    fn noun(self) -> &'static str {
        match self {
            Self::Text => "a plain text",
            Self::Json => "a JSON object",
            Self::Binary => "binary data",
        }
    }

    /// Returns the shape that a stored form implies, or `None` if the shape depends on the fields.
    pub(crate) fn from_form(form: Form, is_binary: bool) -> Option<Self> {
        match (form, is_binary) {
            (Form::Base64, _) | (_, true) => Some(Self::Binary),
            (Form::Text, _) => Some(Self::Text),
            (Form::Fields, _) => Some(Self::Json),
            (Form::Derived, _) => None,
        }
    }
}

impl VersionDetails {
    pub(crate) fn properties(&self) -> Properties {
        self.settings.get(PROPERTIES).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }
}

/// A JSON object whose only field is `value`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Lone<T> {
    value: T,
}

impl Value {
    /// Makes a value from the fields that Vault's API writes.
    pub(crate) fn from_fields(json: Zeroizing<Vec<u8>>) -> Self {
        Self {
            json,
            form: Form::Derived,
            is_binary: false,
            has_references: false,
            properties: Properties::default(),
        }
    }

    /// Makes a value from the bytes that a cloud's API writes. Unless `is_binary` is set, bytes count as text
    /// if they are UTF-8.
    pub(crate) fn from_bytes(bytes: &[u8], is_binary: bool) -> Self {
        let lone = |value: &str| JsonText::of(&Lone { value }).into_bytes();
        let (form, json) = match str::from_utf8(bytes) {
            Ok(_) if is_object(bytes) => (Form::Fields, Zeroizing::new(bytes.to_vec())),
            Ok(text) => (Form::Text, lone(text)),
            Err(_) => (Form::Base64, lone(&to_base64(bytes))),
        };
        Self { form, is_binary, ..Self::from_fields(json) }
    }

    pub(crate) fn from_stored(json: Zeroizing<Vec<u8>>, details: Option<&VersionDetails>) -> Self {
        let Some(details) = details else { return Self::from_fields(json) };
        let properties = Properties { updated_ms: None, tags: None, ..details.properties() };
        Self { json, form: details.form(), is_binary: details.is_binary, has_references: false, properties }
    }

    pub(crate) fn with_references(self, has_references: bool) -> Self {
        Self { has_references, ..self }
    }

    /// Parses the value's fields. Set `beside_references` if they go into a version with references: plain
    /// text that looks like a reference is then escaped, so that it stays text.
    pub(crate) fn fields(&self, beside_references: bool) -> Result<WipedValue, Error> {
        let mut fields = WipedValue::parse(&self.json)?;
        if beside_references && !self.has_references {
            reference_syntax::escape(&mut fields.0);
        }
        Ok(fields)
    }

    /// Returns the details that must be stored beside the value's JSON text, with `id` as the version's ID.
    pub(crate) fn details(&self, id: &str) -> VersionDetails {
        let mut settings = BTreeMap::new();
        if self.properties != Properties::default() {
            settings.insert(PROPERTIES.to_owned(), serde_json::json!(self.properties).to_string());
        }
        VersionDetails { id: id.to_owned(), form: self.form.into(), is_binary: self.is_binary, settings }
    }

    /// Returns the value as the clouds' APIs return it.
    pub(crate) fn bytes(&self) -> Result<Zeroizing<Vec<u8>>, Error> {
        let bytes = match self.form {
            Form::Fields => Some(self.json.clone()),
            Form::Derived => self.lone_text().or_else(|| Some(self.json.clone())),
            Form::Text => self.lone_text(),
            Form::Base64 => self.lone_text().and_then(|text| STANDARD.decode(&text).ok()).map(Zeroizing::new),
        };
        bytes.ok_or_else(|| Error::Corrupt("a version's record contradicts its metadata".to_owned()))
    }

    /// Returns the string in the field `value`, if that is the only field.
    fn lone_text(&self) -> Option<Zeroizing<Vec<u8>>> {
        // Most secrets have other fields, and need not be parsed.
        if !self.json.starts_with(b"{\"value\":\"") {
            return None;
        }
        let Lone::<Zeroizing<String>> { mut value } = serde_json::from_slice(&self.json).ok()?;
        Some(Zeroizing::new(std::mem::take(&mut *value).into_bytes()))
    }

    /// Returns the kind of value that a cloud's client gets.
    pub(crate) fn shape(&self) -> Shape {
        Shape::from_form(self.form, self.is_binary)
            .unwrap_or_else(|| if self.lone_text().is_some() { Shape::Text } else { Shape::Json })
    }

    /// Whether the whole value is the string in the field `value`, without an encoding.
    pub(crate) fn is_one_text(&self) -> bool {
        matches!(self.form, Form::Derived | Form::Text) && self.lone_text().is_some()
    }

    /// Whether the JSON text alone determines the value, so that a mount without versions can store it
    /// without loss.
    pub(crate) fn is_derivable(&self) -> bool {
        self.is_same(&Self::from_fields(self.json.clone()))
    }

    /// Whether no reader can tell the two values apart.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.json == other.json
            && self.has_references == other.has_references
            && self.shape() == other.shape()
            && self.properties == other.properties
            && self.bytes().ok() == other.bytes().ok()
    }

    /// Whether Vault's API returns the fields `json` for this value. `json` must be formatted as `serde_json`
    /// prints it.
    pub(crate) fn has_fields(&self, json: &[u8]) -> bool {
        *self.json == json
            || (self.form == Form::Fields
                && WipedValue::parse(&self.json).is_ok_and(|own| *JsonText::of(&own.0).into_bytes() == json))
    }

    /// Returns this value with other fields. The result keeps the exact bytes if the fields are the same, and
    /// keeps the form and properties if the new fields fit that form.
    pub(crate) fn with_fields(&self, json: Zeroizing<Vec<u8>>) -> Self {
        if self.has_fields(&json) {
            return self.clone();
        }

        let mut edited = Self { json, properties: self.properties.clone(), ..*self };
        let Ok(bytes) = edited.bytes() else {
            return Self::from_fields(edited.json).with_references(self.has_references);
        };
        // Binary data stays binary even if the new bytes happen to be valid text.
        edited.is_binary |= self.form == Form::Base64 && str::from_utf8(&bytes).is_ok();
        edited
    }

    /// Like [`Value::with_fields`], for a new credential. Drops `nbf` and `exp`, because they belonged to the
    /// old credential.
    pub(crate) fn with_new_credential(&self, json: Zeroizing<Vec<u8>>) -> Self {
        let mut next = self.with_fields(json).with_references(false);
        next.properties.nbf = None;
        next.properties.exp = None;
        next
    }

    /// Describes what a cloud's client gets from `next` instead of this value. Returns `None` if both have
    /// the same shape.
    pub(crate) fn change_of_form(&self, next: &Self) -> Option<String> {
        let was = self.shape();
        let is = next.shape();
        (was != is).then(|| format!("{} instead of {}", is.noun(), was.noun()))
    }
}

pub(crate) fn to_base64(bytes: &[u8]) -> Zeroizing<String> {
    Zeroizing::new(STANDARD.encode(bytes))
}

/// Whether the text is a JSON object that every parser reads in the same way.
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
        let value = Value::from_bytes(bytes, false);
        let (details, json) = (value.details(""), value.json);
        assert_eq!(*Value::from_stored(json.clone(), Some(&details)).bytes().unwrap(), bytes);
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
        let read = |json: &str| Value::from_fields(json.as_bytes().to_vec().into()).bytes().unwrap().to_vec();
        assert_eq!(read(r#"{"value":"a\"b"}"#), b"a\"b");
        for json in [r#"{"value":1}"#, r#"{"value":"a","x":"b"}"#, r#"{"a":"b"}"#] {
            assert_eq!(read(json), json.as_bytes());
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
