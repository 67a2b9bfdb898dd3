//! Finds and rewrites the references in a secret's fields. [`conclave_proto::reference`] defines the syntax
//! within one string.

use std::borrow::Cow;
use std::collections::BTreeSet;

use conclave_kernel::{Error, Harm, HarmKind};
use conclave_proto::key_name;
use conclave_proto::path::SecretPath;
pub use conclave_proto::reference::{Piece, Reference, escape, next_opening, pieces};
use serde_json::{Map, Value as Json};
use zeroize::Zeroize as _;

/// The key by which a secret inherits, and the field that its reference names: `"*": "${MOUNT/PATH#*}"`.
pub const ALL_KEYS: &str = "*";

/// Returns the path of the secret that these fields inherit from. The result is meaningful only if their
/// version has references.
pub(crate) fn parent(fields: &Json) -> Option<&str> {
    let mut pieces = pieces(fields.get(ALL_KEYS)?.as_str()?);
    match (pieces.next()?, pieces.next()) {
        (Piece::Reference(Reference { path, field: ALL_KEYS }), None) if !path.is_empty() => Some(path),
        _ => None,
    }
}

/// Returns all references in a value. The recursion is bounded by the depth that a request's body may have.
pub(crate) fn references(value: &Json) -> Vec<Reference<'_>> {
    match value {
        Json::String(text) => pieces(text)
            .filter_map(|piece| if let Piece::Reference(found) = piece { Some(found) } else { None })
            .collect(),
        Json::Array(items) => items.iter().flat_map(references).collect(),
        Json::Object(members) => members.values().flat_map(references).collect(),
        _ => Vec::new(),
    }
}

/// Whether a value has text that begins like a reference, even if that is escaped. The recursion is bounded by the depth
/// that a request's body may have.
pub(crate) fn has_opening(value: &Json) -> bool {
    match value {
        Json::String(text) => next_opening(text).is_some(),
        Json::Array(items) => items.iter().any(has_opening),
        Json::Object(members) => members.values().any(has_opening),
        _ => false,
    }
}

/// Formats a reference's target as `PATH#FIELD`.
pub(crate) fn format_target(reference: Reference<'_>) -> String {
    [reference.path, reference.field].join("#")
}

/// Replaces each reference's target with the `PATH#FIELD` that `target` returns for it, if any. Returns
/// whether any target was replaced.
pub(crate) fn rewrite(value: &mut Json, target: &mut impl FnMut(Reference<'_>) -> Option<String>) -> bool {
    let mut is_changed = false;
    match value {
        Json::String(text) => is_changed = rewrite_text(text, target),
        Json::Array(items) => {
            for item in items {
                is_changed |= rewrite(item, target);
            }
        }
        Json::Object(members) => {
            for member in members.values_mut() {
                is_changed |= rewrite(member, target);
            }
        }
        _ => {}
    }
    is_changed
}

fn rewrite_text(text: &mut String, target: &mut impl FnMut(Reference<'_>) -> Option<String>) -> bool {
    // `parts` has the new text for everything before the offset `copied`.
    let mut parts = Vec::new();
    let mut copied = 0;
    let mut searched = 0;
    while let Some(at) = next_opening(&text[searched..]).map(|at| searched + at) {
        searched = at + "${".len();
        // `$${` is an escape, and opens no reference.
        if !text[..at].ends_with('$')
            && let Some(Piece::Reference(old)) = pieces(&text[at..]).next()
            && let Some(new) = target(old)
        {
            parts.extend([Cow::Borrowed(&text[copied..searched]), Cow::Owned(new)]);
            copied = searched + format_target(old).len();
        }
    }
    if parts.is_empty() {
        return false;
    }

    parts.push(Cow::Borrowed(&text[copied..]));
    let rewritten = parts.concat();
    std::mem::replace(text, rewritten).zeroize();
    true
}

/// Returns the paths that a secret's fields refer to, or `None` if the fields have neither a reference nor an
/// escape. A malformed reference is an error.
pub(crate) fn targets(fields: &Json) -> Result<Option<BTreeSet<&str>>, Error> {
    let mut found = None::<BTreeSet<&str>>;
    // Each nested value is paired with the name of its field, for the error message.
    let mut to_visit: Vec<_> = fields.as_object().into_iter().flatten().collect();
    while let Some((name, value)) = to_visit.pop() {
        match value {
            Json::Array(items) => to_visit.extend(items.iter().map(|item| (name, item))),
            Json::Object(members) => to_visit.extend(members.values().map(|member| (name, member))),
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

/// Returns a warning if a field looks like a reference. Used for fields that are stored as plain text,
/// because their writer did not say whether they have references.
pub(crate) fn text_warning(fields: &Map<String, Json>) -> Option<String> {
    let (name, _) = fields.iter().find(|(_, value)| seems_to_refer(value))?;
    Some(format!(
        "The field {} looks like a reference, but readers get it as text. To give them its target's value, write it with -references",
        key_name::quoted(name)
    ))
}

/// Returns what [`text_warning`] finds as a harm. Only strict requests are refused for it, because Vault's clients must be
/// able to store any text.
pub(crate) fn text_harm(fields: &Json) -> Option<Harm> {
    text_warning(fields.as_object()?).map(|text| Harm::new(HarmKind::WrongValue, text))
}

/// Returns a warning if a field of `written` has `${NAME}`, and the secret has a key of that name. In a
/// `.env` file that is a reference, but here it is text. Used for fields whose writer has asked for
/// references.
pub(crate) fn variable_warning(
    written: &Map<String, Json>,
    has_key: impl Fn(&str) -> bool,
) -> Option<String> {
    written.iter().find_map(|(field, value)| {
        let names = value.as_str()?.split("${").skip(1).filter_map(|rest| rest.split_once(['}', ':']));
        let name = names.map(|(name, _)| name).find(|name| has_key(name))?;
        Some(format!(
            "The field {0} has ${{{1}}}, which readers get as text. To give them that key's value, write ${{#{1}}}",
            key_name::quoted(field),
            key_name::shown(name)
        ))
    })
}

/// Whether a value contains text that looks like a reference. The recursion is bounded by the depth that a
/// request's body may have.
fn seems_to_refer(value: &Json) -> bool {
    match value {
        Json::String(text) if text.contains("${") => {
            // Several lines may be a shell script, in which `${#NAME}` is the length of a variable.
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

/// Returns the error for a malformed reference. The field's text may be a password, so the message does not
/// repeat it.
fn malformed(field: &str) -> Error {
    Error::invalid(format!(
        "the field {} has a malformed reference: write ${{MOUNT/PATH#FIELD}}, or $${{ to keep it as text",
        key_name::quoted(field)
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
