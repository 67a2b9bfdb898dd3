//! The different paths by which requests name one object.

use conclave_system::audit::Salt;

use super::hashes::{ensure_hashed, hashes_in};
use super::record::Record;

/// Pairs of an older or alternative route and the usual route.
const ROUTES: [(&str, &str); 2] = [("sys/policy/", "sys/policies/acl/"), ("sys/mounts/auth/", "sys/auth/")];
/// Below these paths, names are case-insensitive.
const CASELESS: [&str; 4] = ["sys/policies/acl/", "auth/", "identity/entity/name/", "identity/group/name/"];
/// An object in one of these folders is also changed at paths below its own, such as `users/ann/password`.
const FOLDERS_WITH_PARTS: [&str; 3] = ["/users", "/role", "/keys"];

/// The usual spelling of a path.
pub(super) fn canonical(path: &str) -> String {
    let usual = ROUTES.iter().find_map(|(other, usual)| Some([*usual, path.strip_prefix(other)?].concat()));
    let path = usual.unwrap_or_else(|| path.to_owned());
    if CASELESS.iter().any(|area| path.starts_with(area)) { path.to_lowercase() } else { path }
}

/// Returns the path of the whole object, if a canonical path names a part of an object.
pub(super) fn whole_object(path: &str) -> Option<&str> {
    let (object, part) = path.rsplit_once('/')?;
    let (folder, _) = object.rsplit_once('/')?;
    let is_tuning = part == "tune" && path.starts_with("sys/");
    (is_tuning || FOLDERS_WITH_PARTS.iter().any(|known| folder.ends_with(known))).then_some(object)
}

/// Parses the path of an object that has both a name and an ID: a group, an entity or an issuer. Returns the
/// object's *family* (`identity/group`, `identity/entity`, or the issuer's mount), and the name or ID in the
/// path. The name is empty if the request's body names the object.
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

/// Returns the *mark* of a name or an ID: its family and its keyed hash. The mark is the same whether a
/// record has the name in clear or hashed.
pub(super) fn mark(salt: &Salt, family: &str, name: &str) -> String {
    format!("{family} {}", ensure_hashed(salt, name))
}

/// Returns the marks of the objects that a request is about. Also returns whether all these marks name the same
/// object, and always will.
pub(super) fn marks(salt: &Salt, record: &Record<'_>) -> (Vec<String>, bool) {
    let path = &*record.request.path;
    if record.is_of_kv() {
        return (Vec::new(), false);
    }
    let Some((family, name)) = named_object(path) else { return (Vec::new(), false) };

    if name.is_empty() && (path.ends_with("/merge") || path.ends_with("/batch-delete")) {
        let body = record.member(&["request", "data"]).unwrap_or_default();
        return (hashes_in(body).map(|id| mark(salt, family, id)).collect(), false);
    }

    let mut names = Vec::new();
    if !name.is_empty() {
        names.extend([name.to_owned(), name.to_lowercase()]);
    }
    for part in ["request", "response"] {
        names.extend(record.hashes(salt, &[part, "data"], ["id", "name", "issuer_id", "issuer_name"]));
    }

    // The name `default` is not permanent: another issuer may become the default.
    let name_one_object = record.has_succeeded() && name != "default";
    (names.iter().map(|name| mark(salt, family, name)).collect(), name_one_object)
}
