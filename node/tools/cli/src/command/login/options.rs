//! The `key=value` arguments of `conclave login -method=...`, some of them secret.

use conclave_client::Request;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

use super::read_hidden;
use crate::input;

/// The options of a login. The type has no `Debug`, since it may hold a password.
pub struct Options(Map<String, Value>);

impl Options {
    pub fn read(arguments: &[String]) -> Result<Self, Failure> {
        let mut data = input::data(arguments)?;
        for value in data.values_mut() {
            if let Value::String(text) = value {
                // A file or standard input ends with a newline, which is not part of the value.
                text.truncate(text.trim_end_matches(['\r', '\n']).len());
            }
        }
        Ok(Self(data))
    }

    /// Removes the option `name` and returns its text. An empty text counts as missing.
    pub fn text(&mut self, name: &str) -> Option<String> {
        match self.0.remove(name)? {
            Value::String(text) if !text.is_empty() => Some(text),
            _ => None,
        }
    }

    /// Refuses options that `method` does not know, and values that are not texts.
    pub fn only(&self, method: &str, known: &[&str]) -> Result<(), Failure> {
        match self.0.iter().find(|(name, value)| !known.contains(&name.as_str()) || !value.is_string()) {
            None => Ok(()),
            Some((name, _)) => Err(Failure::usage(format!(
                "invalid option {name}: the method {method} takes {}, passcode and mount, each with a single string value",
                known.join(", ")
            ))),
        }
    }

    pub fn require(&self, name: &str) -> Result<(), Failure> {
        if self.has(name) { Ok(()) } else { Err(Failure::usage(format!("Must supply {name}=VALUE"))) }
    }

    /// If the option `name` was not given, takes it from the first of the environment `variables` that is not empty.
    pub fn or_environment(&mut self, name: &str, variables: &[&str]) {
        if self.has(name) {
            return;
        }

        let mut values = variables.iter().filter_map(|variable| std::env::var(variable).ok());
        if let Some(value) = values.find(|value| !value.is_empty()) {
            self.0.insert(name.to_owned(), value.into());
        }
    }

    /// Prompts for a value that was not given.
    pub fn or_prompt(&mut self, name: &str, prompt: &str) -> Result<(), Failure> {
        if !self.has(name) {
            let value = read_hidden(prompt, &format!("give {name}=- to read it from standard input"))?;
            self.0.insert(name.to_owned(), value.into());
        }
        Ok(())
    }

    /// Builds the login request for `mount`, with all remaining options as its body.
    pub fn into_request(self, mount: &str) -> Request {
        Request::put(format!("auth/{mount}/login"), Value::Object(self.0))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(|value| value.as_str() != Some(""))
    }
}
