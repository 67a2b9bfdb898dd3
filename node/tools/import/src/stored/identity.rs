//! The stored keys of `identity/`: entities and groups, which are packed into buckets as protobuf, and the OIDC provider.

use std::collections::BTreeMap;

use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_vault_storage::{Entry, Timestamp};
use prost::Message;
use serde_json::{Value, json};

use super::fields::{Field, converted, ignored, lists, renamed, same, seconds, to_seconds, translate};
use super::login_fields::time;
use super::logins::rebase;
use super::mfa::{Enrolment, decode};
use super::{Area, Class, Folder};
use crate::error::ImportError;
use crate::json::lenient;

pub const AREA: Area = Area { types: &["identity"], is_auth: false, read, list, classify };

const ENTITIES: &str = "packer/buckets/";
const GROUPS: &str = "packer/group/buckets/";
const LOCAL_ALIASES: &str = "packer/local-aliases/buckets/";
const CONFIG: &str = "oidc_tokens/config/";
const KEYS: &str = "oidc_tokens/named_keys/";
const PUBLIC_KEYS: &str = "oidc_tokens/public_keys/";

/// For each kind of OIDC item: its folder in the API, its folder in storage, and its fields.
const OIDC: &[(&str, &str, &[Field])] = &[
    (
        "oidc/key/",
        KEYS,
        &[
            renamed("signing_algorithm", "algorithm"),
            seconds("verification_ttl rotation_period"),
            lists("allowed_client_ids"),
            same("signing_key next_signing_key"),
            converted("next_rotation", "", time),
            ignored("key_ring"),
        ],
    ),
    (
        "oidc/role/",
        "oidc_tokens/roles/",
        &[same("key template client_id"), converted("token_ttl", "ttl", to_seconds)],
    ),
    ("oidc/scope/", "oidc_provider/scope/", &[same("template description")]),
    ("oidc/assignment/", "oidc_provider/assignment/", &[lists("entity_ids group_ids")]),
    (
        "oidc/provider/",
        "oidc_provider/provider/",
        &[same("issuer"), lists("allowed_client_ids scopes_supported")],
    ),
    (
        "oidc/client/",
        "oidc_provider/client/",
        &[
            same("key client_id client_secret authorization_code client_credentials"),
            lists("redirect_uris assignments"),
            seconds("id_token_ttl access_token_ttl"),
            converted("type", "client_type", |kind| json!(if kind == 1 { "public" } else { "confidential" })),
            ignored("name namespace_id"),
        ],
    ),
];

/// A stored OIDC key.
#[derive(Response)]
struct NamedKey {
    signing_key: KeyPair,
    next_signing_key: KeyPair,
    /// The public keys that are published, including those of the two pairs.
    key_ring: Vec<PublishedKey>,
}

#[derive(Response)]
struct KeyPair {
    kid: Option<String>,
}

#[derive(Response)]
struct PublishedKey {
    key_id: Option<String>,
    expire_at: Value,
}

#[derive(Message)]
struct Bucket {
    #[prost(message, repeated, tag = "2")]
    items: Vec<Packed>,
}

#[derive(Message)]
struct Packed {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(message, required, tag = "2")]
    message: Any,
}

#[derive(Message)]
struct Any {
    #[prost(bytes = "vec", tag = "2")]
    value: Vec<u8>,
}

/// A stored entity. An entity's local aliases are stored separately, as an entity that has nothing but
/// aliases.
#[derive(Message)]
pub struct Entity {
    #[prost(message, repeated, tag = "1")]
    pub aliases: Vec<Alias>,
    #[prost(string, tag = "2")]
    pub id: String,
    #[prost(string, tag = "3")]
    pub name: String,
    #[prost(btree_map = "string, string", tag = "4")]
    pub metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "5")]
    pub created: Option<Timestamp>,
    #[prost(string, repeated, tag = "7")]
    pub merged_ids: Vec<String>,
    #[prost(string, repeated, tag = "8")]
    pub policies: Vec<String>,
    /// The entity's MFA enrolments, by the ID of the MFA method.
    #[prost(btree_map = "string, message", tag = "10")]
    pub enrolments: BTreeMap<String, Enrolment>,
    #[prost(bool, tag = "11")]
    pub disabled: bool,
}

#[derive(Message)]
pub struct Alias {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub canonical_id: String,
    #[prost(string, tag = "4")]
    pub accessor: String,
    #[prost(btree_map = "string, string", tag = "6")]
    pub metadata: BTreeMap<String, String>,
    #[prost(string, tag = "7")]
    pub name: String,
    #[prost(message, optional, tag = "8")]
    pub created: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "12")]
    pub custom_metadata: BTreeMap<String, String>,
}

