//! Files of keys in JSON and flat YAML, and Kubernetes Secrets.
//!
//! A parser's message about a wrong type is not passed on, since it may quote a value.

use std::fmt;
use std::marker::PhantomData;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::de::{DeserializeOwned, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};

use super::{KeyFile, exports, stand_ins};
use crate::env_file::{EnvFile, two_values};

const AWS_IN_YAML: &str = "it is a response of AWS in YAML. Repeat that command with --output json";

/// The members of a mapping in their order. Unlike a map, it keeps both values of a name that is given twice.
struct Entries<T>(Vec<(String, T)>);

/// A mapping of YAML scalars. They are read as strings, so that they stay as they are written: `0123`, `1.10`,
/// `yes`.
type Scalars = Entries<Option<String>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Manifest {
    kind: String,
    data: Option<Scalars>,
    string_data: Option<Scalars>,
}

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Entries<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(EntriesVisitor(PhantomData))
    }
}

struct EntriesVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for EntriesVisitor<T> {
    type Value = Entries<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a mapping")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect::<Result<_, _>>().map(Entries)
    }
}

/// Whether the first line that is not a comment begins like JSON or YAML.
pub(super) fn is_structured(text: &str) -> bool {
    let name = first_line(text).split('=').next().unwrap_or_default();
    name.starts_with(['{', '[', '-', '%']) || name.contains(':')
}

pub(super) fn is_json(text: &str) -> bool {
    text.lines()
        .map(str::trim)
        .find(|line| !line.is_empty() && !is_json_comment(line))
        .is_some_and(|line| line.starts_with(['{', '[']))
}

fn first_line(text: &str) -> &str {
    let is_skipped = |line: &str| line.is_empty() || line.starts_with('#') || is_json_comment(line);
    text.lines().map(str::trim).find(|line| !is_skipped(line)).unwrap_or_default()
}

/// Whether a trimmed line is a part of a comment, as JavaScript and some editors' JSON have them.
fn is_json_comment(line: &str) -> bool {
    line.starts_with("//") || line.starts_with("/*") || line.starts_with('*')
}

pub(super) fn parse(text: &str) -> Result<KeyFile, String> {
    if is_json(text)
        && let Some(file) = exports::unwrap(&deserialize(text)?, text)?
    {
        return Ok(file);
    }

    let Entries::<IgnoredAny>(names) = deserialize(text)?;
    let has = |wanted: &str| names.iter().any(|(name, _)| name == wanted);
    if has("sops") && text.contains("ENC[") {
        return Err(stand_ins::BY_SOPS.to_owned());
    }
    if has("SecretString") {
        return Err(AWS_IN_YAML.to_owned());
    }

    let entries = if has("apiVersion") && has("kind") {
        kubernetes_secret(deserialize(text)?)?
    } else if is_json(text) {
        deserialize::<Entries<Value>>(text)?.0
    } else {
        texts(deserialize(text)?)
    };
    let file = from_entries(entries, text)?;
    if !is_json(text) {
        check_tags_and_anchors(text, &file.keys.values)?;
    }
    Ok(file)
}

/// Collects the keys that were read from `text`. Refuses a name with two different values.
pub(super) fn from_entries(entries: Vec<(String, Value)>, text: &str) -> Result<KeyFile, String> {
    let mut values = Map::new();
    for (name, value) in entries {
        if name.is_empty() {
            return Err("one of its values has no name".to_owned());
        }

        // Null becomes an empty string, because null in a patch of a secret would remove the key.
        let value = if value.is_null() { "".into() } else { value };
        if values.get(&name).is_some_and(|first| *first != value) {
            return Err(two_values(&name, &lines_of(text, &name)));
        }
        values.insert(name, value);
    }
    Ok(KeyFile { keys: EnvFile { values, ..EnvFile::default() }, ..KeyFile::default() })
}

