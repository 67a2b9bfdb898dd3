//! Converts between JSON and the values of templates.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use gotmpl::Value;
use serde::{Serialize, Serializer};
use serde_json::Value as Json;

use super::bytes;

/// The result of a query, as a template sees it.
#[derive(Clone)]
pub struct TemplateData {
    pub value: Value,
    /// The strings in `value` that were JSON numbers. As in Go, numbers are kept as strings with their exact
    /// digits, and become numbers again when they are encoded.
    pub numbers: Vec<Arc<str>>,
}

impl Default for TemplateData {
    fn default() -> Self {
        Self { value: Value::Nil, numbers: Vec::new() }
    }
}

impl TemplateData {
    pub fn from_json(json: &Json) -> Self {
        let mut numbers = Vec::new();
        Self { value: with_numbers_as_text(json, &mut numbers), numbers }
    }

    /// Returns a part of `self.value` as text. A string is returned as it is, and anything else as JSON.
    pub fn text(&self, value: &Value) -> String {
        match value {
            Value::String(text) => bytes::to_lossy(text),
            other => Numbers::from_secrets(std::iter::once(self)).to_json(other).to_string(),
        }
    }
}

/// The addresses of the strings that were numbers. They are unique while a template is rendered, because the strings
/// are kept alive.
#[derive(Default)]
pub struct Numbers(HashSet<usize>);

impl Numbers {
    pub fn from_secrets<'f>(secrets: impl Iterator<Item = &'f TemplateData>) -> Self {
        Self(secrets.flat_map(|secret| secret.numbers.iter().map(|number| number.as_ptr().addr())).collect())
    }

    pub fn to_json(&self, value: &Value) -> Json {
        match value {
            Value::Bool(boolean) => (*boolean).into(),
            Value::Int(number) => (*number).into(),
            Value::Uint(number) => (*number).into(),
            // As in Go, a whole number below 1e21 is written without a fraction or an exponent.
            Value::Float(number) if number.fract() == 0.0 && number.abs() < 1e21 => {
                serde_json::from_str(&format!("{number:.0}")).unwrap_or_default()
            }
            Value::Float(number) => (*number).into(),
            Value::String(text) if self.0.contains(&text.as_ptr().addr()) => {
                serde_json::from_str(text).unwrap_or_else(|_| (&**text).into())
            }
            Value::String(text) => bytes::to_lossy(text).into(),
            Value::List(items) => items.iter().map(|item| self.to_json(item)).collect(),
            Value::Map(fields) => {
                fields.iter().map(|(name, value)| (name.to_string(), self.to_json(value))).collect()
            }
            _ => Json::Null,
        }
    }
}

/// Converts JSON to a template value in which numbers are strings. Those strings are also added to `numbers`.
fn with_numbers_as_text(json: &Json, numbers: &mut Vec<Arc<str>>) -> Value {
    convert(json, &mut |number| {
        let text: Arc<str> = number.to_string().into();
        numbers.push(Arc::clone(&text));
        Value::String(text)
    })
}

/// Converts JSON that a template has parsed. Numbers become floats, as in Go.
pub fn from_parsed_json(json: &Json) -> Value {
    convert(json, &mut |number| number.as_f64().map_or(Value::Nil, Value::Float))
}

fn convert(json: &Json, number: &mut dyn FnMut(&serde_json::Number) -> Value) -> Value {
    match json {
        Json::Null => Value::Nil,
        Json::Bool(boolean) => Value::Bool(*boolean),
        Json::Number(found) => number(found),
        Json::String(text) => Value::String(bytes::to_text(text.as_bytes()).into()),
        Json::Array(items) => Value::List(items.iter().map(|item| convert(item, number)).collect()),
        Json::Object(fields) => {
            let fields =
                fields.iter().map(|(name, value)| (Arc::from(name.as_str()), convert(value, number)));
            Value::Map(Arc::new(fields.collect::<BTreeMap<_, _>>()))
        }
    }
}

/// Serialises JSON with native numbers: other formats do not understand `serde_json`'s arbitrary precision.
pub struct NativeNumbers<'j>(pub &'j Json);

impl Serialize for NativeNumbers<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Json::Number(number) => match number.as_i64() {
                Some(integer) => serializer.serialize_i64(integer),
                None => serializer.serialize_f64(number.as_f64().unwrap_or_default()),
            },
            Json::Array(items) => serializer.collect_seq(items.iter().map(NativeNumbers)),
            Json::Object(fields) => {
                serializer.collect_map(fields.iter().map(|(name, value)| (name, NativeNumbers(value))))
            }
            other => other.serialize(serializer),
        }
    }
}
