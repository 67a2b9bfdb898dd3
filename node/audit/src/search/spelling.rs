//! The different paths by which requests name one object.

use conclave_core::audit::Salt;

use super::hashes::{hashed, hashes_in};
use super::record::Record;

/// Older or alternative routes, and the usual ones.
const ROUTES: [(&str, &str); 2] = [("sys/policy/", "sys/policies/acl/"), ("sys/mounts/auth/", "sys/auth/")];
/// Below these, names have no case.
const CASELESS: [&str; 4] = ["sys/policies/acl/", "auth/", "identity/entity/name/", "identity/group/name/"];
/// An object in one of these folders is also changed at paths below its own, such as `users/ann/password`.
const FOLDERS_WITH_PARTS: [&str; 3] = ["/users", "/role", "/keys"];

/// The usual spelling of a path.
pub(super) fn canonical(path: &str) -> String {
    let usual = ROUTES.iter().find_map(|(other, usual)| Some([*usual, path.strip_prefix(other)?].concat()));
    let path = usual.unwrap_or_else(|| path.to_owned());
    if CASELESS.iter().any(|area| path.starts_with(area)) { path.to_lowercase() } else { path }
}

/// The object that a canonical path names a part of.
pub(super) fn whole(path: &str) -> Option<&str> {
    let (object, part) = path.rsplit_once('/')?;
    let (folder, _) = object.rsplit_once('/')?;
    let is_tuning = part == "tune" && path.starts_with("sys/");
    (is_tuning || FOLDERS_WITH_PARTS.iter().any(|known| folder.ends_with(known))).then_some(object)
}

/// For objects that have both a name and an ID: what they are among, and the one that the path names. That is empty if the body
/// names it.
pub fn named_object(path: &str) -> Option<(&str, &str)> {
    for family in ["identity/group", "identity/entity"] {
        match path.strip_prefix(family) {
            Some("" | "/merge" | "/batch-delete") => return Some((family, "")),
            Some(rest) => return Some((family, rest.strip_prefix("/id/").or(rest.strip_prefix("/name/"))?)),
            None => {}
        }
    }
    let generated = ["root/generate/", "root/rotate/", "issuers/generate/"]
        .iter()
        .find_map(|route| path.split_once(route));
    let issuer = path.rsplit_once("/issuer/").filter(|(_, name)| !name.contains('/'));
    issuer.or(generated.and_then(|(mount, _)| Some((mount.strip_suffix('/')?, ""))))
}

/// Stands for a name or an ID, whether a record has it in clear or hashed.
pub(super) fn mark(salt: &Salt, family: &str, name: &str) -> String {
    format!("{family} {}", hashed(salt, name))
}

/// The marks of the objects that a request is about, and whether they are all those of one object for good.
pub(super) fn marks(salt: &Salt, record: &Record<'_>) -> (Vec<String>, bool) {
    let path = &*record.request.path;
    let Some((family, name)) = named_object(path).filter(|_| !record.is_of_kv()) else {
        return (Vec::new(), false);
    };
    if name.is_empty() && (path.ends_with("/merge") || path.ends_with("/batch-delete")) {
        let body = record.member(&["request", "data"]).unwrap_or_default();
        return (hashes_in(body).map(|id| mark(salt, family, id)).collect(), false);
    }
    let mut names =
        Vec::from_iter([name.to_owned(), name.to_lowercase()].into_iter().filter(|name| !name.is_empty()));
    for part in ["request", "response"] {
        names.extend(record.hashes(salt, &[part, "data"], ["id", "name", "issuer_id", "issuer_name"]));
    }
    // Another issuer may be the default tomorrow.
    (names.iter().map(|name| mark(salt, family, name)).collect(), record.has_succeeded() && name != "default")
}
