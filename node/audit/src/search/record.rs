//! The parts of an audit record that a search looks at, and what they mean.

use std::borrow::Cow;
use std::sync::LazyLock;

use conclave_access::token::live::ACCESS_KEY_PREFIX;
use conclave_core::audit::{RETENTION, Salt, members};
use conclave_kernel::backend::endpoint;
use conclave_kernel::backend::read_rights::TargetRead;
use memchr::memmem::Finder;
use serde::Deserialize;
use serde_json::Value;

use super::hashes::hashed;
use super::paths::FOLDERS;
use super::query::{Issuing, nanoseconds};

/// Routes that have the path of a secret behind them: those that copy its values, and others.
const COPYING_ROUTES: [&str; 3] = ["sys/secrets/copy/", "sys/secrets/move/", RESTORING_ROUTE];
const RESTORING_ROUTE: &str = "sys/storage/raft/snapshot-part/";
const OTHER_ROUTES: [&str; 7] = [
    "sys/secrets/diff/",
    "sys/trash/restore/",
    "sys/trash/purge/",
    "sys/protected/",
    "sys/history/versions/",
    "sys/history/diff/",
    "sys/history/rollback/",
];
/// It copies a secret's values, though it writes to its metadata.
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
    /// Of a request to a cloud's API.
    secret_version: Option<u64>,
    pub references: Vec<TargetRead>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Auth<'l> {
    /// A keyed hash.
    #[serde(borrow)]
    pub client_token: Cow<'l, str>,
    /// A keyed hash. Batch tokens have none.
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
    /// A keyed hash, also of a token that is not valid.
    #[serde(borrow)]
    pub client_token: Cow<'l, str>,
    #[serde(borrow)]
    action: Cow<'l, str>,
}

/// What a request is about.
pub(super) struct Subject<'r> {
    /// As `kv get` takes it.
    pub path: Cow<'r, str>,
    /// It is about all below the path as well.
    pub is_recursive: bool,
    /// It asks for the values of a key/value secret.
    pub reads: bool,
    pub has_versions: bool,
}

/// The path of the request in a line, if that is found without parsing. No caller can put these bytes earlier into a line: all
/// that they choose there is text, in which quotes are escaped.
pub(super) fn quick_path(line: &[u8]) -> Option<&str> {
    const BEFORE: &[u8] = br#","namespace":{"id":"root"},"path":""#;
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(BEFORE));
    let rest = &line[FINDER.find(line)? + BEFORE.len()..];
    let end =
        memchr::memchr2(b'"', b'\\', rest).filter(|end| rest[*end] == b'"' && line.ends_with(b"}\n"))?;
    str::from_utf8(&rest[..end]).ok()
}

/// Whether a line may be about further paths than that of its request.
pub(super) fn may_have_references(line: &[u8]) -> bool {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(br#","references":[{"#));
    FINDER.find(line).is_some()
}

impl<'l> Record<'l> {
    /// `None`: the line is no audit record.
    pub(super) fn parse(line: &'l [u8]) -> Option<Self> {
        // Checked at once, the text is parsed faster than string by string.
        let record: Self = serde_json::from_str(str::from_utf8(line).ok()?).ok()?;
        Some(Self { line, time_ns: nanoseconds(record.time.parse().ok()?), ..record })
    }

    pub(super) fn is_about_a_request(&self) -> bool {
        !["alert", RETENTION].contains(&&*self.r#type)
    }

    /// Else it was written before the request was answered.
    pub(super) fn is_response(&self) -> bool {
        self.r#type != "request"
    }

    /// A path with nothing there has no error, but a status.
    pub(super) fn has_succeeded(&self) -> bool {
        self.is_response() && self.error.is_none() && self.status.is_none_or(|status| status < 300)
    }

    pub(super) fn is_of_kv(&self) -> bool {
        matches!(&*self.request.mount_type, "kv" | "generic")
    }

    /// Whether it is the response to a login. That names the new token as its caller, which the request did not have.
    pub(super) fn is_login(&self) -> bool {
        self.request.path.starts_with("auth/")
            && !self.auth.client_token.is_empty()
            && self.auth.client_token != self.request.client_token
    }

    pub(super) fn issues(&self, issuing: &Issuing) -> bool {
        let Request { path, operation, mount_point, mount_type, .. } = &self.request;
        let operations: &[&str] = if issuing.is_read { &["read"] } else { &["create", "update"] };
        let below = match issuing.mount_type.as_str() {
            "" => Some(&**path),
            wanted => path.strip_prefix(&**mount_point).filter(|_| mount_type == wanted),
        };
        operations.contains(&&**operation)
            && below.is_some_and(|below| endpoint::capture(&issuing.pattern, below).is_some())
    }

    /// What to do about the credential that it has handed out, if the cluster cannot end that.
    pub(super) fn advice<'i>(&self, issuing: &'i [Issuing]) -> Option<&'i str> {
        issuing.iter().find_map(|issuing| issuing.advice.as_deref().filter(|_| self.issues(issuing)))
    }

    /// `is_unversioned`: the mount is known to keep no versions.
    pub(super) fn subject(&self, is_unversioned: bool) -> Subject<'_> {
        let Request { path, operation, mount_point, action, .. } = &self.request;
        let plain = |path, reads| Subject {
            path: Cow::Borrowed(path),
            is_recursive: false,
            reads,
            has_versions: false,
        };
        if let Some(source) = COPYING_ROUTES.iter().find_map(|route| path.strip_prefix(route)) {
            // A flag that was sent as text is hashed, and a long body is omitted.
            let is_recursive = path.starts_with(RESTORING_ROUTE)
                || self.member(&["request", "data", "omitted"]).is_some()
                || self.member(&["request", "data", "recursive"]).is_some_and(|flag| flag != b"false");
            let is_dry_run =
                |part| self.member(&[part, "data", "dry_run"]).is_some_and(|flag| flag == b"true");
            return Subject {
                is_recursive,
                ..plain(source, !is_dry_run("request") && !is_dry_run("response"))
            };
        }
        if let Some(secret) = OTHER_ROUTES.iter().find_map(|route| path.strip_prefix(route)) {
            return plain(secret, false);
        }
        let is_kv = self.is_of_kv();
        let reads = is_kv && operation == "read";
        let below = path.strip_prefix(&**mount_point).filter(|_| !is_unversioned).unwrap_or_default();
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
    pub(super) fn granted(&self) -> Option<Auth<'l>> {
        serde_json::from_slice(self.member(&["response", "auth"])?).ok()
    }

    /// The hashes of those members of an object that are texts, and not empty.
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
        let of_nothing = salt.hash("");
        texts.map(|text| hashed(salt, &text)).filter(|hash| *hash != of_nothing).collect()
    }

    pub(super) fn member(&self, names: &[&str]) -> Option<&'l [u8]> {
        names.iter().try_fold(self.line, |object, name| members(object, [name])[0])
    }
}

impl Auth<'_> {
    pub(super) fn who(&self) -> String {
        let name = if self.display_name.is_empty() { "-" } else { &self.display_name };
        // The display name of an AppRole login is that of the mount alone.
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

/// Whether a display name is that of a token that another token made, and not a login.
pub(super) fn is_created(display_name: &str) -> bool {
    display_name == "token" || display_name.starts_with("token-")
}
