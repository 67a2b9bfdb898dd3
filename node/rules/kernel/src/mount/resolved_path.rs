//! The one identity of a secret that can be named in several ways.
//!
//! A secret is reached by its path, by a former path of a renamed folder, or through a reference to one of its
//! keys. A name is resolved once into a [`ResolvedPath`], and later code takes that instead of the path as a
//! string. Rights depend only on the present path. Rate limits, audit filters and the rules of caches match
//! every name.

use std::borrow::Cow;

use conclave_proto::path_names::PathNames;

use super::{Mount, MountTable};
use crate::Operation;
use crate::error::Error;

/// The built-in routes that are followed by the path of a secret, as `kv get` takes it.
pub const SECRET_ROUTES: [&str; 9] = [
    "sys/access/who/",
    "sys/protected/",
    "sys/secrets/copy/",
    "sys/secrets/diff/",
    "sys/secrets/move/",
    "sys/secrets/references/",
    "sys/storage/raft/snapshot-part/",
    "sys/trash/purge/",
    "sys/trash/restore/",
];
/// The routes among `SECRET_ROUTES` at which a write must use the present path.
const STRICT_ROUTES: [&str; 3] = ["sys/protected/", "sys/secrets/move/", "sys/trash/purge/"];
/// The endpoints of KV v2 at which a request must use the present path.
const STRICT_ENDPOINTS: [&str; 3] = ["delete/", "destroy/", "import/"];

/// An API path after all renames were followed, with the key if only one key is meant.
#[derive(Clone)]
pub struct ResolvedPath<'a> {
    given: Cow<'a, str>,
    /// The present path, if it differs from the given path.
    present: Option<String>,
    key: Option<&'a str>,
    /// The KV mount that serves requests to the path. A built-in route has none, even if it names a secret.
    kv_mount: Option<&'a Mount>,
    subject: Subject<'a>,
}

#[derive(Clone)]
enum Subject<'a> {
    /// A secret or folder of `mount`, whose path begins at the byte `start` of the API path. Its former paths
    /// are only computed on demand, because most requests do not need them.
    Secret { mount: &'a Mount, start: usize },
    /// Anything else, with its former API paths.
    Other(Vec<String>),
}

impl MountTable {
    /// Resolves an API path, such as `secret/data/shop/prod/app` or `sys/secrets/diff/secret/shop/prod/app`.
    pub fn resolve_path<'a>(&'a self, api_path: &'a str) -> ResolvedPath<'a> {
        if api_path.starts_with("sys/") {
            let typed = SECRET_ROUTES.iter().find_map(|route| api_path.strip_prefix(route));
            return match typed.and_then(|typed| self.resolve_kv(typed)) {
                Some((mount, secret)) => ResolvedPath {
                    kv_mount: None,
                    ..ResolvedPath::for_secret(api_path.into(), mount, secret)
                },
                None => ResolvedPath::without_secret(api_path),
            };
        }

        let Some((mount, rest)) = self.resolve_kv(api_path) else {
            return ResolvedPath::without_secret(api_path);
        };
        if !mount.is_versioned() {
            return ResolvedPath::for_secret(api_path.into(), mount, rest);
        }

        // In KV v2, the secret's path follows the endpoint, such as `data/`. `rotators/` names no secret.
        match rest.split_once('/') {
            Some((endpoint, secret)) if endpoint != "rotators" => {
                ResolvedPath::for_secret(api_path.into(), mount, secret)
            }
            _ => ResolvedPath { kv_mount: Some(mount), ..ResolvedPath::without_secret(api_path) },
        }
    }

    /// Resolves a path as `kv get` and references take it, to the API path at which its values are read.
    pub fn resolve_secret<'a>(&'a self, typed: &'a str) -> ResolvedPath<'a> {
        match self.resolve_kv(typed) {
            Some((mount, secret)) if mount.is_versioned() => {
                ResolvedPath::for_secret([mount.path(), "data/", secret].concat().into(), mount, secret)
            }
            Some((mount, secret)) => ResolvedPath::for_secret(typed.into(), mount, secret),
            None => ResolvedPath::without_secret(typed),
        }
    }

    fn resolve_kv<'p>(&self, path: &'p str) -> Option<(&Mount, &'p str)> {
        self.resolve(path).filter(|(mount, _)| mount.is_kv())
    }
}

