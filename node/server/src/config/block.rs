//! A block of a configuration file in HCL, JSON or TOML, which knows its file and lines.
//!
//! Each getter removes its key, so that the keys that were never read remain. Getters are as lenient as
//! Vault: they accept `"true"` and `1` for `true`, and `"30"` for `30`. No message quotes a value, since it
//! may be a secret.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use conclave_hcl::{Entry, Node};
use serde_json::Value;
use toml::de::{DeTable, DeValue};

/// The blocks that have a label, as in `seal "transit" {}`, each with the key that holds the label in TOML.
const LABELLED: [(&str, &str); 10] = [
    ("audit", "type"),
    ("backend", "type"),
    ("ha_storage", "type"),
    ("initialize", "name"),
    ("listener", "type"),
    ("request", "name"),
    ("seal", "type"),
    ("service_registration", "type"),
    ("storage", "type"),
    ("user_lockout", "type"),
];

/// An error message about an invalid setting.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(pub(crate) String);

impl ConfigError {
    pub(crate) fn at(file: &str, line: u32, message: impl Display) -> Self {
        Self(format!("configuration file {file}, line {line}: {message}"))
    }
}

/// A block of settings, or a whole file. It does not implement `Debug`, because its values may be secrets.
#[derive(Clone)]
pub struct Block {
    file: String,
    line: u32,
    is_toml: bool,
    /// The block's name. Empty for a whole file.
    name: String,
    label: Option<String>,
    entries: Vec<Entry>,
    /// The line of each key, also of those that were taken.
    lines: BTreeMap<String, u32>,
}

impl Block {
    /// A whole file in HCL or JSON.
    pub fn from_hcl(file: &str, text: &str) -> Result<Self, ConfigError> {
        let entries = conclave_hcl::config::parse_entries(text)
            .map_err(|error| ConfigError::at(file, error.line.unwrap_or(1), error.message))?;
        Ok(Self::from_entries(file, false, entries))
    }

    /// A whole file in TOML.
    pub fn from_toml(file: &str, text: &str) -> Result<Self, ConfigError> {
        let table = DeTable::parse(text).map_err(|error| toml_error(file, text, &error))?;
        let breaks: Vec<usize> = text.match_indices('\n').map(|(offset, _)| offset).collect();
        Ok(Self::from_entries(file, true, toml_entries(table.get_ref(), &breaks)))
    }

    fn from_entries(file: &str, is_toml: bool, entries: Vec<Entry>) -> Self {
        let lines = entries.iter().map(|entry| (entry.name.clone(), entry.line)).collect();
        Self { file: file.to_owned(), line: 1, is_toml, name: String::new(), label: None, entries, lines }
    }

    fn child(&self, name: &str, label: Option<String>, line: u32, entries: Vec<Entry>) -> Self {
        Self { name: name.to_owned(), label, line, ..Self::from_entries(&self.file, self.is_toml, entries) }
    }

    /// Returns the label, such as `transit` for `seal "transit" {}`. Blocks of a kind that takes a label
    /// always have one.
    pub fn label(&self) -> Option<&str> {
        self.label.as_deref()
    }

    /// Returns the keys that have not been taken yet, each once, in the order of their lines.
    pub fn keys(&self) -> Vec<String> {
        let mut entries: Vec<_> = self.entries.iter().map(|entry| (&entry.name, entry.line)).collect();
        entries.sort();
        entries.dedup_by_key(|(name, _)| *name);
        entries.sort_by_key(|(_, line)| *line);
        entries.into_iter().map(|(name, _)| name.clone()).collect()
    }

    /// Creates an error that names the file, the line and `key`. If `key` is missing or empty, the line is
    /// the block's.
    pub fn error(&self, key: &str, message: impl Display) -> ConfigError {
        let label = self.label.as_ref().map(|label| format!(" {label:?}")).unwrap_or_default();
        let block = format!("{}{label}", self.name);
        let message = message.to_string();
        let line = self.lines.get(key).copied().unwrap_or(self.line);
        let key = key.escape_debug().to_string();
        let parts: Vec<_> = [block, key, message].into_iter().filter(|part| !part.is_empty()).collect();
        ConfigError::at(&self.file, line, parts.join(": "))
    }

    /// Warns of the keys that are left.
    pub fn finish(self, warnings: &mut Vec<String>) {
        let unknown = |key: &String| self.error(key, "this key is unknown, and has no effect").0;
        warnings.extend(self.keys().iter().map(unknown));
    }

