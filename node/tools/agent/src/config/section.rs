//! A block of the configuration. Its keys are consumed one by one, and any that are left are refused by name.

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::str::FromStr;
use std::time::Duration;

use conclave_proto::duration;
use conclave_toolkit::failure::Failure;
use serde_json::{Map, Value};

use super::unused;

pub struct Section {
    /// The block's name in error messages, such as `auto_auth.method`.
    location: String,
    fields: Map<String, Value>,
    /// The warnings about the configuration, which all of its blocks share.
    warnings: Rc<RefCell<Vec<String>>>,
}

impl Section {
    pub fn root(fields: Map<String, Value>) -> Self {
        Self { location: String::new(), fields, warnings: Rc::default() }
    }

    pub fn warn(&self, warning: String) {
        self.warnings.borrow_mut().push(warning);
    }

    pub fn has(&self, field: &str) -> bool {
        self.fields.contains_key(field)
    }

    /// Returns the full name of a key of this block, for error messages.
    fn name(&self, field: &str) -> String {
        if self.location.is_empty() { field.to_owned() } else { format!("{}.{field}", self.location) }
    }

    fn type_error(&self, field: &str, expected: &str) -> Failure {
        Failure::usage(format!("{} must be {expected}", self.name(field)))
    }

    /// Consumes a scalar, and returns it as text. An empty string counts as absent.
    pub fn text(&mut self, field: &str) -> Result<Option<String>, Failure> {
        Ok(self.scalar(field)?.map(|(text, _)| text))
    }

