//! A server's response, and the parts of it that error messages may repeat.

use reqwest::header::HeaderMap;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::Error;

/// The most nodes in an XML document. The parser recurses, so this also bounds its stack.
const XML_NODES_MAX: u32 = 200;
const CODE_BYTES_MAX: usize = 64;

/// A server's response. It has no `Debug`, because the body is secret.
pub struct Answer {
    pub(super) server: &'static str,
    pub(super) headers: HeaderMap,
    pub status: u16,
    pub body: Zeroizing<Vec<u8>>,
    /// Whether an earlier attempt may have taken effect. If so, a refusal does not prove that nothing has
    /// changed.
    pub follows_unknown: bool,
}

impl Answer {
    pub fn new(status: u16, body: &str) -> Self {
        let body = Zeroizing::new(body.into());
        Self { server: "the server", headers: HeaderMap::new(), status, body, follows_unknown: false }
    }

    /// Returns a header's first value, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    pub fn json(&self) -> Option<Value> {
        serde_json::from_slice(&self.body).ok()
    }

    /// Returns the string, number or boolean at this JSON pointer as text, unless it is empty.
    pub fn text(&self, pointer: &str) -> Option<String> {
        match self.json()?.pointer_mut(pointer)?.take() {
            Value::String(text) => Some(text).filter(|text| !text.is_empty()),
            value @ (Value::Number(_) | Value::Bool(_)) => Some(value.to_string()),
            _ => None,
        }
    }

    /// Returns the text of the first XML element of this name.
    pub(crate) fn element(&self, name: &str) -> Option<String> {
        let options = roxmltree::ParsingOptions { nodes_limit: XML_NODES_MAX, ..Default::default() };
        let document = roxmltree::Document::parse_with_options(self.plain()?, options).ok()?;
        let element = document.descendants().find(|node| node.tag_name().name() == name)?;
        Some(element.text()?.trim().to_owned())
    }

    /// Returns the trimmed body, if it is text and not empty.
    pub fn plain(&self) -> Option<&str> {
        std::str::from_utf8(&self.body).ok().map(str::trim).filter(|text| !text.is_empty())
    }

    /// Like [`Answer::plain`], but returns `None` unless the status reports success.
    pub(crate) fn plain_if_success(&self) -> Option<&str> {
        if self.is_success() { self.plain() } else { None }
    }

    /// Like [`Answer::text`], but returns `None` unless the status reports success.
    pub(crate) fn text_if_success(&self, pointer: &str) -> Option<String> {
        if self.is_success() { self.text(pointer) } else { None }
    }

    /// Returns the error for a response that lacks `what`. The server's reason is shown only if it is a short
    /// code, because a message may repeat the request.
    pub(crate) fn missing_error(&self, what: &str, reason: Option<String>) -> Error {
        let reason = code(reason).unwrap_or_else(|| "it names no reason".to_owned());
        Error::failed(format!("{} gives no {what}: {reason} (status {})", self.server, self.status))
    }
}

/// Returns `text` if it is a short word that is safe to repeat in an error or to put into a URL.
pub fn code(text: Option<String>) -> Option<String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
    text.filter(|text| (1..=CODE_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(body: String) -> Answer {
        Answer::new(400, &body)
    }

    #[test]
    fn deeply_nested_answers_are_no_answers() {
        assert_eq!(answer("<a>".repeat(100_000)).element("a"), None);
        assert_eq!(answer("[".repeat(100_000)).text("/0"), None);
    }

    proptest::proptest! {
        #[test]
        fn an_error_repeats_at_most_a_short_word(reason in "\\PC{0,80}|[a-z\n]{0,80}") {
            let answer = answer(serde_json::json!({ "error": reason }).to_string());
            let message = answer.missing_error("token", answer.text("/error")).to_string();
            assert!(message.len() < 2 * CODE_BYTES_MAX && message.bytes().all(|byte| (32..127).contains(&byte)), "{message}");
        }
    }
}
