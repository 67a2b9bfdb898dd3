//! The record of a token.

use std::collections::BTreeMap;
use std::fmt;

pub use conclave_api::token::TokenKind;
use conclave_kernel::credential::Maker;
use conclave_kernel::plan::Requester;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Method;
use super::limits::Limits;
use super::root::ROOT_PATH;
use crate::policy::name;

/// Version of the record's form: every field that came later has a default.
const VERSION: u32 = 1;

/// The record of a token. It does not contain the token itself.
///
/// Each login writes such a record, so field names are short, and fields with default values are
/// left out.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenEntry {
    #[serde(rename = "v")]
    pub version: u32,
    #[serde(rename = "k", default, skip_serializing_if = "is_default")]
    pub kind: TokenKind,
    /// The accessor, by which the token can be looked up, renewed and revoked, but not used. Like the token, it
    /// must not be logged. It is derived from the token's hash, unless the token was imported.
    #[serde(skip)]
    pub accessor: String,
    /// Sorted, without duplicates.
    #[serde(rename = "p", default, skip_serializing_if = "is_default")]
    pub policies: Vec<String>,
    /// Unix milliseconds of the cluster's time.
    #[serde(rename = "c")]
    pub created_ms: u64,
    /// The lifetime that was granted at creation, in milliseconds; 0: it never expires. The current
    /// expiry time is that of the record.
    #[serde(rename = "t", default, skip_serializing_if = "is_default")]
    pub ttl_ms: u64,
    /// Time of the last renewal, in Unix milliseconds; 0: never.
    #[serde(rename = "rt", default, skip_serializing_if = "is_default")]
    pub renewed_ms: u64,
    /// The increment of the last renewal, in milliseconds, and the default for the next one; 0: it
    /// was never renewed.
    #[serde(rename = "rf", default, skip_serializing_if = "is_default")]
    pub renewed_for_ms: u64,
    /// Maximum lifetime since creation, whatever renewals it gets, in milliseconds; 0: no such
    /// limit.
    #[serde(rename = "xt", default, skip_serializing_if = "is_default")]
    pub explicit_max_ttl_ms: u64,
    /// The renewal period in milliseconds; the token lasts while it is renewed within the period, up to
    /// `explicit_max_ttl_ms`. 0: it is not periodic.
    #[serde(rename = "pt", default, skip_serializing_if = "is_default")]
    pub period_ms: u64,
    /// The number of remaining uses; 0: unlimited.
    #[serde(rename = "n", default, skip_serializing_if = "is_default")]
    pub uses_left: u64,
    #[serde(rename = "w", default, skip_serializing_if = "is_default")]
    pub renewable: bool,
    #[serde(rename = "d", default, skip_serializing_if = "is_default")]
    pub display_name: String,
    /// The API path that created the token, as Vault spells it.
    #[serde(rename = "u", default, skip_serializing_if = "is_default")]
    pub path: String,
    /// The hash of the parent token, in hex; `None`: it is an orphan.
    #[serde(rename = "f", default, skip_serializing_if = "is_default")]
    pub parent: Option<String>,
    #[serde(rename = "m", default, skip_serializing_if = "is_default")]
    pub meta: BTreeMap<String, String>,
    /// The token role that the token was created with; empty: none.
    #[serde(rename = "r", default, skip_serializing_if = "is_default")]
    pub role: String,
    /// The holder's entity; empty: none.
    #[serde(rename = "e", default, skip_serializing_if = "is_default")]
    pub entity_id: String,
    /// Networks that the token can be used from; empty: any.
    #[serde(rename = "b", default, skip_serializing_if = "is_default")]
    pub bound_cidrs: Vec<IpNet>,
    /// As `explicit_max_ttl_ms`, but without effect on periodic tokens; 0: the mount's limit
    /// applies.
    #[serde(rename = "mt", default, skip_serializing_if = "is_default")]
    pub max_ttl_ms: u64,
    /// The login that the token comes from, if any.
    #[serde(rename = "l", default, skip_serializing_if = "is_default")]
    pub login: Option<LoginOrigin>,
    /// For a login: the [`generation`](super::account::generation) of its user or role.
    #[serde(rename = "g", default, skip_serializing_if = "is_default")]
    pub generation: u64,
    #[serde(rename = "x", default, skip_serializing_if = "is_default")]
    pub limits: Limits,
    /// For certificate logins: the fingerprint of the client's key, in hex.
    #[serde(rename = "ck", default, skip_serializing_if = "is_default")]
    pub certificate_key: String,
    /// For certificate logins: the names under which a revocation of the certificate or its issuer would be recorded.
    #[serde(rename = "cs", default, skip_serializing_if = "is_default")]
    pub certificate_status: Vec<String>,
    /// Who created the token. For a login, this is the maker of the credential that the login presented.
    #[serde(rename = "y", default, skip_serializing_if = "Maker::is_unknown")]
    pub maker: Maker,
    /// For a wrapping token: the entity that asked for the wrapped response. Unlike `entity_id`, it gives no
    /// rights.
    #[serde(rename = "h", default, skip_serializing_if = "is_default")]
    pub wrapped_for: String,
    /// For a login: the GitHub token or LDAP password with which a renewal authenticates again. No response
    /// shows it.
    #[serde(rename = "ls", default, skip_serializing_if = "is_default")]
    pub login_secret: String,
    #[serde(rename = "i", default, skip_serializing_if = "is_default")]
    pub imported: Option<Box<Imported>>,
    /// In stored records: the name of the shared record with the remaining fields; empty: there is
    /// none.
    #[serde(rename = "s", default, skip_serializing_if = "is_default")]
    pub shared: String,
    /// Whether the record is no valid token, and only keeps its children valid. Set for a token that was
    /// revoked without its children, and for a mount root.
    #[serde(rename = "o", default, skip_serializing_if = "is_default")]
    pub released: bool,
    /// Whether the record is not a token, but a mount root: the parent of all tokens of a login mount, as long
    /// as the mount exists.
    #[serde(rename = "a", default, skip_serializing_if = "is_default")]
    pub is_mount_root: bool,
}