    /// Consumes a scalar, and returns it as text together with whether it was written as a number.
    pub fn scalar(&mut self, field: &str) -> Result<Option<(String, bool)>, Failure> {
        match self.fields.remove(field) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) if text.is_empty() => Ok(None),
            Some(Value::String(text)) => Ok(Some((text, false))),
            Some(value @ (Value::Number(_) | Value::Bool(_))) => {
                Ok(Some((value.to_string(), value.is_number())))
            }
            Some(_) => Err(self.type_error(field, "a text")),
        }
    }

    /// Reads a string without consuming its key.
    pub fn peek(&self, field: &str) -> Option<&str> {
        self.fields.get(field).and_then(Value::as_str)
    }

    /// Like [`Section::text`], but fails if the key is absent.
    pub fn required(&mut self, field: &str) -> Result<String, Failure> {
        let missing = format!("{} is missing", self.name(field));
        self.text(field)?.ok_or_else(|| Failure::usage(missing))
    }

    pub fn path(&mut self, field: &str) -> Result<Option<PathBuf>, Failure> {
        Ok(self.text(field)?.map(PathBuf::from))
    }

    pub fn boolean(&mut self, field: &str) -> Result<Option<bool>, Failure> {
        match self.text(field)?.as_deref() {
            None => Ok(None),
            Some("true" | "True" | "TRUE" | "t" | "T" | "1") => Ok(Some(true)),
            Some("false" | "False" | "FALSE" | "f" | "F" | "0") => Ok(Some(false)),
            Some(_) => Err(self.type_error(field, "true or false")),
        }
    }

    /// Consumes a duration, given in seconds or like `5m`.
    pub fn duration(&mut self, field: &str) -> Result<Option<Duration>, Failure> {
        let Some(text) = self.text(field)? else { return Ok(None) };
        let parsed = text.parse().map(Duration::from_secs).or_else(|_| duration::parse(&text));
        parsed.map(Some).map_err(|_| self.type_error(field, "a duration, such as 5m"))
    }

    pub fn number<N: FromStr>(&mut self, field: &str) -> Result<Option<N>, Failure> {
        let Some(text) = self.text(field)? else { return Ok(None) };
        text.parse().map(Some).map_err(|_| self.type_error(field, "a whole number"))
    }

    /// Consumes a number that is above 0 and at most 1.
    pub fn fraction(&mut self, field: &str) -> Result<Option<f64>, Failure> {
        let Some(text) = self.text(field)? else { return Ok(None) };
        let parsed = text.parse().ok().filter(|number| *number > 0.0 && *number <= 1.0);
        parsed.map(Some).ok_or_else(|| self.type_error(field, "between 0 and 1, such as 0.9"))
    }

    /// Consumes a list of strings. A single string counts as a list of one.
    pub fn texts(&mut self, field: &str) -> Result<Option<Vec<String>>, Failure> {
        let Some(Value::Array(items)) = self.fields.get(field) else {
            return Ok(self.text(field)?.map(|text| vec![text]));
        };
        let texts = items.iter().map(|item| item.as_str().map(str::to_owned)).collect::<Option<Vec<_>>>();
        self.fields.remove(field);
        texts.map(Some).ok_or_else(|| self.type_error(field, "a list of strings"))
    }

    /// Consumes all blocks with this name.
    pub fn sections(&mut self, field: &str) -> Result<Vec<Self>, Failure> {
        let location = self.name(field);
        let blocks = match self.fields.remove(field) {
            None | Some(Value::Null) => Vec::new(),
            Some(Value::Array(blocks)) => blocks,
            Some(block) => vec![block],
        };

        let section = |block| match block {
            Value::Object(fields) => {
                Ok(Self { location: location.clone(), fields, warnings: Rc::clone(&self.warnings) })
            }
            _ => Err(Failure::usage(format!("{location} must be a block"))),
        };
        blocks.into_iter().map(section).collect()
    }

    /// Consumes the block with this name, and fails if there are several.
    pub fn section(&mut self, field: &str) -> Result<Option<Self>, Failure> {
        let mut sections = self.sections(field)?;
        if sections.len() > 1 {
            return Err(Failure::usage(format!("there can be only one block {}", self.name(field))));
        }
        Ok(sections.pop())
    }

    /// Consumes the blocks with this name, and returns each with its label. The label is written as
    /// `sink "file" {...}` or as `sink { type = "file" ... }`.
    pub fn labelled(&mut self, field: &str) -> Result<Vec<(String, Self)>, Failure> {
        let found = self.sections(field)?.into_iter().map(Self::by_label).collect::<Result<Vec<_>, _>>()?;
        Ok(found.into_iter().flatten().collect())
    }

    /// Returns this block with its `type` as the label. Without a `type`, returns each block inside this block,
    /// with its key as the label.
    pub fn by_label(mut self) -> Result<Vec<(String, Self)>, Failure> {
        if self.has("type") {
            return Ok(vec![(self.required("type")?, self)]);
        }

        let mut found = Vec::new();
        let labels: Vec<String> = self.fields.keys().cloned().collect();
        for label in labels {
            for mut block in self.sections(&label)? {
                block.location.clone_from(&self.location);
                if block.peek("type") == Some(&label) {
                    block.text("type")?;
                }
                found.push((label.clone(), block));
            }
        }
        Ok(found)
    }

    /// Returns the blocks below the labels, for a kind of block whose label has no meaning. A block is taken to
    /// be labelled if all its values are blocks. Any other block is returned as it is.
    pub fn without_label(self) -> Result<Vec<Self>, Failure> {
        if self.fields.is_empty() || !self.fields.values().all(Value::is_object) {
            return Ok(vec![self]);
        }
        Ok(self.by_label()?.into_iter().map(|(_, block)| block).collect())
    }

    /// Refuses a namespace, because ignoring it would read other secrets under the same paths.
    pub fn no_namespace(&mut self) -> Result<(), Failure> {
        match self.text("namespace")?.as_deref().map(|name| name.trim_matches('/')) {
            None | Some("" | "root") => Ok(()),
            Some(_) => Err(Failure::usage(format!(
                "namespaces are not supported: remove {}",
                self.name("namespace")
            ))),
        }
    }

    /// Consumes all remaining keys, and returns their values as strings.
    pub fn rest(mut self) -> Result<Map<String, Value>, Failure> {
        let names: Vec<String> = self.fields.keys().cloned().collect();
        let mut rest = Map::new();
        for name in names {
            if let Some(text) = self.text(&name)? {
                rest.insert(name, text.into());
            }
        }
        Ok(rest)
    }

    /// Warns of leftover keys that Vault knows and that are safe to ignore, and refuses all others.
    pub fn end(mut self) -> Result<(), Failure> {
        let known: Vec<String> =
            self.fields.keys().filter(|field| unused::is_known(field)).cloned().collect();
        for field in known {
            self.fields.remove(&field);
            self.warn(format!("{} has no effect", self.name(&field)));
        }
        self.end_strictly()
    }

    /// Like [`Section::end`], but for the whole configuration. Returns the warnings of all blocks.
    pub fn end_all(self) -> Result<Vec<String>, Failure> {
        let warnings = Rc::clone(&self.warnings);
        self.end()?;
        Ok(warnings.take())
    }

    /// Refuses any leftover key.
    pub fn end_strictly(self) -> Result<(), Failure> {
        match self.fields.keys().next() {
            None => Ok(()),
            Some(field) => {
                Err(Failure::usage(format!("{} is not a key that this agent knows", self.name(field))))
            }
        }
    }
}