impl<'a> ResolvedPath<'a> {
    /// Takes an API path as it is. Only for paths that can name neither a secret nor a project.
    pub fn without_secret(api_path: &'a str) -> Self {
        let subject = Subject::Other(Vec::new());
        Self { given: api_path.into(), present: None, key: None, kv_mount: None, subject }
    }

    /// Creates the path of an object that keeps its former names itself, such as a project.
    pub fn of_object(given: &'a str, present: String, former: Vec<String>) -> Self {
        let present = (present != given).then_some(present);
        Self { present, subject: Subject::Other(former), ..Self::without_secret(given) }
    }

    /// Resolves `given`, which must end with `secret`.
    fn for_secret(given: Cow<'a, str>, mount: &'a Mount, secret: &str) -> Self {
        debug_assert!(given.ends_with(secret), "the secret's path is the end of the API path");
        let start = given.len() - secret.len();
        let present = mount.moved_to(secret).map(|present| [&given[..start], present.as_str()].concat());
        Self { given, present, key: None, kv_mount: Some(mount), subject: Subject::Secret { mount, start } }
    }

    /// Narrows the path to one key of its secret.
    #[must_use]
    pub fn with_key(self, key: &'a str) -> Self {
        Self { key: Some(key), ..self }
    }

    /// Returns the present API path, at which rights are decided.
    pub fn present(&self) -> &str {
        self.present.as_deref().unwrap_or(&self.given)
    }

    /// Returns the API path with the names that the client has used.
    pub fn given(&self) -> &str {
        &self.given
    }

    /// Whether the client has used a former name.
    pub fn is_former(&self) -> bool {
        self.present.is_some()
    }

    pub fn key(&self) -> Option<&'a str> {
        self.key
    }

    /// Returns the KV mount that serves requests to this path.
    pub fn kv_mount(&self) -> Option<&'a Mount> {
        self.kv_mount
    }

    /// Returns the mount of the secret or folder that this path is about, and its present path in that mount.
    pub fn secret(&self) -> Option<(&'a Mount, &str)> {
        let Subject::Secret { mount, start } = self.subject else { return None };
        Some((mount, &self.present()[start..]))
    }

    /// Returns the secret's present path as `kv get` takes it, if a read of this path returns its values.
    pub fn path_of_values(&self) -> Option<String> {
        let (mount, secret) = self.secret()?;
        let endpoint = if mount.is_versioned() { "data/" } else { "" };
        if self.endpoint()? != endpoint {
            return None;
        }
        Some([mount.path(), secret].concat())
    }

    /// Returns the part between the mount and the secret's path, such as `data/`.
    fn endpoint(&self) -> Option<&str> {
        let Subject::Secret { start, .. } = self.subject else { return None };
        self.given.get(self.kv_mount?.path().len()..start)
    }

    /// Returns all names of this path, or `None` if it has only one.
    pub fn names(&self) -> Option<PathNames> {
        let present = self.present();
        let former = match &self.subject {
            Subject::Secret { mount, start } => {
                let (prefix, secret) = present.split_at(*start);
                mount.former_paths(secret).iter().map(|former| [prefix, former.as_str()].concat()).collect()
            }
            Subject::Other(former) => former.clone(),
        };

        if former.is_empty() {
            return None;
        }
        Some(PathNames::new(present, former))
    }

    /// Refuses a former name in a request that deletes, imports, moves or protects secrets. Somebody who tidies
    /// up the old folder must not empty the new one. The error reveals the present path, so check the caller's
    /// rights first.
    pub fn check_name_allowed(&self, operation: Operation) -> Result<(), Error> {
        let Subject::Secret { mount, start } = self.subject else { return Ok(()) };
        if !self.is_former() {
            return Ok(());
        }

        let needs_present_name = match self.endpoint() {
            Some(endpoint) => operation == Operation::Delete || STRICT_ENDPOINTS.contains(&endpoint),
            None => {
                operation == Operation::Write
                    && STRICT_ROUTES.iter().any(|route| self.given.starts_with(route))
            }
        };
        if needs_present_name { mount.check_not_moved(&self.given[start..]) } else { Ok(()) }
    }
}
