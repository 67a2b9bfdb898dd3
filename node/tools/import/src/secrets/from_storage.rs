//! Sends the secrets of a stored mount in batches.

use aws_lc_rs::digest::{SHA256, digest};
use conclave_proto::path::SecretPath;
use conclave_toolkit::failure::Failure;
use conclave_vault_storage::{Entry, Timestamp};
use prost::Message as _;
use serde_json::{Map, Value, json};

use super::LowerLimits;
use crate::batches::{Batches, Item};
use crate::importer::Importer;
use crate::ledger::NAMED;
use crate::removal::Removal;
use crate::stored::kv::{Data, Metadata, ROUTE, Version, base, format_duration, read};
use crate::stored::{Fate, Folder};

/// Maximum size of all versions of a secret together, because they are written in one transaction.
const VERSIONS_BYTES_MAX: usize = 15 * 1024 * 1024;

/// Formats a stored time in RFC 3339.
fn time(stored: Option<&Timestamp>) -> Option<String> {
    Some(jiff::Timestamp::new(stored?.seconds, stored?.nanos).ok()?.to_string())
}

pub async fn import(importer: &mut Importer, folder: &Folder) -> Result<(), Failure> {
    let mut batches = Batches::new("secrets", ROUTE).overwritable();
    let base = base(folder);
    let (salt, prefix) = match &base {
        Some(base) => (folder.get(&format!("{base}salt"))?.unwrap_or_default(), format!("{base}metadata/")),
        None => Default::default(),
    };
    let mut limits = LowerLimits::new(&read(folder, "config").ok().flatten().unwrap_or_default());

    for entry in folder.scan(&prefix) {
        let entry = entry?;
        let item = match &base {
            Some(base) => versioned_item(importer, folder, (base, &salt), &entry)?,
            None => serde_json::from_slice::<Value>(&entry.value).ok().map(|data| {
                let path = format!("{}{}", folder.path, &entry.key[folder.prefix.len()..]);
                item(path, Value::from_iter([("data", data)]), vec![entry.key.clone()])
            }),
        };
        let Some(item) = item else { continue };

        if importer.selection.selects(&item.path) {
            limits.check(&item.path, &item.body["metadata"]);
        }
        // The target would refuse an invalid path too, but without naming a remedy.
        match SecretPath::parse(&item.path[folder.path.len()..]) {
            Err(error) if importer.selection.selects(&item.path) => {
                importer.skip_one_of_many(
                    "secrets",
                    format!("{}: {error}: rename it there, and import again", item.path),
                );
                importer.account_all(&item.keys, Fate::Left(NAMED))?;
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

/// Returns a version's entry in the metadata of its secret.
fn version_state(version: &Version) -> Value {
    let mut state = json!({ "created_time": time(version.created.as_ref()) });
    state["deletion_time"] = time(version.deletion.as_ref()).unwrap_or_default().into();
    if let Some(author) = &version.author {
        state["created_by"] = json!({ "actor": author.actor, "entity_id": author.entity_id });
    }
    state
}

/// Returns the fields of a stored version, or `None` if it is damaged. Null counts as no fields.
fn decode_fields(stored: &[u8]) -> Option<Map<String, Value>> {
    let version = Data::decode(stored).ok()?;
    let fields: Option<Map<String, Value>> = serde_json::from_slice(&version.json).ok()?;
    Some(fields.unwrap_or_default())
}

/// Builds the item for a KV v2 secret from its metadata `entry` and its stored versions.
fn versioned_item(
    importer: &mut Importer,
    folder: &Folder,
    (base, salt): (&str, &[u8]),
    entry: &Entry,
) -> Result<Option<Item>, Failure> {
    let Ok(stored) = Metadata::decode(&entry.value[..]) else { return Ok(None) };
    let path = format!("{}{}", folder.path, stored.path);

    let mut keys = vec![entry.key.clone()];
    let mut data = Map::new();
    let mut versions = Map::new();
    let mut bytes = 0;
    let mut lost = 0;
    let mut is_damaged = false;

    // Go from the newest version to the oldest, so that the size limit leaves the oldest behind.
    for (number, version) in stored.versions.iter().rev() {
        versions.insert(number.to_string(), version_state(version));
        if version.destroyed {
            continue;
        }

        let hash =
            hex::encode(digest(&SHA256, &[salt, format!("{}|{number}", stored.path).as_bytes()].concat()));
        let key = folder.key(&format!("{base}versions/{}/{}", &hash[..3], &hash[3..]));
        let value = folder.store.get(&key)?.unwrap_or_default();
        bytes += value.len();
        let is_too_large = bytes > VERSIONS_BYTES_MAX;
        let fields = if is_too_large { None } else { decode_fields(&value) };
        match fields {
            Some(fields) => {
                data.insert(number.to_string(), fields.into());
                keys.push(key);
            }
            None => {
                importer.account(&key, Fate::Left(NAMED))?;
                lost += 1;
                is_damaged |= !is_too_large;
            }
        }
    }

    // File storage has no checksums, so its copy may be incomplete. A secret with missing parts must not
    // replace a complete secret at the target.
    let may_be_here = importer.journal.as_ref().is_some_and(|journal| !journal.is_first);
    if is_damaged && (may_be_here || data.is_empty()) && importer.selection.selects(&path) {
        importer.offer(&path, &path);
        let line = format!(
            "{path}: versions of it are missing or damaged: copy the storage again, or destroy them there"
        );
        importer.skip_one_of_many("secrets", line);
        importer.account_all(&keys, Fate::Left(NAMED))?;
        return Ok(None);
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
        "delete_version_after": format_duration(stored.delete_version_after.as_ref()),
    });
    metadata["versions"] = versions.into();
    Ok(Some(item(path, Value::from_iter([("metadata", metadata), ("data", data.into())]), keys)))
}
