//! Finds the references in a text: `${MOUNT/PATH#FIELD}`, and `${#FIELD}` for the same secret. One more `$` before either makes it text.
//!
//! `${HOME}` and `${PORT:-80}` are text anyway. What begins like a reference and is none is an error, so that no typo reaches a reader.

use std::collections::BTreeSet;

use conclave_kernel::Error;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value as Json};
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
    pub(crate) fn shown(&self) -> String {
        format!("${{{}#{}}}", self.path, self.field)
    }
}

/// The position of the first `${` that a `#`, or a word and a slash, follow.
fn next_opening(text: &str) -> Option<usize> {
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

/// The paths that a secret's fields refer to. `None`: they have neither a reference nor an escape.
pub(crate) fn targets(fields: &Json) -> Result<Option<BTreeSet<&str>>, Error> {
    let mut found = None::<BTreeSet<&str>>;
    let mut open: Vec<_> = fields.as_object().into_iter().flatten().collect();
    while let Some((name, value)) = open.pop() {
        match value {
            Json::Array(items) => open.extend(items.iter().map(|item| (name, item))),
            Json::Object(members) => open.extend(members.values().map(|member| (name, member))),
            Json::String(text) if next_opening(text).is_some() => {
                let found = found.get_or_insert_default();
                for piece in pieces(text) {
                    match piece {
                        Piece::Text(_) => {}
                        Piece::Reference(Reference { path, .. })
                            if path.is_empty() || SecretPath::parse(path).is_ok() =>
                        {
                            found.insert(path);
                        }
                        _ => return Err(malformed(name)),
                    }
                }
            }
            _ => {}
        }
    }
    Ok(found)
}

/// For fields that are stored as text, because their writer has not said whether they have references.
pub(crate) fn text_warning(fields: &Map<String, Json>) -> Option<String> {
    let (name, _) = fields.iter().find(|(_, value)| seems_to_refer(value))?;
    Some(format!(
        "The field {name:?} looks like a reference, but readers get it as text. To give them its target's value, write it with -references"
    ))
}

/// As deep as a request's body may be.
fn seems_to_refer(value: &Json) -> bool {
    match value {
        Json::String(text) if text.contains("${") => {
            // There `${#NAME}` is a length.
            let may_be_script = text.trim_end().contains('\n');
            pieces(text).any(|piece| match piece {
                Piece::Reference(Reference { path: "", .. }) => !may_be_script,
                Piece::Reference(Reference { path, .. }) => SecretPath::parse(path).is_ok(),
                _ => false,
            })
        }
        Json::Array(items) => items.iter().any(seems_to_refer),
        Json::Object(members) => members.values().any(seems_to_refer),
        _ => false,
    }
}

/// The text may be a password, so the message does not repeat it.
fn malformed(field: &str) -> Error {
    Error::invalid(format!(
        "the field {field:?} has a malformed reference: write ${{MOUNT/PATH#FIELD}}, or $${{ to keep it as text"
    ))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn parsed(text: &str) -> String {
        let shown = |piece| match piece {
            Piece::Text(text) => text.to_owned(),
            Piece::Reference(Reference { path, field }) => format!("<{path} {field}>"),
            Piece::Malformed => "<!>".to_owned(),
        };
        pieces(text).map(shown).collect()
    }

    #[test]
    fn only_a_path_or_a_field_makes_a_reference() {
        for (text, expected) in [
            ("pg://${s/a b#p}${#ü}@h", "pg://<s/a b p>< ü>@h"),
            ("${s/c##f}", "<s/c# f>"),
            ("$${s/a#p} $$${#p}", "${s/a#p} $${#p}"),
            ("a${s/a}", "a<!>"),
            ("${s/a#}", "<!>"),
            ("${s/a#p", "<!>"),
            ("${s/${#env}#p}", "<!>"),
        ] {
            assert_eq!(parsed(text), expected);
        }
        for text in ["", "$", "${", "$${HOME}/a", "${DIR:-/tmp}", "${file##*/}", "pa$$word"] {
            assert_eq!(parsed(text), text);
        }
    }

    #[test]
    fn a_shell_script_is_no_forgotten_reference() {
        for text in ["pg://${s/a#p}@h", "${#p}\n", "a: 1\nb: ${s/a#p}"] {
            assert!(seems_to_refer(&serde_json::json!({ "in": [text] })), "{text}");
        }
        for text in ["${HOME}", "$${s/a#p}", "${name/a/b}", "${name/#a/b}", "set -e\necho ${#name}"] {
            assert!(!seems_to_refer(&text.into()), "{text}");
        }
    }

    proptest! {
        #[test]
        fn an_escaped_text_comes_back(text in r"(\$\{|[$#/{}aü]){0,12}") {
            let mut value = Json::from(text.as_str());
            escape(&mut value);
            prop_assert_eq!(parsed(value.as_str().unwrap()), text);
        }
    }
}
