//! Finds the unknown fields of a request, and warns of them. A field is known if Conclave reads it, or if Vault or
//! OpenBao know it, since their clients send such fields.

use conclave_schema::lenient;
use serde_json::{Map, Value};

use crate::backend::schema::{Field, Fields, Groups, Type};
use crate::plan::Reply;
use crate::query::Query;

/// Parameters that every endpoint knows, because they choose the operation.
const KNOWN_EVERYWHERE: [&str; 3] = ["help", "list", "scan"];
/// Maximum number of a request's unknown names that are checked for misspellings.
const COMPARED_MAX: usize = 64;
/// Names up to this length may differ by only one edit from a known name, because two edits would make them
/// another word.
const SHORT_NAME_BYTES: usize = 5;

/// Adds Vault's warning about the unknown fields of `body`, unless the handler has already done so.
///
/// A 204 response stays a 204, as in Vault, because programs expect that status and some send fields that no
/// server knows.
pub fn warn_of_unknown(reply: &mut Reply, body: &Map<String, Value>, known: Fields) {
    if reply.known_fields.is_some() || body.keys().all(|name| known.has(name)) {
        return;
    }
    if let Some(warning) = ignored_warning(&unknown_in(body, &Vec::from_iter(known.names())))
        && !reply.warnings.contains(&warning)
    {
        reply.warnings.push(warning);
    }
}

/// Tells the server that only the fields `known` count for this request, and warns of the others. It is for a
/// handler whose fields depend on the request.
pub fn limit_to<T>(reply: &mut Reply<T>, body: &Map<String, Value>, known: Vec<&'static str>) {
    reply.warnings.extend(ignored_warning(&unknown_in(body, &known)));
    reply.known_fields = Some(known.into());
}

/// Returns the sorted names of the fields of `body` that are not among `known`.
pub fn unknown_in<'b>(body: &'b Map<String, Value>, known: &[&str]) -> Vec<&'b str> {
    unknown_names(body.keys().map(String::as_str), known)
}

/// A member of an object in a request that sets nothing. Both names are written as `FIELD.MEMBER`.
pub struct UnknownMember {
    pub name: String,
    /// The known member that it is probably a misspelling of.
    pub meant: Option<String>,
}

/// Returns the unknown members of the fields of `body` that are objects. A map of strings may have any, so only its
/// misspellings count.
pub fn unknown_members<'f>(
    body: &Map<String, Value>,
    declared: impl Iterator<Item = &'f Field>,
) -> Vec<UnknownMember> {
    let mut found = Vec::new();
    for field in declared.filter(|field| !field.members.is_empty()) {
        let Some(given) = body.get(field.name).and_then(lenient::object_of) else { continue };
        let known = field.members.iter().flat_map(|member| member.name.split(' '));
        let mut members = unknown_members(&given, field.members.iter());
        let unknown =
            given.keys().filter(|name| known.clone().chain(KNOWN_EVERYWHERE).all(|known| known != *name));
        for name in unknown.take(COMPARED_MAX) {
            let known = Vec::from_iter(known.clone());
            let meant = nearest(name, &known).filter(|meant| !given.contains_key(*meant));
            if meant.is_some() || field.kind != Type::Pairs {
                members.push(UnknownMember { name: name.to_owned(), meant: meant.map(str::to_owned) });
            }
        }

        let qualified = |name: String| format!("{}.{name}", field.name);
        found.extend(members.into_iter().map(|UnknownMember { name, meant }| UnknownMember {
            name: qualified(name),
            meant: meant.map(qualified),
        }));
    }
    found
}

/// Returns each of the `unknown` names that looks like a misspelling, with the known name that was meant.
pub fn misspellings<'a, 'k>(unknown: &[&'a str], known: &[&'k str]) -> Vec<(&'a str, &'k str)> {
    unknown.iter().take(COMPARED_MAX).filter_map(|name| Some((*name, nearest(name, known)?))).collect()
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
    let unknown = unknown_names(names, known);
    let misspelled = misspellings(&unknown, known).into_iter();
    let suggestions =
        misspelled.map(|(name, meant)| format!("{name:?} was ignored: did you mean {meant:?}?"));
    ignored_warning(&unknown).into_iter().chain(suggestions).collect()
}

fn unknown_names<'a>(names: impl Iterator<Item = &'a str>, known: &[&str]) -> Vec<&'a str> {
    let mut unknown: Vec<&str> =
        names.filter(|name| !known.contains(name) && !KNOWN_EVERYWHERE.contains(name)).collect();
    unknown.sort_unstable();
    unknown.dedup();
    unknown
}

/// Returns Vault's warning about `unknown` names, if there are any.
fn ignored_warning(unknown: &[&str]) -> Option<String> {
    if unknown.is_empty() {
        return None;
    }
    Some(format!("Endpoint ignored these unrecognized parameters: [{}]", unknown.join(" ")))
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
