//! The parts of an audit record that a search looks at, and what they mean.

use std::borrow::Cow;
use std::sync::LazyLock;

use conclave_access::token::live::ACCESS_KEY_PREFIX;
use conclave_api::teams::ENVIRONMENT_PATH;
use conclave_kernel::backend::endpoint;
use conclave_kernel::backend::read_rights::TargetRead;
use conclave_system::audit::{RETENTION, Salt, members};
use memchr::memmem::Finder;
use serde::Deserialize;
use serde_json::Value;

use super::hashes::ensure_hashed;
use super::paths::FOLDERS;
use super::query::{Issuing, nanoseconds};

/// The routes that copy a secret's values. The secret's path follows the route.
const COPYING_ROUTES: [&str; 3] = ["sys/secrets/copy/", "sys/secrets/move/", RESTORING_ROUTE];
const RESTORING_ROUTE: &str = "sys/storage/raft/snapshot-part/";
/// The other routes whose path ends in the path of a secret. Requests to them do not count as reads of its
/// values.
const OTHER_ROUTES: [&str; 7] = [
    "sys/secrets/diff/",
    "sys/trash/restore/",
    "sys/trash/purge/",
    "sys/protected/",
    "sys/history/versions/",
    "sys/history/diff/",
    "sys/history/rollback/",
];
/// An AWS action that copies a secret's values, although it is recorded as a write to the secret's metadata.
const REPLICATING_ACTION: &str = "secretsmanager:ReplicateSecretToRegions";

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Record<'l> {
    #[serde(skip)]
    line: &'l [u8],
    #[serde(skip)]
    pub time_ns: i64,
    #[serde(borrow)]
    time: Cow<'l, str>,
    #[serde(borrow)]
    r#type: Cow<'l, str>,
    #[serde(borrow)]
    pub auth: Auth<'l>,
    #[serde(borrow)]
    pub request: Request<'l>,
    pub error: Option<String>,
    status: Option<u16>,
    /// The version of the secret, in the record of a request to a cloud's API.
    secret_version: Option<u64>,
    pub references: Vec<TargetRead>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Auth<'l> {
    /// The keyed hash of the token.
    #[serde(borrow)]
    pub client_token: Cow<'l, str>,
    /// The keyed hash of the accessor. Batch tokens have no accessor.
    #[serde(borrow)]
    pub accessor: Cow<'l, str>,
    #[serde(borrow)]
    pub token_type: Cow<'l, str>,
    pub token_ttl: i64,
    #[serde(borrow)]
    pub display_name: Cow<'l, str>,
    pub entity_id: Option<String>,
    pub metadata: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Request<'l> {
    #[serde(borrow)]
    pub id: Cow<'l, str>,
    #[serde(borrow)]
    pub operation: Cow<'l, str>,
    #[serde(borrow)]
    pub path: Cow<'l, str>,
    #[serde(borrow)]
    pub remote_address: Cow<'l, str>,
    #[serde(borrow)]
    pub mount_point: Cow<'l, str>,
    #[serde(borrow)]
    pub mount_type: Cow<'l, str>,
    #[serde(borrow)]
    pub mount_accessor: Cow<'l, str>,
    /// The keyed hash of the token that the client sent, even if the token is not valid.
    #[serde(borrow)]
    pub client_token: Cow<'l, str>,
    #[serde(borrow)]
    action: Cow<'l, str>,
}

/// What a request is about.
pub(super) struct Subject<'r> {
    /// The path in the form that `kv get` takes.
    pub path: Cow<'r, str>,
    /// Whether the request is also about everything below the path.
    pub is_recursive: bool,
    /// Whether the request asks for the values of a key/value secret.
    pub reads: bool,
    pub has_versions: bool,
}