#[derive(Message)]
pub struct Group {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(string, tag = "2")]
    pub name: String,
    #[prost(string, repeated, tag = "3")]
    pub policies: Vec<String>,
    #[prost(string, repeated, tag = "4")]
    pub parent_ids: Vec<String>,
    #[prost(string, repeated, tag = "5")]
    pub entity_ids: Vec<String>,
    #[prost(btree_map = "string, string", tag = "6")]
    pub metadata: BTreeMap<String, String>,
    #[prost(message, optional, tag = "7")]
    pub created: Option<Timestamp>,
    #[prost(message, optional, tag = "11")]
    pub alias: Option<Alias>,
    #[prost(string, tag = "12")]
    pub kind: String,
}

/// Decodes the entities or groups in a bucket.
fn unpack<T: Message + Default>(bucket: &Entry) -> Result<Vec<T>, Failure> {
    let items = decode::<Bucket>(&bucket.key, &bucket.decompressed()?)?.items;
    // Items with `.tmp` in their ID are copies that a secondary cluster keeps.
    let own = items.iter().filter(|item| !item.id.contains(".tmp"));
    own.map(|item| decode(&bucket.key, &item.message.value)).collect()
}

/// Returns the entities one bucket at a time, with the storage keys that each bucket was read from. An
/// entity's local aliases are merged in from a separate bucket of the same number.
pub fn entities(folder: &Folder) -> impl Iterator<Item = Result<(Vec<String>, Vec<Entity>), Failure>> {
    folder.scan(ENTITIES).map(move |bucket| {
        let bucket = bucket?;
        let key =
            folder.key(&format!("{LOCAL_ALIASES}{}", bucket.key.rsplit('/').next().unwrap_or_default()));
        let mut entities = unpack::<Entity>(&bucket)?;
        let mut keys = vec![bucket.key];

        if let Some(value) = folder.store.get(&key)? {
            keys.push(key.clone());
            for alias in unpack::<Entity>(&Entry { key, value })?.into_iter().flat_map(|local| local.aliases)
            {
                if let Some(owner) = entities.iter_mut().find(|entity| entity.id == alias.canonical_id) {
                    owner.aliases.retain(|other| other.id != alias.id);
                    owner.aliases.push(alias);
                }
            }
        }
        Ok((keys, entities))
    })
}

/// Returns the groups one bucket at a time, like [`entities`].
pub fn groups(folder: &Folder) -> impl Iterator<Item = Result<(Vec<String>, Vec<Group>), Failure>> {
    folder.scan(GROUPS).map(|bucket| {
        let bucket = bucket?;
        Ok((vec![bucket.key.clone()], unpack(&bucket)?))
    })
}

fn read(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    if path == "oidc/config" {
        return folder.json(CONFIG);
    }

    let found = OIDC.iter().find_map(|(api, stored, fields)| Some((rebase(path, api, stored)?, *fields)));
    let Some((key, fields)) = found else { return Ok(None) };
    let Some(stored) = folder.json(&key)? else { return Ok(None) };
    let mut data = translate(&stored, &[fields]).strict()?;

    // A key also gets the retired public keys of its ring, which may still verify tokens.
    if key.starts_with(KEYS) {
        let named: NamedKey = lenient(&stored);
        let mut retired = Vec::new();
        for published in &named.key_ring {
            if published.key_id == named.signing_key.kid || published.key_id == named.next_signing_key.kid {
                continue;
            }
            let id = published.key_id.as_deref().unwrap_or_default();
            if let Some(public) = folder.json(&format!("{PUBLIC_KEYS}{id}"))? {
                retired.push(json!({ "key": public, "expire_at": time(&published.expire_at) }));
            }
        }
        data["retired_keys"] = retired.into();
    }
    Ok(Some(data))
}

/// Whether the ring of the stored OIDC key in `entry` has the public key `id`.
fn publishes(entry: &Entry, id: &str) -> bool {
    let Ok(stored) = entry.json() else { return false };
    lenient::<NamedKey>(&stored).key_ring.iter().any(|published| published.key_id.as_deref() == Some(id))
}

fn list(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    let row = OIDC.iter().find(|(api, ..)| api.strip_suffix('/') == Some(path));
    row.map_or(Ok(None), |(_, stored, _)| folder.listing(stored))
}

fn classify(folder: &Folder, key: &str) -> Class {
    if let Some(path) = OIDC.iter().find_map(|(api, stored, _)| rebase(key, stored, api)) {
        Class::Item(path)
    } else if let Some(id) = key.strip_prefix(PUBLIC_KEYS) {
        match folder.scan(KEYS).flatten().find(|named| publishes(named, id)) {
            Some(named) => classify(folder, &named.key[folder.prefix.len()..]),
            None => Class::Needless("public keys that are no longer published"),
        }
    } else if key.trim_end_matches('/') == CONFIG.trim_end_matches('/') {
        Class::Item("oidc/config".to_owned())
    } else if [ENTITIES, GROUPS, LOCAL_ALIASES].iter().any(|buckets| key.starts_with(buckets)) {
        Class::Needless("buckets whose entities or groups were deleted")
    } else if key == "casesensitivity" {
        Class::Needless("the mark of names that differ only in case: such entities are listed")
    } else {
        Class::Unknown
    }
}
