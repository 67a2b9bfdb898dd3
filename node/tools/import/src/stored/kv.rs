//! Reads the secrets of KV v1, and those of KV v2 with all versions that are not destroyed.
//!
//! ```text
//! v1  PATH                                              JSON
//! v2  UUID/metadata/ENCRYPTED-PATH                      protobuf, with the path in clear
//!     UUID/versions/SHA-256(salt, path, "|", version)   protobuf, with the JSON
//! ```

use std::collections::BTreeMap;

use conclave_proto::duration;
use conclave_vault_storage::Timestamp;
use prost::Message;
use serde_json::{Value, json};

use super::{Area, Class, Folder, nothing};
use crate::error::ImportError;
use crate::responses::has_versions;

pub const AREA: Area = Area { types: &["kv", "generic"], is_auth: false, read, list: nothing, classify };
pub const ROUTE: &str = "sys/import/secrets";

const MALFORMED: &str = "it is not a secret that can be decoded: read it there, and write it here by hand";

/// The settings of a KV v2 mount. A duration has the same fields as a timestamp. The tags from 400 on are
/// OpenBao's.
#[derive(Message)]
struct Config {
    #[prost(uint32, tag = "1")]
    max_versions: u32,
    #[prost(bool, tag = "2")]
    cas_required: bool,
    #[prost(message, optional, tag = "3")]
    delete_version_after: Option<Timestamp>,
    #[prost(bool, tag = "400")]
    metadata_cas_required: bool,
}

#[derive(Message)]
pub struct Metadata {
    #[prost(string, tag = "1")]
    pub path: String,
    #[prost(btree_map = "uint64, message", tag = "2")]
    pub versions: BTreeMap<u64, Version>,
    #[prost(message, optional, tag = "5")]
    pub created: Option<Timestamp>,
    #[prost(message, optional, tag = "6")]
    pub updated: Option<Timestamp>,
    #[prost(uint32, tag = "7")]
    pub max_versions: u32,
    #[prost(bool, tag = "8")]
    pub cas_required: bool,
    #[prost(message, optional, tag = "9")]
    pub delete_version_after: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "10")]
    pub custom: BTreeMap<String, String>,
    #[prost(bool, tag = "400")]
    pub metadata_cas_required: bool,
    #[prost(uint64, tag = "401")]
    pub metadata_version: u64,
}

#[derive(Message, PartialEq)]
pub struct Version {
    #[prost(message, optional, tag = "1")]
    pub created: Option<Timestamp>,
    #[prost(message, optional, tag = "2")]
    pub deletion: Option<Timestamp>,
    #[prost(bool, tag = "3")]
    pub destroyed: bool,
    #[prost(message, optional, tag = "4")]
    pub author: Option<Author>,
}

#[derive(Message, PartialEq)]
pub struct Author {
    #[prost(string, tag = "1")]
    pub actor: String,
    #[prost(string, tag = "3")]
    pub entity_id: String,
}

#[derive(Message)]
#[prost(skip_debug)]
pub struct Data {
    #[prost(bytes = "vec", tag = "1")]
    pub json: Vec<u8>,
}

/// Returns the folder below which a KV v2 mount stores its data, or `None` for KV v1.
pub fn base(folder: &Folder) -> Option<String> {
    has_versions(&folder.entry.options).then(|| format!("{}/", folder.entry.backend_aware_uuid))
}

/// Reads the configuration of a KV v2 mount. Secrets are not read by path, but scanned.
pub fn read(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    if path != "config" {
        return Ok(None);
    }
    let Some(base) = base(folder) else { return Ok(None) };

    let stored = folder.get(&format!("{base}config"))?.unwrap_or_default();
    let config =
        Config::decode(&stored[..]).map_err(|_| ImportError::item("it cannot be decoded: write it here"))?;
    Ok(Some(json!({
        "max_versions": config.max_versions, "cas_required": config.cas_required,
        "metadata_cas_required": config.metadata_cas_required,
        "delete_version_after": format_duration(config.delete_version_after.as_ref()),
    })))
}

fn classify(folder: &Folder, key: &str) -> Class {
    let Some(base) = base(folder) else { return Class::Left(MALFORMED) };
    match key.strip_prefix(&base).and_then(|key| key.split('/').next()) {
        Some("config") => Class::Item("config".to_owned()),
        Some("archive" | "policy" | "salt" | "upgrading") => {
            Class::Needless("keys and salts that hide the names of secrets")
        }
        Some("metadata") => Class::Left(MALFORMED),
        Some("versions") => Class::Needless("versions that no secret lists any more"),
        Some(_) => Class::Unknown,
        None => {
            Class::Left("its mount was being upgraded to KV v2: import a snapshot from after the upgrade")
        }
    }
}

/// Formats a stored duration as a text such as `1h0m0s`.
pub fn format_duration(stored: Option<&Timestamp>) -> String {
    duration::format_s(stored.map_or(0, |span| span.seconds.max(-1)))
}
