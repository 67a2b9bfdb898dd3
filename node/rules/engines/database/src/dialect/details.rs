//! `connection_details`: the settings that a dialect interprets.

use conclave_kernel::Error;
use conclave_schema::lenient;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

/// The characters that are percent-encoded in a URL: all but letters, digits and `-_.~`.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// The settings of a database that depend on its kind, as they were given.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Details(pub Map<String, Value>);

impl Details {
    /// Returns a setting as text, which is empty if the setting is absent.
    pub fn text(&self, name: &str) -> String {
        self.0.get(name).and_then(lenient::text_of).unwrap_or_default()
    }

    /// Like [`Details::text`], for a setting that may also be given as a JSON object.
    pub fn json(&self, name: &str) -> String {
        self.0.get(name).filter(|value| value.is_object()).map_or_else(|| self.text(name), Value::to_string)
    }

    /// Returns a numeric setting, or `None` if it is absent or 0.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the setting is not a number, or is negative.
    pub fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        Ok(lenient::unsigned(&self.0, name)?.filter(|number| *number != 0))
    }

    pub fn is_on(&self, name: &str) -> Result<bool, Error> {
        Ok(lenient::boolean(&self.0, name)?.unwrap_or(false))
    }

    /// Returns `connection_url` with the username and password filled in.
    pub fn connection_url(&self) -> Result<Zeroizing<String>, Error> {
        let template = self.text("connection_url");
        if template.is_empty() {
            return Err(Error::invalid("connection_url cannot be empty"));
        }

        let username = self.text("username");
        let password = Zeroizing::new(self.text("password"));
        let has_placeholder = |text: &str| text.contains("{{username}}") || text.contains("{{password}}");
        if has_placeholder(&username) || has_placeholder(&password) {
            return Err(Error::invalid("username and/or password cannot contain the template variables"));
        }

        let escapes = !self.is_on("disable_escaping")?;
        let escape = |text: &str| {
            if escapes { utf8_percent_encode(text, ENCODED).to_string() } else { text.to_owned() }
        };
        let url = template.replace("{{username}}", &escape(&username));
        Ok(Zeroizing::new(url.replace("{{password}}", &Zeroizing::new(escape(&password)))))
    }
}
