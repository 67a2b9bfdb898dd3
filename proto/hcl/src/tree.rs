//! The syntax tree of a document, and its errors.

use std::fmt;

use serde_json::Value;

/// Why a document is invalid, with the line if that is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Counted from 1.
    pub line: Option<u32>,
    pub message: String,
}

impl Error {
    pub fn at(line: u32, message: impl Into<String>) -> Self {
        Self { line: (line > 0).then_some(line), message: message.into() }
    }

    pub fn whole(message: impl Into<String>) -> Self {
        Self { line: None, message: message.into() }
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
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
    /// In the order of the document. A label is one more level: `path "a" {...}` is `path { a {...} }`.
    Map(Vec<Entry>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    pub name: String,
    /// Counted from 1; 0 in the JSON of a policy, where it is not known.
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
