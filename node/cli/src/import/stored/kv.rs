//! Secrets of KV v1, and of KV v2 with all versions that are not destroyed.
//!
//! ```text
//! v1  PATH                                              JSON
//! v2  UUID/metadata/ENCRYPTED-PATH                      protobuf, with the path in clear
//!     UUID/versions/SHA-256(salt, path, "|", version)   protobuf, with the JSON
//! ```

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_proto::duration;
use conclave_proto::path::SecretPath;
use conclave_toolkit::failure::Failure;
use conclave_vault_storage::{Entry, Timestamp};
use prost::Message;
use serde_json::{Map, Value, json};

use super::{Area, Class, Fate, Folder, nothing};
use crate::import::batches::{Batches, Item};
use crate::import::importer::{ImportError, Importer, text};
use crate::import::journal::Removal;
use crate::import::ledger::NAMED;
use crate::import::secrets::LowerLimits;

pub const AREA: Area = Area { types: &["kv", "generic"], is_auth: false, read, list: nothing, classify };
pub const ROUTE: &str = "sys/import/secrets";

/// Of all versions of a secret together: they are in one transaction.
const VERSIONS_BYTES_MAX: usize = 15 * 1024 * 1024;
const MALFORMED: &str = "it is not a secret that can be decoded: read it there, and write it here by hand";

/// Durations have the fields of a timestamp. The tags from 400 on are OpenBao's.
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
struct Metadata {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(btree_map = "uint64, message", tag = "2")]
    versions: BTreeMap<u64, Version>,
    #[prost(message, optional, tag = "5")]
    created: Option<Timestamp>,
    #[prost(message, optional, tag = "6")]
    updated: Option<Timestamp>,
    #[prost(uint32, tag = "7")]
    max_versions: u32,
    #[prost(bool, tag = "8")]
    cas_required: bool,
    #[prost(message, optional, tag = "9")]
    delete_version_after: Option<Timestamp>,
    #[prost(btree_map = "string, string", tag = "10")]
    custom: BTreeMap<String, String>,
    #[prost(bool, tag = "400")]
    metadata_cas_required: bool,
    #[prost(uint64, tag = "401")]
    metadata_version: u64,
}

#[derive(Message, PartialEq)]
struct Version {
    #[prost(message, optional, tag = "1")]
    created: Option<Timestamp>,
    #[prost(message, optional, tag = "2")]
    deletion: Option<Timestamp>,
    #[prost(bool, tag = "3")]
    destroyed: bool,
    #[prost(message, optional, tag = "4")]
    author: Option<Author>,
}

#[derive(Message, PartialEq)]
struct Author {
    #[prost(string, tag = "1")]
    actor: String,
    #[prost(string, tag = "3")]
    entity_id: String,
}

#[derive(Message)]
#[prost(skip_debug)]
struct Data {
    #[prost(bytes = "vec", tag = "1")]
    json: Vec<u8>,
}

/// The folder of a mount with versions; `None`: it has none.
fn base(folder: &Folder) -> Option<String> {
    (folder.entry["options"]["version"] == "2")
        .then(|| format!("{}/", text(&folder.entry["backend_aware_uuid"])))
}