    /// Returns the remaining keys that match one of `patterns`. The patterns are separated by spaces, and may
    /// end in `*`.
    fn matching(&self, patterns: &str) -> Vec<String> {
        let matches = |key: &String| {
            let fits = |pattern: &str| {
                pattern.strip_suffix('*').map_or(key == pattern, |start| key.starts_with(start))
            };
            patterns.split_whitespace().any(fits)
        };
        self.keys().into_iter().filter(matches).collect()
    }

    /// Takes the keys that match `patterns`, with a warning for each.
    pub(super) fn ignore_with_warning(&mut self, patterns: &str, message: &str, warnings: &mut Vec<String>) {
        for key in self.matching(patterns) {
            self.take_all(&key);
            warnings.push(self.error(&key, message).0);
        }
    }

    /// Takes the keys that match `patterns`, and fails if a value is neither false nor empty.
    pub(super) fn refuse(&mut self, patterns: &str, message: &str) -> Result<(), ConfigError> {
        for key in self.matching(patterns) {
            let is_off = |value| scalar_text(value).and_then(|text| parse_flag(&text)) == Some(false);
            if !self.json(&key)?.is_none_or(is_off) {
                return Err(self.error(&key, message));
            }
        }
        Ok(())
    }

    fn take_all(&mut self, key: &str) -> Vec<Entry> {
        let taken = self.entries.extract_if(.., |entry| entry.name == key);
        taken.filter(|entry| entry.node != Node::Scalar(Value::Null)).collect()
    }

    /// Takes a value of any type. Two different values for one key are an error, because the second could
    /// override the one that a reviewer has read.
    pub fn json(&mut self, key: &str) -> Result<Option<Value>, ConfigError> {
        let mut taken = self.take_all(key);
        let last = taken.pop();
        let last_node = last.as_ref().map(|last| &last.node);
        if let Some(other) = taken.iter().find(|other| Some(&other.node) != last_node) {
            return Err(self.error(key, format!("it is also set in line {}: keep one", other.line)));
        }
        Ok(last.map(|entry| entry.node.into_json()))
    }

    fn convert<T>(
        &mut self,
        key: &str,
        expected: &str,
        convert: impl FnOnce(Value) -> Option<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(value) = self.json(key)? else { return Ok(None) };
        convert(value).map(Some).ok_or_else(|| self.error(key, format!("it must be {expected}")))
    }

    /// Takes a string. A number or a boolean is converted to text.
    pub fn text(&mut self, key: &str) -> Result<Option<String>, ConfigError> {
        self.convert(key, "a text", scalar_text)
    }

    /// Takes a string, and treats an empty one as not set, because templates leave a string empty where they
    /// have no value.
    pub(super) fn non_empty_text(&mut self, key: &str) -> Result<Option<String>, ConfigError> {
        Ok(self.text(key)?.filter(|text| !text.is_empty()))
    }

    pub fn flag(&mut self, key: &str) -> Result<Option<bool>, ConfigError> {
        self.convert(key, "true or false", |value| parse_flag(&scalar_text(value)?))
    }

    pub fn number(&mut self, key: &str) -> Result<Option<u64>, ConfigError> {
        self.convert(key, "a whole number, 0 or more", |value| scalar_text(value)?.trim().parse().ok())
    }

    /// Takes a duration. A plain number means seconds.
    pub fn duration(&mut self, key: &str) -> Result<Option<Duration>, ConfigError> {
        self.convert(key, "a duration such as \"90s\" or \"24h\"", |value| {
            conclave_proto::duration::parse(scalar_text(value)?.trim()).ok()
        })
    }

    /// Takes a list of strings, which may also be written as one comma-separated string.
    pub fn texts(&mut self, key: &str) -> Result<Option<Vec<String>>, ConfigError> {
        self.convert(key, "a list of strings", |value| match value {
            Value::Array(items) => items.into_iter().map(scalar_text).collect(),
            value => {
                let text = scalar_text(value)?;
                Some(text.split(',').map(str::trim).filter(|part| !part.is_empty()).map(Into::into).collect())
            }
        })
    }

    /// Takes all blocks called `key`, in order.
    pub fn blocks(&mut self, key: &str) -> Result<Vec<Self>, ConfigError> {
        let mut blocks = Vec::new();
        for Entry { line, node, .. } in self.take_all(key) {
            let bodies = bodies(line, node).ok_or_else(|| self.error(key, "it must be a block"))?;
            for (line, entries) in bodies {
                let block = self.child(key, None, line, entries);
                match LABELLED.iter().find(|(name, _)| *name == key) {
                    Some((_, label_key)) => blocks.extend(block.by_label(label_key)?),
                    None => blocks.push(block),
                }
            }
        }
        Ok(blocks)
    }