/// What a token keeps from the Vault or OpenBao that has issued it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Imported {
    #[serde(rename = "a")]
    pub accessor: String,
    /// The last segment of the token's lease ID.
    #[serde(rename = "l")]
    pub lease_name: String,
    /// The key with which that server has signed the token's long form; empty: there is no such form.
    #[serde(rename = "k", default, skip_serializing_if = "is_default")]
    pub envelope_key: String,
}

/// The login that a token comes from: its mount, its alias, and its user or role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoginOrigin {
    #[serde(rename = "t")]
    pub method: Method,
    #[serde(rename = "u")]
    pub mount_uuid: String,
    #[serde(rename = "m")]
    pub mount_accessor: String,
    /// The name of the caller's alias at the mount.
    #[serde(rename = "a")]
    pub alias: String,
    /// The user or role whose settings apply to the token.
    #[serde(rename = "s")]
    pub subject: String,
    /// The caller's identity at another service, which renewals check against the role again. Empty if renewals
    /// need no such check.
    #[serde(rename = "p", default, skip_serializing_if = "is_default")]
    pub principal: String,
}

/// Returns the public ID of a batch token: the beginning of its hash.
pub(super) fn batch_id(hash: &str) -> &str {
    /// The length of an accessor.
    const CHARACTERS: usize = 24;
    hash.get(..CHARACTERS).unwrap_or(hash)
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Keeps accessors out of logs.
impl fmt::Debug for TokenEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenEntry")
    }
}

