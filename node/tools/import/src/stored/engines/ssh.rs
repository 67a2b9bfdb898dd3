//! SSH: authorities and roles. Vault has one key in a mount, and OpenBao has issuers.

use conclave_schema::Response;
use serde_json::{Value, json};

use super::item::{self, Answer, EngineItem};
use crate::error::ImportError;
use crate::json::{is_empty, lenient, object, text};
use crate::stored::fields::{Field, converted, ignored, same, seconds, translate};
use crate::stored::{Area, Class, Folder};

pub const AREA: Area = Area {
    types: &["ssh"],
    is_auth: false,
    read,
    list: |folder, path| if path == "roles" { folder.listing("roles/") } else { Ok(None) },
    classify,
};

const PRIVATE_KEY: &str = "config/ca_private_key";
/// Where the oldest stores keep the private key, without JSON around it.
const BARE_PRIVATE_KEY: &str = "config/ca_bundle";
const PUBLIC_KEY: &str = "config/ca_public_key";
/// Where the oldest stores keep the public key, without JSON around it.
const BARE_PUBLIC_KEY: &str = "public_key";
/// If this key exists, OpenBao has migrated the private key to an issuer.
const MIGRATED: &str = "config/migrationLog";
const ZERO_ADDRESS: &str = "config/zeroaddress";
const DYNAMIC: &str = "dynamic keys do not exist here: use a role for certificates";

const ISSUER: &[Field] = &[same("private_key public_key"), ignored("id name version")];
const ROLE: &[Field] = &[same("key_type default_user allowed_users"), ignored("role_version key_bits")];
const OTP_ROLE: &[Field] =
    &[same("cidr_list exclude_cidr_list port"), ignored("not_before_duration issuer_ref algorithm_signer")];
const CA_ROLE: &[Field] = &[
    same(
        "issuer_ref algorithm_signer allow_user_certificates allow_host_certificates default_user_template \
         allowed_users_template allowed_domains allowed_domains_template allow_bare_domains allow_subdomains \
         allow_empty_principals allow_commas_in_identity_templates allow_wildcards_in_identity_templates \
         allowed_critical_options default_critical_options allowed_extensions default_extensions \
         default_extensions_template allow_user_key_ids key_id_format",
    ),
    converted("ttl", "ttl", item::parsed_seconds),
    converted("max_ttl", "max_ttl", item::parsed_seconds),
    seconds("not_before_duration"),
    converted("allowed_user_key_types_lengths", "allowed_user_key_lengths", item::to_map),
    converted("allowed_user_key_lengths", "allowed_user_key_lengths", |lengths| {
        object(lengths).iter().map(|(key_type, length)| (key_type.clone(), json!([length]))).collect()
    }),
];

#[derive(Response)]
struct StoredRole {
    key_type: String,
    algorithm_signer: String,
}

#[derive(Response)]
struct ZeroAddress {
    roles: Value,
}

#[derive(Response)]
struct IssuersConfig {
    default: Value,
}

#[derive(Response)]
struct StoredIssuer {
    name: String,
}

/// One half of a mount's only key pair.
#[derive(Response)]
struct StoredKey {
    key: Value,
}

fn read(folder: &Folder, path: &str) -> Answer {
    if path == ZERO_ADDRESS {
        return item::read(folder, path, &[same("roles")]);
    }
    if !path.starts_with("roles/") {
        return Ok(None);
    }

    let Some(role) = folder.json(path)? else { return Ok(None) };
    let StoredRole { key_type, algorithm_signer } = lenient(&role);
    let own = match key_type.as_str() {
        "ca" if algorithm_signer == "ssh-rsa" => {
            return Err(ImportError::item("it signs with SHA-1: set algorithm_signer=rsa-sha2-256 there"));
        }
        "ca" => CA_ROLE,
        "otp" => OTP_ROLE,
        _ => return Err(ImportError::item(DYNAMIC)),
    };
    translate(&role, &[ROLE, own]).strict().map(Some)
}

fn classify(folder: &Folder, key: &str) -> Class {
    match key {
        PRIVATE_KEY | BARE_PRIVATE_KEY if matches!(folder.get(MIGRATED), Ok(None)) => {
            Class::Item("config/ca".to_owned())
        }
        PRIVATE_KEY | BARE_PRIVATE_KEY | MIGRATED => Class::Needless("an earlier layout of the issuers"),
        PUBLIC_KEY | BARE_PUBLIC_KEY => Class::Needless("it follows from the private key"),
        ZERO_ADDRESS if matches!(folder.record(key), Ok(Some(ZeroAddress { roles })) if is_empty(&roles)) => {
            Class::Needless("it is empty")
        }
        "salt" => Class::Needless("it serves one-time passwords"),
        _ if key.starts_with("otp/") => {
            Class::Left("a one-time password would work once on each server: ask for a new one")
        }
        _ if key.starts_with("keys/") => Class::Left(DYNAMIC),
        _ => item::classify_by_place(
            key,
            &[
                ("roles/", "roles/"),
                (ZERO_ADDRESS, ZERO_ADDRESS),
                ("config/issuer/", "issuer/"),
                ("config/issuers", "issuers"),
            ],
        ),
    }
}

/// Returns the issuers, and the item with their names and the default.
pub fn issuers(folder: &Folder) -> Result<(Vec<EngineItem>, EngineItem), ImportError> {
    let mut issuers = Vec::new();
    let mut names = EngineItem::new("issuers".to_owned(), json!({}));
    if let Some(config) = folder.record::<IssuersConfig>("config/issuers")? {
        names.fields["default"] = config.default;
        names.keys.push("config/issuers".to_owned());
    }

    for id in folder.names("config/issuer/")? {
        let key = format!("config/issuer/{id}");
        let stored = folder.json(&key)?.unwrap_or_default();
        issuers.push(EngineItem::translated(folder, format!("issuer/{id}"), &stored, ISSUER).stored_at(key));
        names.fields[id] = lenient::<StoredIssuer>(&stored).name.into();
    }

    // A single key that was never migrated becomes the default issuer.
    let (key, private) = single_key(folder, PRIVATE_KEY, BARE_PRIVATE_KEY)?;
    if !is_empty(&private) && folder.get(MIGRATED)?.is_none() {
        let (_, public) = single_key(folder, PUBLIC_KEY, BARE_PUBLIC_KEY)?;
        let id = item::derive_id(text(&private));
        let stored = json!({ "private_key": private, "public_key": text(&public) });
        issuers.push(EngineItem::translated(folder, format!("issuer/{id}"), &stored, ISSUER).stored_at(key));
        names.fields["default"] = id.as_str().into();
        names.fields[id] = "".into();
    }
    Ok((issuers, names))
}

/// Reads one half of a mount's only key pair from `key`, or else from `bare_key`. Returns the storage key
/// that was read, and the text, which is null if there is none.
fn single_key(
    folder: &Folder,
    key: &'static str,
    bare_key: &'static str,
) -> Result<(&'static str, Value), ImportError> {
    if let Some(stored) = folder.record::<StoredKey>(key)? {
        return Ok((key, stored.key));
    }
    let bare = folder.get(bare_key)?;
    Ok((bare_key, bare.map_or(Value::Null, |bare| json!(String::from_utf8_lossy(&bare)))))
}