    /// Reads the next label, which is one more level in HCL and JSON, and the key `label_key` in TOML.
    pub(super) fn by_label(mut self, label_key: &str) -> Result<Vec<Self>, ConfigError> {
        let labelled = |Entry { name, line, node }: &Entry| {
            let block = |(line, entries)| self.child(&self.name, Some(name.clone()), line, entries);
            Some(bodies(*line, node.clone())?.into_iter().map(block).collect::<Vec<_>>())
        };
        let nested: Option<Vec<_>> = self.entries.iter().map(labelled).collect();
        if !self.is_toml
            && let Some(nested) = nested
            && !nested.is_empty()
        {
            return Ok(nested.concat());
        }

        // Without a level of nesting, the label must be the value of `label_key`.
        self.label = match self.text(label_key)? {
            Some(label) => Some(label),
            None if self.is_toml => return Err(self.error(label_key, "it is not set")),
            None => {
                return Err(
                    self.error("", format!("its {label_key} is missing: write it in quotes before the {{"))
                );
            }
        };
        Ok(vec![self])
    }
}

/// The bodies of a block or of a list of blocks, each with its line.
fn bodies(line: u32, node: Node) -> Option<Vec<(u32, Vec<Entry>)>> {
    let item = |node| match node {
        Node::Map(entries) => Some((entries.iter().map(|entry| entry.line).min().unwrap_or(line), entries)),
        _ => None,
    };
    match node {
        Node::Map(entries) => Some(vec![(line, entries)]),
        Node::List(items) => items.into_iter().map(item).collect(),
        Node::Scalar(_) => None,
    }
}

fn scalar_text(value: Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text),
        Value::Number(_) | Value::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

/// Parses a boolean as Vault does. The empty string is false.
pub(crate) fn parse_flag(text: &str) -> Option<bool> {
    match text.trim().to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" | "" => Some(false),
        _ => None,
    }
}

/// Converts a TOML table into entries with line numbers. `breaks` has the byte offsets of the line ends.
fn toml_entries(table: &DeTable<'_>, breaks: &[usize]) -> Vec<Entry> {
    let entries = table.iter().map(|(key, value)| Entry {
        name: key.get_ref().to_string(),
        line: u32::try_from(breaks.partition_point(|end| *end < key.span().start) + 1).unwrap_or(u32::MAX),
        node: toml_node(value.get_ref(), breaks),
    });
    entries.collect()
}

fn toml_node(value: &DeValue<'_>, breaks: &[usize]) -> Node {
    let text = |text: &str| Value::from(text);
    Node::Scalar(match value {
        DeValue::Table(table) => return Node::Map(toml_entries(table, breaks)),
        DeValue::Array(items) => {
            return Node::List(items.iter().map(|item| toml_node(item.get_ref(), breaks)).collect());
        }
        DeValue::String(string) => text(string),
        DeValue::Boolean(flag) => Value::from(*flag),
        DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| text(number.as_str()), Value::from),
        DeValue::Float(number) => number.as_str().parse().unwrap_or_else(|_| text(number.as_str())),
        DeValue::Datetime(time) => text(&time.to_string()),
    })
}

/// Converts an error of the TOML parser. The parser's full message quotes the offending line, which could
/// hold a secret, so only the line's number is given.
pub(super) fn toml_error(file: &str, text: &str, error: &toml::de::Error) -> ConfigError {
    let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
    let index = before.matches('\n').count();
    let is_plain = text.lines().nth(index).is_none_or(str::is_ascii);
    let hint = if is_plain { "" } else { " (does the line have a no-break space or typographic quotes?)" };
    let message = format!("{}{hint}", without_value(error.message()));
    ConfigError::at(file, u32::try_from(index + 1).unwrap_or(u32::MAX), message)
}

/// Removes the quoted value from an error message of serde.
pub(super) fn without_value(message: &str) -> String {
    let kinds = ["invalid type", "invalid value", "unknown variant"];
    match (kinds.iter().find(|kind| message.starts_with(**kind)), message.rsplit_once(", expected ")) {
        (Some(kind), Some((_, expected))) => format!("{kind}, expected {expected}"),
        _ => message.to_owned(),
    }
}