impl TokenEntry {
    pub fn new(accessor: String, policies: Vec<String>, path: &str, created_ms: u64) -> Self {
        Self {
            version: VERSION,
            kind: TokenKind::Service,
            accessor,
            policies,
            created_ms,
            ttl_ms: 0,
            renewed_ms: 0,
            renewed_for_ms: 0,
            explicit_max_ttl_ms: 0,
            period_ms: 0,
            uses_left: 0,
            renewable: false,
            display_name: String::new(),
            path: path.to_owned(),
            parent: None,
            meta: BTreeMap::new(),
            role: String::new(),
            entity_id: String::new(),
            bound_cidrs: Vec::new(),
            max_ttl_ms: 0,
            login: None,
            generation: 0,
            limits: Limits::default(),
            certificate_key: String::new(),
            certificate_status: Vec::new(),
            maker: Maker::default(),
            wrapped_for: String::new(),
            login_secret: String::new(),
            imported: None,
            shared: String::new(),
            released: false,
            is_mount_root: false,
        }
    }

    /// The record that replaces a revoked token whose children live on as orphans: it is not a
    /// valid token and has no ancestors.
    pub fn released(now_ms: u64) -> Self {
        Self { released: true, ..Self::new(String::new(), Vec::new(), "", now_ms) }
    }

    /// The record that is the parent of all tokens of a login mount.
    pub fn mount_root(now_ms: u64) -> Self {
        Self { is_mount_root: true, ..Self::released(now_ms) }
    }

    pub fn is_known_version(&self) -> bool {
        self.version == VERSION
    }

    /// The hash of the parent that lists this token as a child. Tokens of logins are found by their
    /// leases instead, below the mount's path.
    pub fn listed_below(&self) -> Option<&str> {
        if self.login.is_some() { None } else { self.parent.as_deref() }
    }

    /// Whether the token has a lease: all service tokens have one, except root tokens of `init` and
    /// of key shares.
    pub fn has_lease(&self) -> bool {
        self.kind == TokenKind::Service && !self.released && self.path != ROOT_PATH
    }

    /// Returns the token's accessor. A batch token has none, and is known by the beginning of its hash
    /// instead.
    pub fn public_id<'a>(&'a self, hash: &'a str) -> &'a str {
        if self.kind == TokenKind::Batch { batch_id(hash) } else { &self.accessor }
    }

    /// Describes the token's holder for secrets engines. A batch token has no record, so the leases that it
    /// requests belong to its parent token and end with the parent.
    pub fn requester<'a>(&'a self, hash: &'a str, expires_at_ms: u64) -> Requester<'a> {
        let is_batch = self.kind == TokenKind::Batch;
        Requester {
            owner: if is_batch { self.parent.as_deref().unwrap_or_default() } else { hash },
            display_name: &self.display_name,
            expires_at_ms,
            is_batch,
            entity_id: &self.entity_id,
            login: self.login.as_ref().map(|login| (login.mount_uuid.as_str(), login.subject.as_str())),
            accessor: self.public_id(hash),
            made_by: Some(&self.maker),
            is_user: self.login.as_ref().is_some_and(|login| !login.method.has_roles()),
        }
    }

    /// Whether a person has logged in for this token.
    pub fn is_persons_login(&self) -> bool {
        // A narrow token has its maker's login, but a program holds it.
        if self.limits.narrow.is_some() {
            return false;
        }
        self.login.as_ref().is_some_and(|login| match login.method {
            Method::Userpass | Method::Ldap | Method::Github => true,
            // Programs present a JWT at `login`, whereas people come back from their identity provider.
            Method::Jwt | Method::Oidc => {
                ["/oidc/callback", "/oidc/poll"].iter().any(|end| self.path.ends_with(end))
            }
            Method::AppRole
            | Method::Cert
            | Method::Aws
            | Method::Kubernetes
            | Method::Gcp
            | Method::Azure => false,
        })
    }

    pub fn is_wrapping(&self) -> bool {
        self.policies == [name::RESPONSE_WRAPPING]
    }

    pub fn is_root(&self) -> bool {
        self.policies.iter().any(|policy| policy == name::ROOT)
    }

    /// The latest time at which the token expires, whatever renewals it gets; `None`: it has no
    /// such limit.
    pub fn ends_at_latest_ms(&self) -> Option<u64> {
        (self.explicit_max_ttl_ms > 0).then(|| self.created_ms.saturating_add(self.explicit_max_ttl_ms))
    }
}
