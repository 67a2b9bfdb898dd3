//! Warnings about unknown fields in a write. A field is known if Conclave reads it, or if Vault or OpenBao
//! know it, since their clients send such fields.

use serde_json::{Map, Value};

use crate::backend::schema::{Fields, Groups};
use crate::plan::Reply;
use crate::query::Query;

/// How Vault's warning about unknown fields begins.
pub const IGNORED: &str = "Endpoint ignored these unrecognized parameters";
/// Parameters that every endpoint knows, because they choose the operation.
const KNOWN_EVERYWHERE: [&str; 3] = ["help", "list", "scan"];
/// Maximum number of a request's unknown names that are checked for misspellings.
const COMPARED_MAX: usize = 16;
/// Names up to this length may differ by only one edit from a known name, because two edits would make them
/// another word.
const SHORT_NAME_BYTES: usize = 5;

/// Adds a warning about the unknown fields of `body`, unless the handler has already done so.
///
/// A 204 response stays a 204, as in Vault, because programs expect that status and some send fields that no
/// server knows. Only a misspelling of a known field turns it into a 200 that shows the warnings.
pub fn warn_of_unknown(reply: &mut Reply, body: &Map<String, Value>, known: Fields) {
    let has_unknown = body.keys().any(|name| !known.has(name));
    if has_unknown && !reply.warnings.iter().any(|text| text.starts_with(IGNORED)) {
        warn_of_others(reply, body, &known.names().collect::<Vec<_>>());
    }
}

/// As [`warn_of_unknown`], for a handler whose fields depend on the request.
pub fn warn_of_others(reply: &mut Reply, body: &Map<String, Value>, known: &[&str]) {
    let warnings = unknown_warning(body.keys().map(String::as_str), known);
    // The first warning lists the unknown fields, and each further one is about a misspelling.
    let has_misspelling = warnings.len() > 1;
    reply.warnings.extend(warnings);
    if has_misspelling {
        reply.show_warnings();
    }
}

/// Returns the warnings about the unknown fields of a body, for a handler that adds them itself.
pub fn body_warnings(body: &Map<String, Value>, known: Groups) -> Vec<String> {
    warnings(&mut body.keys().map(String::as_str), Fields(known))
}

/// Like [`body_warnings`], for the query's parameters.
pub fn query_warnings(query: &Query, known: Groups) -> Vec<String> {
    warnings(&mut query.names(), Fields(known))
}

fn warnings(names: &mut dyn Iterator<Item = &str>, known: Fields) -> Vec<String> {
    let mut unknown = names.filter(|name| !known.has(name)).peekable();
    // Each read and write of a secret comes here, so the usual case allocates nothing.
    if unknown.peek().is_none() {
        return Vec::new();
    }
    unknown_warning(unknown, &known.names().collect::<Vec<_>>())
}

/// Returns Vault's warning with the sorted unknown names, followed by one warning for each name that looks
/// like a misspelling.
pub fn unknown_warning<'a>(names: impl Iterator<Item = &'a str>, known: &[&str]) -> Vec<String> {
    let mut unknown: Vec<&str> =
        names.filter(|name| !known.contains(name) && !KNOWN_EVERYWHERE.contains(name)).collect();
    if unknown.is_empty() {
        return Vec::new();
    }

    unknown.sort_unstable();
    unknown.dedup();
    let suggestions = unknown.iter().take(COMPARED_MAX).filter_map(|name| {
        nearest(name, known).map(|meant| format!("{name:?} was ignored: did you mean {meant:?}?"))
    });
    std::iter::once(format!("{IGNORED}: [{}]", unknown.join(" "))).chain(suggestions).collect()
}

/// Returns the known name that `name` is probably a misspelling of.
pub fn nearest<'k>(name: &str, known: &[&'k str]) -> Option<&'k str> {
    let name = name.trim();
    let edits_max = if name.len() <= SHORT_NAME_BYTES { 1 } else { 2 };

    let candidates = known.iter().filter(|known| known.len().abs_diff(name.len()) <= edits_max);
    let edits = |known: &str| strsim::osa_distance(&name.to_ascii_lowercase().replace('-', "_"), known);
    let closest = candidates.map(|known| (edits(known), *known)).min();
    closest.filter(|(edits, _)| *edits <= edits_max).map(|(_, known)| known)
}
