//! Headers that an `http` device sends with its records, such as credentials that identify the sender.
//!
//! Their values are secrets: none is ever shown, and no error repeats one.

use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// Headers that belong to the connection, and are not for operators to set.
const CONNECTION_HEADERS: [&str; 4] = ["connection", "content-length", "host", "transfer-encoding"];
/// Prefixes that tell OpenBao to read a header's value from a file or a variable.
const REFERENCE_PREFIXES: [&str; 2] = ["file://", "env://"];
const FORM: &str = "headers must be a JSON object, such as {\"Authorization\": \"Bearer ...\"}, with a \
                    string or a list of strings for each name";
/// The placeholder that is shown instead of a header's value.
const HIDDEN: &str = "(not shown)";

/// The headers of an `http` device. All values are marked as sensitive, so that `Debug` hides them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeviceHeaders(HeaderMap);

impl DeviceHeaders {
    /// Parses headers in the form that the API takes: a JSON object inside a string.
    ///
    /// # Errors
    /// An error message that contains no header value.
    pub fn parse(text: &str) -> Result<Self, String> {
        // Drop the parser's own error message, because it quotes the unexpected input.
        Self::from_json(&serde_json::from_str(text).map_err(|_| FORM)?)
    }

    fn from_json(value: &Value) -> Result<Self, String> {
        let mut headers = HeaderMap::new();
        for (name, values) in value.as_object().ok_or(FORM)? {
            // The error leaves out the name: if the operator has swapped names and values, it would put a
            // secret into the log.
            let name = HeaderName::from_bytes(name.as_bytes()).map_err(|_| "a header has an invalid name")?;
            if CONNECTION_HEADERS.contains(&name.as_str()) {
                return Err(format!("the header {name} is set by the connection itself: remove it"));
            }

            let values = values.as_array().map_or(std::slice::from_ref(values), Vec::as_slice);
            for value in values {
                let text = value.as_str().ok_or(FORM)?;
                if REFERENCE_PREFIXES.iter().any(|scheme| text.starts_with(scheme)) {
                    return Err(format!(
                        "the value of the header {name} is sent literally: set the value itself, not a \
                         reference to it"
                    ));
                }
                let mut value = HeaderValue::from_str(text).map_err(|_| {
                    format!("the value of the header {name} has characters that cannot be sent")
                })?;
                value.set_sensitive(true);
                headers.append(name.clone(), value);
            }
        }
        Ok(Self(headers))
    }

    pub fn get(&self) -> &HeaderMap {
        &self.0
    }

    /// Returns the headers as a JSON object, with a placeholder for each value.
    pub fn shown(&self) -> String {
        let shown = self.0.keys().map(|name| (name.to_string(), Value::from(HIDDEN)));
        Value::Object(shown.collect()).to_string()
    }
}

impl<'de> Deserialize<'de> for DeviceHeaders {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::from_json(&Value::deserialize(from)?).map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CANARY: &str = "canary-5d1f";

    #[test]
    fn values_are_sent_and_never_shown() {
        let text = format!("{{\"Authorization\":\"Bearer {CANARY}\",\"x-team\":[\"{CANARY}\",\"b\"]}}");
        let headers = DeviceHeaders::parse(&text).unwrap();
        assert_eq!(headers.get()["authorization"], format!("Bearer {CANARY}"));
        assert_eq!(headers.get().get_all("x-team").iter().count(), 2);
        let shown = [headers.shown(), format!("{headers:?}"), format!("{:#?}", headers.get())];
        assert!(
            shown.iter().all(|shown| shown.contains("authorization") && !shown.contains(CANARY)),
            "{shown:?}"
        );
    }

    #[test]
    fn mistakes_are_told_without_what_was_sent() {
        for bad in [
            CANARY.to_owned(),
            format!("\"{CANARY}\""),
            format!("[\"{CANARY}\"]"),
            format!("{{\"Bearer {CANARY}\":\"Authorization\"}}"),
            format!("{{\"Authorization\":{{\"a\":\"{CANARY}\"}}}}"),
            format!("{{\"Authorization\":\"{CANARY}\\n\"}}"),
            format!("{{\"Authorization\":\"file:///{CANARY}\"}}"),
            format!("{{\"Authorization\":\"env://{CANARY}\"}}"),
            format!("{{\"Host\":\"{CANARY}\"}}"),
        ] {
            let message = DeviceHeaders::parse(&bad).unwrap_err();
            assert!(message.len() > 20 && !message.contains(CANARY), "{message}");
        }
    }
}
