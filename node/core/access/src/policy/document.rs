//! A document of rules, written in HCL or JSON, as one tree. Bounded before anything is parsed.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::hcl::{self, ITEMS_MAX, NESTING_MAX};

/// Longest document, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 256 * 1024;

/// Why a text is not a valid policy. Names the line, if it is known, but no value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocumentError {
    /// Counted from 1.
    pub line: Option<u32>,
    pub message: String,
}

impl DocumentError {
    pub fn at(line: u32, message: impl Into<String>) -> Self {
        Self { line: (line > 0).then_some(line), message: message.into() }
    }

    pub fn whole(message: impl Into<String>) -> Self {
        Self { line: None, message: message.into() }
    }
}

impl std::error::Error for DocumentError {}

impl fmt::Display for DocumentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "line {line}: {}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

/// A value of the document.
#[derive(Debug, Clone, PartialEq)]
pub enum Node {
    /// Text, number, boolean or null.
    Scalar(Value),
    List(Vec<Node>),
    /// In the order of the document. Blocks may repeat a name, nothing else.
    Map(Vec<Entry>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub name: String,
    /// Counted from 1; 0 in JSON, where it is not known.
    pub line: u32,
    pub node: Node,
}

impl Node {
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Scalar(Value::String(text)) => Some(text),
            _ => None,
        }
    }

    pub fn into_json(self) -> Value {
        match self {
            Self::Scalar(value) => value,
            Self::List(items) => items.into_iter().map(Self::into_json).collect(),
            Self::Map(entries) => {
                entries.into_iter().map(|entry| (entry.name, entry.node.into_json())).collect()
            }
        }
    }
}

/// Reads a document: JSON if its first character is a brace, HCL otherwise.
///
/// # Errors
/// The text has neither form, repeats a name, or goes over a bound.
pub fn parse(text: &str) -> Result<Vec<Entry>, DocumentError> {
    if text.len() > DOCUMENT_BYTES_MAX {
        return Err(DocumentError::whole(format!("the document is longer than {DOCUMENT_BYTES_MAX} bytes")));
    }
    if text.trim_start().starts_with('{') { parse_json(text) } else { hcl::parse(text) }
}

/// One spelling for one number: 1.0 is 1.
pub(super) fn plain_number(number: f64) -> Option<Value> {
    /// Up to here every whole number has a floating-point number of its own.
    const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;
    if number.fract() == 0.0 && number.abs() < WHOLE_MAX {
        return Some(Value::from(number as i64));
    }
    serde_json::Number::from_f64(number).map(Value::Number)
}

fn parse_json(text: &str) -> Result<Vec<Entry>, DocumentError> {
    let too_deep = json_depth(text) > NESTING_MAX + 2;
    if too_deep {
        return Err(DocumentError::whole("the document is nested too deeply"));
    }
    match serde_json::from_str(text) {
        Ok(Node::Map(entries)) => Ok(entries),
        Ok(_) => Err(DocumentError::whole("the document is not an object")),
        Err(error) => {
            let line = u32::try_from(error.line()).unwrap_or(0);
            let message = match error.classify() {
                serde_json::error::Category::Data => "an object has a duplicate key, or too many keys",
                _ => "this is not valid JSON",
            };
            Err(DocumentError::at(line, message))
        }
    }
}

/// Deepest nesting outside of strings.
fn json_depth(text: &str) -> usize {
    let (mut depth, mut deepest, mut quoted, mut escaped) = (0_usize, 0, false, false);
    for byte in text.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            _ if quoted => {}
            b'{' | b'[' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

const NUMBER_IN_DISGUISE: &str = "$serde_json::private::Number";

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Node, E> {
        serde_json::Number::from_f64(value)
            .map(|number| Node::Scalar(number.into()))
            .ok_or_else(|| E::custom("number"))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut names = BTreeSet::new();
        while let Some((name, node)) = items.next_entry::<String, Node>()? {
            // serde_json hands over a number of any precision as an object with this one name.
            if entries.is_empty() && name == NUMBER_IN_DISGUISE {
                let number = node.as_text().and_then(|text| text.parse::<serde_json::Number>().ok());
                let number = number.and_then(|number| match number.as_i64() {
                    Some(whole) => Some(Value::from(whole)),
                    None => plain_number(number.as_f64()?),
                });
                return number.map(Node::Scalar).ok_or_else(|| de::Error::custom("number"));
            }
            if !names.insert(name.clone()) || names.len() > ITEMS_MAX {
                return Err(de::Error::custom("duplicate"));
            }
            entries.push(Entry { name, line: 0, node });
        }
        Ok(Node::Map(entries))
    }
}