fn read(folder: &Folder, path: &str) -> Result<Option<Value>, ImportError> {
    let Some(base) = base(folder).filter(|_| path == "config") else { return Ok(None) };
    let stored = folder.get(&format!("{base}config"))?.unwrap_or_default();
    let config = Config::decode(&stored[..])
        .map_err(|_| ImportError::Item("it cannot be decoded: write it here".to_owned()))?;
    Ok(Some(json!({
        "max_versions": config.max_versions, "cas_required": config.cas_required,
        "metadata_cas_required": config.metadata_cas_required,
        "delete_version_after": span(config.delete_version_after.as_ref()),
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

fn span(stored: Option<&Timestamp>) -> String {
    duration::format_s(stored.map_or(0, |span| span.seconds.max(-1)))
}

fn time(stored: Option<&Timestamp>) -> Option<String> {
    Some(jiff::Timestamp::new(stored?.seconds, stored?.nanos).ok()?.to_string())
}

pub async fn secrets(importer: &mut Importer, folder: &Folder) -> Result<(), Failure> {
    let mut batches = Batches::new("secrets", ROUTE).overwritable();
    let base = base(folder);
    let salt = base
        .as_ref()
        .map(|base| folder.get(&format!("{base}salt")))
        .transpose()?
        .flatten()
        .unwrap_or_default();
    let mut limits = LowerLimits::below(&read(folder, "config").ok().flatten().unwrap_or_default());
    for entry in folder.scan(&base.as_ref().map_or_else(String::new, |base| format!("{base}metadata/"))) {
        let entry = entry?;
        let item = match &base {
            Some(base) => versioned(importer, folder, (base, &salt), &entry)?,
            None => serde_json::from_slice::<Value>(&entry.value).ok().map(|data| {
                let path = format!("{}{}", folder.path, &entry.key[folder.prefix.len()..]);
                item(path, Value::from_iter([("data", data)]), vec![entry.key.clone()])
            }),
        };
        let Some(item) = item else { continue };
        if importer.selection.selects(&item.path) {
            limits.see(&item.path, &item.body["metadata"]);
        }
        // The server would refuse it too, but a dry run does not ask it.
        match SecretPath::parse(&item.path[folder.path.len()..]) {
            Err(error) if importer.selection.selects(&item.path) => {
                importer.skip_one_of_many(
                    "secrets",
                    format!("{}: {error}: rename it there, and import again", item.path),
                );
                item.keys.iter().try_for_each(|key| importer.account(key, Fate::Left(NAMED)))?;
            }
            _ => batches.push(importer, item).await?,
        }
    }
    limits.report(importer);
    batches.finish(importer).await.map(drop)
}

fn item(path: String, mut body: Value, keys: Vec<String>) -> Item {
    body["path"] = path.as_str().into();
    Item { id: path.clone(), path, body, keys, removal: Removal::Secret }
}

fn versioned(
    importer: &mut Importer,
    folder: &Folder,
    (base, salt): (&str, &[u8]),
    entry: &Entry,
) -> Result<Option<Item>, Failure> {
    let Ok(stored) = Metadata::decode(&entry.value[..]) else { return Ok(None) };
    let path = format!("{}{}", folder.path, stored.path);
    let (mut keys, mut data, mut versions) = (vec![entry.key.clone()], Map::new(), Map::new());
    let (mut bytes, mut lost, mut is_damaged) = (0, 0, false);
    // The newest first: above the size limit, the oldest stay behind.
    for (number, version) in stored.versions.iter().rev() {
        let mut state = json!({ "created_time": time(version.created.as_ref()) });
        state["deletion_time"] = time(version.deletion.as_ref()).unwrap_or_default().into();
        if let Some(author) = &version.author {
            state["created_by"] = json!({ "actor": author.actor, "entity_id": author.entity_id });
        }
        versions.insert(number.to_string(), state);
        if version.destroyed {
            continue;
        }
        let hash =
            hex::encode(digest(&SHA256, &[salt, format!("{}|{number}", stored.path).as_bytes()].concat()));
        let key = folder.key(&format!("{base}versions/{}/{}", &hash[..3], &hash[3..]));
        let value = folder.store.get(&key)?.unwrap_or_default();
        bytes += value.len();
        let decoded = Data::decode(&value[..]).ok().filter(|_| bytes <= VERSIONS_BYTES_MAX);
        match decoded
            .and_then(|version| serde_json::from_slice::<Option<Map<String, Value>>>(&version.json).ok())
        {
            Some(fields) => {
                data.insert(number.to_string(), fields.unwrap_or_default().into());
                keys.push(key);
            }
            None => {
                importer.account(&key, Fate::Left(NAMED))?;
                lost += 1;
                is_damaged |= bytes <= VERSIONS_BYTES_MAX;
            }
        }
    }
    // File storage has no checksums, and an incomplete copy must not replace a whole secret.
    let may_be_here = importer.journal.as_ref().is_some_and(|journal| !journal.is_first);
    if is_damaged && (may_be_here || data.is_empty()) && importer.selection.selects(&path) {
        importer.offer(&path, &path);
        let line = format!(
            "{path}: versions of it are missing or damaged: copy the storage again, or destroy them there"
        );
        importer.skip_one_of_many("secrets", line);
        return keys.iter().try_for_each(|key| importer.account(key, Fate::Left(NAMED))).map(|()| None);
    }
    if lost > 0 && importer.selection.selects(&path) {
        let line = format!(
            "{path}: {lost} of its versions are damaged there, or too large together with the newer ones, and count as destroyed here: \
             copy those that you need by hand"
        );
        importer.skip_one_of_many("secrets", line);
    }
    let mut metadata = json!({
        "created_time": time(stored.created.as_ref()), "updated_time": time(stored.updated.as_ref()),
        "max_versions": stored.max_versions, "cas_required": stored.cas_required, "custom_metadata": stored.custom,
        "metadata_cas_required": stored.metadata_cas_required, "current_metadata_version": stored.metadata_version,
        "delete_version_after": span(stored.delete_version_after.as_ref()),
    });
    metadata["versions"] = versions.into();
    Ok(Some(item(path, Value::from_iter([("metadata", metadata), ("data", data.into())]), keys)))
}
