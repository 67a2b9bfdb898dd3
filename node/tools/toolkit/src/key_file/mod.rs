//! The files that `conclave import` reads keys from, told apart by their content: `.env`, JSON, flat YAML, Kubernetes Secrets,
//! and the exports of other secret managers.
//!
//! No error message contains a value.

pub mod destination;
mod exports;
pub mod import;
mod stand_ins;
mod structured;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use conclave_proto::text_file;
use serde_json::Value;

use crate::env_file::{self, EnvFile};

/// The limits of [`check_cost`].
const LINES_MAX: usize = 10_000;
const YAML_BRACKETS_MAX: usize = 4_000;
const YAML_COPIED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// A parsed file. It has no `Debug`, because it may hold passwords.
#[derive(Default)]
pub struct KeyFile {
    pub keys: EnvFile,
    /// The keys whose value the exporting program has withheld. Their values in `keys` are placeholders.
    pub withheld: BTreeSet<String>,
    /// The entries that belong to the exporting program, and not to the application. They are not in `keys`.
    pub ignored: Vec<String>,
    /// The exporting program's name for the environment or secret that the file was made from.
    pub origin: Option<String>,
    text: String,
}

impl KeyFile {
    /// Returns the number of the line that gives `name` its value, if it can be told.
    pub fn line_of(&self, name: &str) -> Option<usize> {
        match self.keys.definitions.get(name) {
            Some(definition) => Some(definition.line),
            None => structured::lines_of(&self.text, name).first().copied(),
        }
    }
}

/// Refuses a text whose parsing could take far more time or memory than its size suggests. The server calls this before it
/// parses a file for somebody else.
pub fn check_cost(text: &str) -> Result<(), String> {
    let text = text_file::with_line_feeds(text);
    if text.lines().count() > LINES_MAX {
        return Err(format!("it has more than {LINES_MAX} lines"));
    }
    if structured::is_structured(&text) && !structured::is_json(&text) {
        // YAML's parser takes quadratic time for nested brackets, and copies a value for each of its aliases.
        let aliases = if text.contains('&') { text.matches('*').count() } else { 0 };
        if text.matches(['[', '{']).count() > YAML_BRACKETS_MAX
            || aliases * text.len() > YAML_COPIED_BYTES_MAX
        {
            return Err("it is YAML with too many brackets or aliases".to_owned());
        }
    }
    Ok(())
}

/// Parses a file in any of the supported formats. Refuses a file that has links or ciphertexts in place of values.
pub fn parse(text: &str) -> Result<KeyFile, String> {
    let lines = text_file::with_line_feeds(text);
    stand_ins::check_text(&lines)?;

    let mut file = if structured::is_structured(&lines) {
        structured::parse(&lines)?
    } else if exports::is_from_vercel(&lines) {
        exports::vercel(&lines)?
    } else {
        KeyFile { keys: env_file::parse(text).map_err(|failure| failure.to_string())?, ..KeyFile::default() }
    };
    stand_ins::check_values(&file.keys.values)?;

    let values = &file.keys.values;
    let hidden = values.iter().filter(|(_, value)| value.as_str().is_some_and(stand_ins::is_mask));
    file.withheld.extend(hidden.map(|(name, _)| name.clone()));
    if let Some(environment) = values.get("DOPPLER_ENVIRONMENT").and_then(Value::as_str) {
        file.origin = Some(environment.to_owned());
    }
    file.text = lines;
    Ok(file)
}
