//! Finds the references in a text: `${MOUNT/PATH#FIELD}`, and `${#FIELD}` for a field of the same secret. An
//! extra `$` before either form escapes it, so that it is plain text.
//!
//! `${HOME}` and `${PORT:-80}` are plain text without an escape. Text that begins like a reference but is
//! malformed is an error, so that no typo reaches a reader.

use serde_json::Value as Json;
use zeroize::Zeroize as _;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Reference<'t> {
    /// The path of the target secret. It is empty for the secret that contains the reference.
    pub path: &'t str,
    pub field: &'t str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Piece<'t> {
    Text(&'t str),
    Reference(Reference<'t>),
    /// The rest of the text begins like a reference, but is not a valid one.
    Malformed,
}

impl Reference<'_> {
    /// Formats the reference as it is written in a secret.
    pub fn shown(&self) -> String {
        format!("${{{}#{}}}", self.path, self.field)
    }
}

/// Returns the position of the first `${` that opens a reference: one that is followed by `#`, or by a word
/// and a slash.
pub fn next_opening(text: &str) -> Option<usize> {
    text.match_indices('$').map(|(at, _)| at).find(|at| {
        let [b'{', rest @ ..] = &text.as_bytes()[at + 1..] else { return false };
        let ends_word = |byte: &&u8| matches!(byte, b'/' | b'{' | b'}' | b'$' | b'#' | b':' | b'%' | ..=b' ');
        rest.starts_with(b"#") || rest.iter().find(ends_word) == Some(&b'/')
    })
}

/// Splits a text into plain text and references, and removes escapes. Nothing follows a `Malformed` piece.
pub fn pieces(mut rest: &str) -> impl Iterator<Item = Piece<'_>> {
    std::iter::from_fn(move || {
        let text = std::mem::take(&mut rest);
        if text.is_empty() {
            return None;
        }
        let Some(at) = next_opening(text) else { return Some(Piece::Text(text)) };

        if at > 0 {
            // In an escape, keep the first `$` and skip the second.
            let is_escaped = text[..at].ends_with('$');
            rest = if is_escaped { &text[at + 1..] } else { &text[at..] };
            return Some(Piece::Text(&text[..at]));
        }

        // The text begins with `${`. Without a `}` or a `#`, the field is empty.
        let (inner, after) = text[2..].split_once('}').unwrap_or_default();
        let (path, field) = inner.rsplit_once('#').unwrap_or_default();
        if field.is_empty() || inner.contains(|character: char| character == '{' || character.is_control()) {
            return Some(Piece::Malformed);
        }
        rest = after;
        Some(Piece::Reference(Reference { path, field }))
    })
}

/// Escapes everything that looks like a reference in all strings of `value`, so that expanding them gives
/// back the original strings.
pub fn escape(value: &mut Json) {
    match value {
        Json::String(text) if next_opening(text).is_some() => {
            // Reserve enough that the string never grows, because growing would leave a copy of the secret in
            // freed memory.
            let mut escaped = String::with_capacity(2 * text.len());
            let mut rest = text.as_str();
            while let Some(at) = next_opening(rest) {
                escaped.extend([&rest[..at], "$$"]);
                rest = &rest[at + 1..];
            }
            escaped.push_str(rest);
            std::mem::replace(text, escaped).zeroize();
        }
        Json::Array(items) => items.iter_mut().for_each(escape),
        Json::Object(members) => members.values_mut().for_each(escape),
        _ => {}
    }
}