/// Returns the numbers of the lines that have `name` in quotes or before a colon. The parsers report no positions.
pub(super) fn lines_of(text: &str, name: &str) -> Vec<usize> {
    let is_named = |line: &str| {
        line.match_indices(name).any(|(at, _)| {
            let before = line[..at].chars().next_back();
            let after = &line[at + name.len()..];
            match before {
                Some(quote @ ('"' | '\'')) => after.starts_with(quote),
                None | Some(' ' | '\t' | '{' | ',') => after.trim_start().starts_with(':'),
                Some(_) => false,
            }
        })
    };
    text.lines().enumerate().filter(|(_, line)| is_named(line)).map(|(index, _)| index + 1).collect()
}

/// Refuses an unquoted YAML value that begins with `!` or `&`, as a password may. YAML takes its first word for a tag
/// or an anchor, and drops it. YAML's own tags, such as `!!str`, and anchors that the file uses are accepted.
fn check_tags_and_anchors(text: &str, values: &Map<String, Value>) -> Result<(), String> {
    for (index, line) in text.lines().enumerate() {
        let Some((name, value)) = line.split_once(": ") else { continue };
        if !values.contains_key(name.trim().trim_matches(['"', '\''])) {
            continue;
        }

        let word = value.split_whitespace().next().unwrap_or_default();
        let is_dropped = match word.strip_prefix('&') {
            Some(anchor) => !text.contains(&format!("*{anchor}")),
            None => {
                word.starts_with('!')
                    && !matches!(word, "!!str" | "!!int" | "!!float" | "!!bool" | "!!null" | "!!binary")
            }
        };

        // The line may instead be a part of a value with several lines.
        if is_dropped && !values.values().filter_map(Value::as_str).any(|text| text.contains(line.trim())) {
            return Err(format!(
                "the value in line {} begins with ! or &, so YAML would drop its first word: put the value in quotes",
                index + 1
            ));
        }
    }
    Ok(())
}

fn deserialize<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    let line_at = |number: usize| text.lines().nth(number.saturating_sub(1)).unwrap_or_default();
    if is_json(text) {
        return serde_json::from_str(text).map_err(|error| {
            let number = error.line();
            if error.is_data() {
                format!("line {number} is invalid: JSON must be one object, as in {{\"NAME\": \"value\"}}")
            } else if line_at(number).as_bytes().get(error.column().saturating_sub(1)) == Some(&b'/') {
                format!("line {number} has a comment, which JSON does not allow: remove it")
            } else {
                format!("it is not valid JSON: {error}")
            }
        });
    }

    yaml_serde::from_str(text).map_err(|error| {
        let Some(number) = error.location().map(|location| location.line()) else {
            return "it must be one YAML document: import each one from a file of its own".to_owned();
        };

        // The parser may report the line before the one that is indented with a tab.
        let is_indented_with_tab = |number: &usize| line_at(*number).trim_start_matches(' ').starts_with('\t');
        match [number, number + 1].into_iter().find(is_indented_with_tab) {
            Some(number) => format!("line {number} is indented with a tab, which YAML does not allow: use spaces"),
            None => format!(
                "line {number} is not NAME: value, and YAML must be flat. To keep the whole file in one key, pipe it to: conclave set KEY"
            ),
        }
    })
}

fn texts(scalars: Scalars) -> Vec<(String, Value)> {
    scalars.0.into_iter().map(|(name, text)| (name, text.unwrap_or_default().into())).collect()
}

fn kubernetes_secret(manifest: Manifest) -> Result<Vec<(String, Value)>, String> {
    if manifest.kind != "Secret" {
        return Err("it is a Kubernetes manifest, but not one Secret. Import the output of: kubectl get secret NAME -o yaml".to_owned());
    }

    let mut entries = Vec::new();
    for (name, encoded) in manifest.data.into_iter().flat_map(|data| data.0) {
        let bytes = STANDARD.decode(encoded.unwrap_or_default().replace(['\r', '\n'], ""));
        let text = bytes.ok().and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
            format!("data.{name} is not text in base64. To store it as it is written, move it to stringData")
        })?;
        entries.push((name, text.into()));
    }

    entries.extend(manifest.string_data.into_iter().flat_map(texts));
    Ok(entries)
}