/// Returns the request's path in a line, or `None` if it cannot be found without parsing the line.
///
/// A client cannot forge the bytes that are searched for earlier in the line: everything that a client
/// chooses there is inside JSON strings, in which quotes are escaped.
pub(super) fn quick_path(line: &[u8]) -> Option<&str> {
    const BEFORE: &[u8] = br#","namespace":{"id":"root"},"path":""#;
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(BEFORE));
    let rest = &line[FINDER.find(line)? + BEFORE.len()..];

    // A path with an escape, or a line that is incomplete, is left to the parser.
    let end = memchr::memchr2(b'"', b'\\', rest)?;
    if rest[end] != b'"' || !line.ends_with(b"}\n") {
        return None;
    }
    str::from_utf8(&rest[..end]).ok()
}

/// Whether a line may be about further paths than that of its request.
pub(super) fn may_have_references(line: &[u8]) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#","references":[{"#));
    FINDER.find(line).is_some()
}

impl<'l> Record<'l> {
    /// Parses a line. Returns `None` if it is not an audit record.
    pub(super) fn parse(line: &'l [u8]) -> Option<Self> {
        // Validating UTF-8 once for the whole line is faster than letting the parser do it string by string.
        let record: Self = serde_json::from_str(str::from_utf8(line).ok()?).ok()?;
        Some(Self { line, time_ns: nanoseconds(record.time.parse().ok()?), ..record })
    }

