//! Tokens, their roles and cubbyholes, and leases, as Vault and OpenBao store them.

use aws_lc_rs::{digest, hmac};
use conclave_schema::Response;
use conclave_vault_storage::Store;
use serde_json::Value;
use zeroize::Zeroizing;

use super::fields::{Field, converted, ignored, lists, renamed, same, seconds, to_seconds, translate};
use super::{Area, Class, Folder, nothing};
use crate::error::ImportError;
use crate::json::{Texts, lenient, unix_ms};
use crate::selection::NOT_SELECTED;

pub const TOKENS: &str = "sys/token/id/";
pub const LEASES: &str = "sys/expire/id/";
const INDEX: &str = "an index, which this cluster rebuilds";
const NS_PER_MS: u64 = 1_000_000;

pub const AREA: Area = Area { types: &["token"], is_auth: true, read, list, classify };
/// The area of cubbyholes. The cubbyhole of a stored token shares that token's fate, so only the others are
/// classified here.
pub const CUBBYHOLES: Area = Area {
    types: &["cubbyhole"],
    is_auth: false,
    read: nothing,
    list: nothing,
    classify: |_, _| Class::Needless("the cubbyhole of a token that has ended"),
};
pub const EXPIRY: Area =
    Area { types: &["expire"], is_auth: false, read: nothing, list: nothing, classify: classify_lease };

const ROLE: &[Field] = &[
    same("name orphan path_suffix renewable token_no_default_policy"),
    same("allowed_entity_aliases token_bound_cidrs token_num_uses"),
    lists("allowed_policies allowed_policies_glob disallowed_policies disallowed_policies_glob"),
    seconds("token_period token_explicit_max_ttl"),
    converted("period", "token_period", to_seconds),
    converted("explicit_max_ttl", "token_explicit_max_ttl", to_seconds),
    renamed("bound_cidrs", "token_bound_cidrs"),
    converted("token_type", "token_type", |stored| match stored.as_u64() {
        Some(0 | 3) => "default-service".into(),
        Some(1) => "service".into(),
        Some(2) => "batch".into(),
        Some(4) => "default-batch".into(),
        _ => stored.clone(),
    }),
    // All roles have these fields, but the token store does not use them.
    ignored("token_ttl token_max_ttl token_policies alias_metadata"),
];

fn read(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    let stored = if path.starts_with("roles/") { folder.json(path)? } else { None };
    stored.map(|role| translate(&role, &[ROLE]).strict()).transpose()
}

fn list(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    if path == "roles" { folder.listing("roles/") } else { Ok(None) }
}

fn classify(_: &Folder, key: &str) -> Class {
    match key.split('/').next() {
        Some("roles") => Class::Item(key.to_owned()),
        Some("id") => Class::Left(NOT_SELECTED),
        Some("accessor" | "parent" | "salt") => Class::Needless(INDEX),
        _ => Class::Unknown,
    }
}

fn classify_lease(_: &Folder, key: &str) -> Class {
    match key.split('/').nth(1) {
        Some("id") if is_lease_of_token(key) => Class::Needless("the lease of a token that has ended"),
        Some("id") => Class::Left(NOT_SELECTED),
        Some("token") => Class::Needless(INDEX),
        _ => Class::Unknown,
    }
}

/// Whether a lease belongs to a token. The ID of such a lease ends in a hash, which is longer than the random
/// name or UUID of a secret's lease.
pub fn is_lease_of_token(id: &str) -> bool {
    const SHA1_CHARACTERS: usize = 40;
    id.rsplit('/')
        .next()
        .and_then(|name| name.split('.').next())
        .is_some_and(|name| name.len() >= SHA1_CHARACTERS)
}

/// Parses a stored time into Unix milliseconds. Go's zero time becomes 0.
pub fn time_ms(stored: &str) -> u64 {
    unix_ms(stored).and_then(|ms| u64::try_from(ms).ok()).unwrap_or_default()
}

/// Converts a stored duration to milliseconds. A negative one becomes 0.
pub fn duration_ms(nanoseconds: i64) -> u64 {
    u64::try_from(nanoseconds).unwrap_or_default() / NS_PER_MS
}

/// A stored token. Durations are in nanoseconds. The fields that begin with `old_` are those of early releases.
#[derive(Response)]
pub struct TokenEntry {
    pub id: String,
    pub accessor: String,
    pub parent: String,
    /// The path of the request that has created the token.
    pub path: String,
    pub role: String,
    pub entity_id: String,
    pub policies: Texts,
    pub meta: LoginNames,
    pub display_name: String,
    /// Unix seconds.
    pub creation_time: i64,
    pub ttl: i64,
    pub explicit_max_ttl: i64,
    pub period: i64,
    num_uses: i64,
    cubbyhole_id: String,

    #[api(rename = "DisplayName")]
    pub old_display_name: String,
    #[api(rename = "CreationTime")]
    pub old_creation_time: i64,
    #[api(rename = "ExplicitMaxTTL")]
    pub old_explicit_max_ttl: i64,
    #[api(rename = "NumUses")]
    old_num_uses: i64,
}

/// The members in which login methods record the user or role, in a token's metadata or its internal data.
#[derive(Response)]
pub struct LoginNames {
    pub username: String,
    pub cert_name: String,
    pub role: String,
    pub role_name: String,
}

