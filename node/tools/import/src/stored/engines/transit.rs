//! Transit: keys. Each is sent as a backup, which consists of the stored key and its archive of older versions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_schema::Response;
use serde_json::json;
use zeroize::Zeroizing;

use super::item::{self, Answer, EngineItem, Items};
use crate::error::ImportError;
use crate::json::lenient;
use crate::removal::Removal;
use crate::stored::fields::{Field, ignored, same, translate};
use crate::stored::{Area, Class, Folder};

pub const AREA: Area = Area { types: &["transit"], is_auth: false, read, list, classify };

/// The highest key type that is supported. Higher numbers stand for external keys, CMAC, CBC and post-quantum
/// signatures.
const LAST_TYPE: u64 = 11;
/// The known fields of a key. They need no translation, because the target reads them from the backup.
const KNOWN: &[Field] = &[ignored(
    "name keys key_size type derived kdf kdf_mode cipher convergent_encryption convergent_version exportable \
     min_decryption_version min_encryption_version latest_version archive_version archive_min_version \
     min_available_version deletion_allowed backup_info restore_info allow_plaintext_backup version_template \
     auto_rotate_period Imported AllowImportedKeyRotation soft_deleted ParameterSet HybridConfig",
)];

/// A stored key, which Vault calls a policy.
#[derive(Response)]
pub struct StoredKey {
    #[api(rename = "type")]
    kind: u64,
    key_size: u64,
    pub latest_version: Option<u64>,
}

fn read(folder: &Folder, path: &str) -> Answer {
    match path {
        "config/keys" => item::read(folder, path, &[same("disable_upsert")]),
        "cache-config" => item::read(folder, "config/cache", &[same("size")]),
        _ => Ok(None),
    }
}

fn list(folder: &Folder, path: &str) -> Answer {
    let mut names = folder.names("policy/")?;
    names.retain(|name| !name.ends_with('/'));
    Ok((path == "keys").then(|| json!({ "keys": names })))
}

fn classify(_: &Folder, key: &str) -> Class {
    if key.ends_with("/import/wrapping-key") {
        return Class::Needless("the mount makes its own wrapping key");
    }
    item::classify_by_place(
        key,
        &[
            ("policy/", "keys/"),
            ("archive/", "keys/"),
            ("config/keys", "config/keys"),
            ("config/cache", "cache-config"),
        ],
    )
}

pub fn keys(folder: &Folder) -> Items {
    item::each(folder, "policy/", |folder, name, stored| {
        if name.contains('/') {
            return Ok(None);
        }
        let policy = item::parse(stored)?;
        let archive = format!("archive/{name}");

        let key: StoredKey = lenient(&policy);
        // In Vault, type 10 is a key in a KMS. In OpenBao it is an HMAC key, which has a size.
        if key.kind > LAST_TYPE || (key.kind == 10 && key.key_size == 0) {
            let remedy =
                "this server has no keys of its type: decrypt its data there, and use a new key here";
            return Err(ImportError::item(remedy));
        }

        // The backup is sent as one string. Audit records hash only strings, and some numbers in the backup
        // are key material.
        let backup =
            Zeroizing::new(json!({ "policy": policy, "archived_keys": folder.json(&archive)? }).to_string());
        let advice =
            "if nothing that it has encrypted here is needed, set its deletion_allowed and delete it";
        Ok(Some(EngineItem {
            dropped: translate(&policy, &[KNOWN]).unknown,
            keys: vec![archive],
            removal: Removal::Keep(advice.to_owned()),
            ..EngineItem::new(format!("keys/{name}"), json!({ "backup": BASE64.encode(backup.as_bytes()) }))
        }))
    })
}