    pub(super) fn is_about_a_request(&self) -> bool {
        !["alert", RETENTION].contains(&&*self.r#type)
    }

    /// Whether the record was written with the response, and not before the request was answered.
    pub(super) fn is_response(&self) -> bool {
        self.r#type != "request"
    }

    /// Whether this is the response to a successful request. The status is checked too, because a "not found"
    /// response has a status but no error.
    pub(super) fn has_succeeded(&self) -> bool {
        self.is_response() && self.error.is_none() && self.status.is_none_or(|status| status < 300)
    }

    /// Whether the request has asked for an environment, whose secrets are in `references`.
    pub(super) fn reads_environment(&self) -> bool {
        self.request.path.trim_end_matches('/') == ENVIRONMENT_PATH
    }

    pub(super) fn is_of_kv(&self) -> bool {
        matches!(&*self.request.mount_type, "kv" | "generic")
    }

    /// Whether this is the response to a login. Such a record has the new token in `auth`, which differs from
    /// the token that the request sent.
    pub(super) fn is_login(&self) -> bool {
        self.request.path.starts_with("auth/")
            && !self.auth.client_token.is_empty()
            && self.auth.client_token != self.request.client_token
    }

    /// Whether the request is one of those that `issuing` describes.
    pub(super) fn issues(&self, issuing: &Issuing) -> bool {
        let Request { path, operation, mount_point, mount_type, .. } = &self.request;
        let operations: &[&str] = if issuing.is_read { &["read"] } else { &["create", "update"] };
        let below = if issuing.mount_type.is_empty() {
            Some(&**path)
        } else if *mount_type == issuing.mount_type {
            path.strip_prefix(&**mount_point)
        } else {
            None
        };
        operations.contains(&&**operation)
            && below.is_some_and(|below| endpoint::capture(&issuing.pattern, below).is_some())
    }

    /// Returns what to do about the credential that the request issued, if the cluster cannot revoke it.
    pub(super) fn advice<'i>(&self, issuing: &'i [Issuing]) -> Option<&'i str> {
        let found = issuing.iter().find(|issuing| issuing.advice.is_some() && self.issues(issuing))?;
        found.advice.as_deref()
    }

    /// Returns what the request is about. `is_unversioned` says that its mount is known to keep no versions.
    pub(super) fn subject(&self, is_unversioned: bool) -> Subject<'_> {
        let Request { path, operation, mount_point, action, .. } = &self.request;
        let plain = |path, reads| Subject {
            path: Cow::Borrowed(path),
            is_recursive: false,
            reads,
            has_versions: false,
        };

        if let Some(source) = COPYING_ROUTES.iter().find_map(|route| path.strip_prefix(route)) {
            // When in doubt, assume a recursive copy: a flag that was sent as text is hashed, and a long body
            // is omitted.
            let is_recursive = path.starts_with(RESTORING_ROUTE)
                || self.member(&["request", "data", "omitted"]).is_some()
                || self.member(&["request", "data", "recursive"]).is_some_and(|flag| flag != b"false");
            let is_dry_run =
                |part| self.member(&[part, "data", "dry_run"]).is_some_and(|flag| flag == b"true");
            let reads = !is_dry_run("request") && !is_dry_run("response");
            return Subject { is_recursive, ..plain(source, reads) };
        }
        if let Some(secret) = OTHER_ROUTES.iter().find_map(|route| path.strip_prefix(route)) {
            return plain(secret, false);
        }

        // In a versioned mount, drop the segment such as `data/` that follows the mount's path.
        let is_kv = self.is_of_kv();
        let reads = is_kv && operation == "read";
        let below = if is_unversioned { "" } else { path.strip_prefix(&**mount_point).unwrap_or_default() };
        match below.split_once('/').filter(|(folder, _)| FOLDERS.contains(folder)) {
            Some((folder, rest)) => Subject {
                path: format!("{mount_point}{rest}").into(),
                is_recursive: false,
                reads: (reads && folder == "data") || action == REPLICATING_ACTION,
                has_versions: (is_kv && folder == "data") || self.secret_version.is_some(),
            },
            None => plain(path, reads && below != "config"),
        }
    }

    /// The version of a secret that was read or written.
    pub(super) fn version(&self) -> Option<u64> {
        let names: &[&str] = match &*self.request.operation {
            "read" => &["response", "data", "metadata", "version"],
            _ => &["response", "data", "version"],
        };
        self.secret_version.or_else(|| serde_json::from_slice(self.member(names)?).ok())
    }

    /// The token that the response hands out.
    pub(super) fn granted_token(&self) -> Option<Auth<'l>> {
        serde_json::from_slice(self.member(&["response", "auth"])?).ok()
    }

    /// Returns the keyed hashes of the fields `names` in the JSON object at the path `object`. Skips fields
    /// that are missing, empty or not strings.
    pub(super) fn hashes<const N: usize>(
        &self,
        salt: &Salt,
        object: &[&str],
        names: [&str; N],
    ) -> Vec<String> {
        let Some(object) = self.member(object) else { return Vec::new() };
        let texts = members(object, names)
            .into_iter()
            .filter_map(|json| serde_json::from_slice::<String>(json?).ok());
        let empty_hash = salt.hash("");
        texts.map(|text| ensure_hashed(salt, &text)).filter(|hash| *hash != empty_hash).collect()
    }

    /// Returns the raw JSON of the nested field at the path `names`.
    pub(super) fn member(&self, names: &[&str]) -> Option<&'l [u8]> {
        names.iter().try_fold(self.line, |object, name| members(object, [name])[0])
    }
}

impl Auth<'_> {
    /// Returns the caller's name as search results show it.
    pub(super) fn who(&self) -> String {
        let name = if self.display_name.is_empty() { "-" } else { &self.display_name };
        // The display name of an AppRole login has only the mount's name, so the role is appended.
        match self.metadata["role_name"].as_str() {
            Some(role) if !name.contains('-') => format!("{name}-{role}"),
            _ => name.to_owned(),
        }
    }

    /// Whether the token itself has this name.
    pub(super) fn is_named(&self, name: &str) -> bool {
        let metadata =
            self.metadata.as_object().into_iter().flatten().filter_map(|(_, value)| value.as_str());
        let mut names = [&*self.display_name].into_iter().chain(self.entity_id.as_deref()).chain(metadata);
        // A display name begins with the name of the mount.
        names.any(|known| known == name || known.split_once('-').is_some_and(|(_, own)| own == name))
            || self.display_name.strip_prefix(ACCESS_KEY_PREFIX) == Some(name)
            || self.accessor == name
            || self.client_token == name
    }
}

/// Whether a display name belongs to a token that was created by another token, and not by a login.
pub(super) fn is_created_token(display_name: &str) -> bool {
    display_name == "token" || display_name.starts_with("token-")
}
