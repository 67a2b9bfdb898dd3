//! Turns the `${OTHER}` of a `.env` file into references, where python-dotenv, dotenv-expand and Docker Compose give the same result.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::reference::{Piece, escape, pieces};
use serde_json::{Map, Value};

use crate::env_file::{Definition, EnvFile};

const QUOTED: &str = "${...} is escaped or in single quotes, which dotenv libraries disagree on";
const NO_BRACES: &str = "python-dotenv does not expand $NAME: write ${NAME}";
const UNDEFINED: &str = "the file does not define the variable: add it above that line";
const DEFINED_LATER: &str = "the variable is defined on that line or below: define it only above";
const EMPTY: &str = "dotenv libraries disagree on whether a default replaces an empty variable";
const OTHER_FORM: &str = "only ${NAME} and ${NAME:-text} mean the same to all dotenv libraries";
const INHERITED: &str =
    "they refer to a key that the loaders disagree on, or whose $ some would expand again";
const BESIDE_DOLLAR: &str = "Next.js does not expand a variable that is followed by another $";
const WITH_DEFAULT: &str =
    "Next.js prefers a default to the file's own key, and ends a default at a backslash";

/// The result of a conversion. It has no `Debug`, because it may hold passwords.
#[derive(Default)]
pub struct Converted {
    /// The converted values, which must be written with references enabled.
    pub values: Map<String, Value>,
    /// The keys in which a `${...}` was replaced.
    pub changed: Vec<String>,
    /// The keys that stay plain text although a library may expand them, grouped by the reason.
    pub kept: BTreeMap<&'static str, Vec<String>>,
    /// The other keys to which some loader gives a different value, grouped by the reason.
    pub disputed: BTreeMap<&'static str, Vec<String>>,
}

/// Converts all values of a file. Each value is converted completely or not at all.
pub fn convert(file: &EnvFile) -> Converted {
    let mut converted = Converted::default();
    // The keys so far that expand to nothing, and the keys so far that the loaders do not all insert alike.
    let mut empty = BTreeSet::new();
    let mut unclear = BTreeSet::new();

    // The keys are converted in the order of the file, because a value may refer only to keys above it.
    let mut lines = Vec::from_iter(&file.values);
    lines.sort_by_key(|(name, _)| file.definitions.get(*name).map(|definition| definition.line));

    for (name, value) in lines {
        let line = value.as_str().zip(file.definitions.get(name));
        let mut value = value.clone();
        escape(&mut value);

        if let Some((text, definition)) = line {
            match convert_text(file, &empty, definition, text) {
                Ok(new_text) => {
                    let dispute = definition.dispute.or_else(|| dispute_of_variables(file, &unclear, text));
                    if let Some(reason) = dispute {
                        converted.disputed.entry(reason).or_default().push(name.clone());
                    }
                    if dispute.is_some() || has_lone_dollar(text) || text.ends_with('\\') {
                        unclear.insert(name.as_str());
                    }
                    if value != new_text {
                        value = new_text.into();
                        converted.changed.push(name.clone());
                    }
                }
                Err(reason) => {
                    converted.kept.entry(reason).or_default().push(name.clone());
                    unclear.insert(name.as_str());
                }
            }
        }

        // A value that is empty, or refers only to empty keys, expands to nothing.
        let is_empty = |piece| matches!(piece, Piece::Reference(other) if empty.contains(other.field));
        if value.as_str().is_some_and(|text| pieces(text).all(is_empty)) {
            empty.insert(name.as_str());
        }
        converted.values.insert(name.clone(), value);
    }
    converted
}

/// Returns why the loaders disagree on the `${...}` in a value that can be converted. `unclear` holds the keys
/// on earlier lines that the loaders do not all insert alike.
fn dispute_of_variables(file: &EnvFile, unclear: &BTreeSet<&str>, text: &str) -> Option<&'static str> {
    for variable in text.split("${").skip(1) {
        let (expression, after) = variable.split_once('}')?;
        let (name, default) = split_name(expression);
        if unclear.contains(name) {
            return Some(INHERITED);
        }
        if after.contains('$') {
            return Some(BESIDE_DOLLAR);
        }
        if !default.is_empty() && (file.definitions.contains_key(name) || default.contains('\\')) {
            return Some(WITH_DEFAULT);
        }
    }
    None
}

/// Whether `text` has a `$` that does not begin a `${...}`.
fn has_lone_dollar(text: &str) -> bool {
    text.replace("${", "").contains('$')
}

/// Converts one value, or returns the reason why it cannot be. `empty` holds the keys on earlier lines whose
/// values expand to nothing.
fn convert_text(
    file: &EnvFile,
    empty: &BTreeSet<&str>,
    own: &Definition,
    mut rest: &str,
) -> Result<String, &'static str> {
    let mut converted = String::new();
    while let Some((before, after)) = rest.split_once('$') {
        converted += before;
        let Some(braced) = after.strip_prefix('{') else {
            // A word that is no key of the file is more likely part of a password.
            if file.values.contains_key(split_name(after).0) {
                return Err(NO_BRACES);
            }
            converted.push('$');
            rest = after;
            continue;
        };

        if own.is_literal || converted.ends_with('$') {
            return Err(QUOTED);
        }
        let (expression, after) = braced.split_once('}').ok_or(OTHER_FORM)?;
        converted += &convert_expression(file, empty, own, expression)?;
        rest = after;
    }
    Ok(converted + rest)
}

/// Converts one `${...}`. `expression` is the text between the braces.
fn convert_expression(
    file: &EnvFile,
    empty: &BTreeSet<&str>,
    own: &Definition,
    expression: &str,
) -> Result<String, &'static str> {
    let (name, operation) = split_name(expression);
    let default = operation.strip_prefix(":-").filter(|text| !text.contains(['$', '{']));
    let is_name = name.starts_with(|first: char| !first.is_ascii_digit());
    if !is_name || (default.is_none() && !operation.is_empty()) {
        return Err(OTHER_FORM);
    }

    match file.definitions.get(name) {
        None => default.map(str::to_owned).ok_or(UNDEFINED),
        Some(other) if other.line >= own.line => Err(DEFINED_LATER),
        Some(_) if default.is_some() && empty.contains(name) => Err(EMPTY),
        Some(_) => Ok(format!("${{#{name}}}")),
    }
}

/// Splits `text` into the variable name that it begins with, and the rest.
fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_');
    text.split_at(end.unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env_file;

    /// The console runs the same cases, and `team_dotenv.py` gives them to the real libraries.
    #[test]
    fn only_what_the_libraries_agree_on_is_converted() {
        let cases: Vec<Value> = serde_json::from_str(include_str!("interpolation.json")).unwrap();
        for case in cases {
            let converted = convert(&env_file::parse(case["file"].as_str().unwrap()).unwrap());
            let mut kept: Vec<_> = converted.kept.into_values().flatten().collect();
            kept.sort();
            assert_eq!(Value::from(converted.values), case["stored"], "{case}");
            assert_eq!(Value::from(kept), case["kept"], "{case}");

            let mut disputed: Vec<_> = converted.disputed.into_values().flatten().collect();
            disputed.sort();
            assert_eq!(Value::from(disputed), case["disputed"], "{case}");
        }
    }
}
