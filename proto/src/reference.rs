//! Finds the references in a text: `${MOUNT/PATH#FIELD}`, and `${#FIELD}` for the same secret. One more `$` before either makes it text.
//!
//! `${HOME}` and `${PORT:-80}` are text anyway. What begins like a reference and is none is an error, so that no typo reaches a reader.

use serde_json::Value as Json;
use zeroize::Zeroize as _;

#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Reference<'t> {
    /// Empty: the secret that has the reference.
    pub path: &'t str,
    pub field: &'t str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Piece<'t> {
    Text(&'t str),
    Reference(Reference<'t>),
    /// The rest begins like a reference, and is none.
    Malformed,
}

impl Reference<'_> {
    pub fn shown(&self) -> String {
        format!("${{{}#{}}}", self.path, self.field)
    }
}

/// The position of the first `${` that a `#`, or a word and a slash, follow.
pub fn next_opening(text: &str) -> Option<usize> {
    text.match_indices('$').map(|(at, _)| at).find(|at| {
        let [b'{', rest @ ..] = &text.as_bytes()[at + 1..] else { return false };
        let ends_word = |byte: &&u8| matches!(byte, b'/' | b'{' | b'}' | b'$' | b'#' | b':' | b'%' | ..=b' ');
        rest.starts_with(b"#") || rest.iter().find(ends_word) == Some(&b'/')
    })
}

pub fn pieces(mut rest: &str) -> impl Iterator<Item = Piece<'_>> {
    std::iter::from_fn(move || {
        let text = std::mem::take(&mut rest);
        let Some(at) = next_opening(text) else { return (!text.is_empty()).then_some(Piece::Text(text)) };
        if at > 0 {
            // Of an escape, the first `$` stays and the second goes.
            rest = &text[at + usize::from(text[..at].ends_with('$'))..];
            return Some(Piece::Text(&text[..at]));
        }
        let (inner, after) = text[2..].split_once('}').unwrap_or_default();
        let (path, field) = inner.rsplit_once('#').unwrap_or_default();
        if field.is_empty() || inner.contains(|sign: char| sign == '{' || sign.is_control()) {
            return Some(Piece::Malformed);
        }
        rest = after;
        Some(Piece::Reference(Reference { path, field }))
    })
}

/// Rewrites all texts so that their expansion is what they were.
pub fn escape(value: &mut Json) {
    match value {
        Json::String(text) if next_opening(text).is_some() => {
            // Large enough not to grow, which would leave a copy behind.
            let (mut escaped, mut rest) = (String::with_capacity(2 * text.len()), text.as_str());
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