/// A stored lease. The lease of a secret has `secret`, and the lease of a token has `auth`.
#[derive(Response)]
pub struct Lease {
    pub client_token: String,
    pub issue_time: String,
    pub expire_time: String,
    pub last_renewal_time: String,
    pub secret: LeaseTerms,
    pub auth: LeaseTerms,
}

/// The `secret` or `auth` of a stored lease. Durations are in nanoseconds.
#[derive(Response)]
pub struct LeaseTerms {
    /// The TTL of the last renewal, or else the first TTL.
    pub lease: i64,
    pub max_ttl: i64,
    pub renewable: Value,
    pub internal_data: Value,

    // Only `auth` has these members.
    pub explicit_max_ttl: i64,
    pub period: i64,
    pub alias: LoginAlias,
}

#[derive(Response)]
pub struct LoginAlias {
    pub name: Option<String>,
}

/// A token together with its lease. Only the lease records renewals.
pub struct Token {
    /// The last segment of the token's storage key.
    pub name: String,
    /// The token's stored record, or null if it cannot be read.
    pub record: Value,
    /// The parsed members of `record`.
    pub entry: TokenEntry,
    pub lease_id: String,
    pub has_lease: bool,
    /// The token's lease. It is empty if the token has none.
    pub lease: Lease,
}

impl Token {
    pub fn is_root(&self) -> bool {
        self.entry.policies.has("root")
    }

    /// Returns the number of uses left. 0 means unlimited, and a negative number that the token is being
    /// revoked.
    pub fn uses(&self) -> i64 {
        [self.entry.num_uses, self.entry.old_num_uses]
            .into_iter()
            .filter(|uses| *uses != 0)
            .min()
            .unwrap_or_default()
    }

    /// Returns the expiry time in Unix milliseconds, or 0 if the token has ended.
    pub fn expires_ms(&self) -> u64 {
        match time_ms(&self.lease.expire_time) {
            _ if self.uses() < 0 => 0,
            0 if self.is_root() && duration_ms(self.entry.ttl) == 0 => u64::MAX,
            expires_ms => expires_ms,
        }
    }
}

/// Finds the records that belong to a token.
pub struct TokenStore {
    pub store: Store,
    salt: Zeroizing<Vec<u8>>,
    /// The suffix of lease IDs in this namespace. Empty in the root namespace.
    suffix: String,
}

impl TokenStore {
    pub fn new(store: Store) -> Result<Self, ImportError> {
        let namespace = store.namespace();
        let suffix = if namespace.path.is_empty() { String::new() } else { format!(".{}", namespace.id) };
        Ok(Self { salt: store.get("sys/token/salt")?.unwrap_or_default(), suffix, store })
    }

    /// Reads a record as JSON. Invalid JSON becomes null, because one damaged token must not stop all others.
    pub fn json(&self, key: &str) -> Result<Option<Value>, ImportError> {
        Ok(self.store.get(key)?.map(|text| serde_json::from_slice(&text).unwrap_or_default()))
    }

    /// Reads a token and its lease by the last segment of its storage key.
    pub fn by_name(&self, name: &str) -> Result<Option<Token>, ImportError> {
        let Some(record) = self.json(&format!("{TOKENS}{name}"))? else { return Ok(None) };
        let entry: TokenEntry = lenient(&record);

        let path: Vec<_> = entry.path.split('/').filter(|segment| !segment.is_empty()).collect();
        let lease_id = format!("{}/{name}{}", path.join("/"), self.suffix);
        let lease = self.json(&format!("{LEASES}{lease_id}"))?.unwrap_or_default();
        Ok(Some(Token {
            name: name.to_owned(),
            record,
            entry,
            lease_id,
            has_lease: !lease.is_null(),
            lease: lenient(&lease),
        }))
    }

    /// Reads a token and its lease by the token itself. Tokens with a prefix or a namespace are stored under an
    /// HMAC, and the others under a salted SHA-1.
    pub fn find(&self, token: &str) -> Result<Option<Token>, ImportError> {
        if self.suffix.is_empty() && !token.contains('.') {
            return self.by_name(&salted_hash(&self.salt, token));
        }
        let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.salt), token.as_bytes());
        self.by_name(&format!("h{}", hex::encode(mac)))
    }

    /// Returns the prefix of the keys in a token's cubbyhole.
    pub fn cubbyhole(&self, token: &Token) -> Option<String> {
        let mount = self.store.mounts().iter().find(|mount| mount.kind == "cubbyhole")?;
        let folder = match token.entry.cubbyhole_id.as_str() {
            // Tokens with custom IDs, and tokens from before Vault 1.0, have no cubbyhole ID.
            "" => salted_hash(mount.uuid.as_bytes(), &salted_hash(&self.salt, &token.entry.id)),
            id => id.to_owned(),
        };
        Some(format!("{}{folder}/", mount.prefix))
    }
}

fn salted_hash(salt: &[u8], id: &str) -> String {
    hex::encode(digest::digest(
        &digest::SHA1_FOR_LEGACY_USE_ONLY,
        &Zeroizing::new([salt, id.as_bytes()].concat()),
    ))
}
