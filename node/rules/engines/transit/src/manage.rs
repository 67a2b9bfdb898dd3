//! `keys/`: creates, reads, configures, rotates, trims and deletes keys.

use std::collections::BTreeMap;

use conclave_kernel::detailed_list::{self, DetailedList};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, Plan, Reply, Request, stored};
use conclave_keys::key_type::{Family, KeyType};
use conclave_schema::{Either, Invalid, OneOf, Payload, Request, Response, lenient};
use serde_json::{Map, Value};

use crate::encryption::KeyContext;
use crate::key::{self, Key, LoadedKey, Mark};
use crate::{schedule, signing, text};

/// The allowed sizes of an HMAC key, in bytes.
const HMAC_KEY_BYTES: std::ops::RangeInclusive<i64> = 32..=512;
const AUTO_ROTATE_MIN_S: i64 = 60 * 60;

pub type CreateRequest = (NewKey, Generation, KeySettings);

#[derive(Request)]
#[api(ignored = "context")]
pub struct NewKey {
    /// Type of the key. Default: `aes256-gcm96`.
    #[api(rename = "type")]
    key_type: OneOf<KeyType>,
    /// Whether a separate key is derived for each `context`.
    derived: bool,
}

#[derive(Request)]
#[api(ignored = "external_key_ref hybrid_key_type_ec hybrid_key_type_pqc managed_key_id \
    managed_key_name parameter_set")]
pub struct Generation {
    /// With `derived`: whether equal plaintexts give equal ciphertexts.
    convergent_encryption: bool,
    /// Bytes of a key of the type `hmac`, from 32 to 512. Default: 32.
    key_size: i64,
}

/// The settings that both the creation of a key and `keys/NAME/config` take.
#[derive(Request)]
#[api(ignored = "name")]
pub struct KeySettings {
    /// Whether the key can be exported. This cannot be turned off again.
    exportable: Option<bool>,
    /// Whether an exportable key can be backed up. This cannot be turned off again.
    allow_plaintext_backup: Option<bool>,
    /// Time between automatic rotations, at least 1h. 0 turns them off.
    #[api(duration, with = auto_rotate_period)]
    auto_rotate_period: Option<u64>,
}

impl KeySettings {
    fn apply(&self, key: &mut Key) {
        key.exportable |= self.exportable == Some(true);
        key.allow_plaintext_backup |= self.allow_plaintext_backup == Some(true);
        key.auto_rotate_period_s = self.auto_rotate_period.unwrap_or(key.auto_rotate_period_s);
    }
}

#[derive(Request)]
pub struct ConfigRequest {
    /// Whether the key can be deleted.
    deletion_allowed: Option<bool>,
    /// The oldest version that may decrypt or verify.
    min_decryption_version: Option<i64>,
    /// The oldest version that may encrypt or sign.
    min_encryption_version: Option<i64>,
}

#[derive(Request)]
#[api(ignored = "name")]
pub struct TrimRequest {
    /// The oldest version to keep.
    #[api(required)]
    min_available_version: Option<i64>,
}

#[derive(Response)]
pub struct KeyResponse {
    name: String,
    #[api(rename = "type")]
    key_type: OneOf<KeyType>,
    derived: bool,
    deletion_allowed: bool,
    min_available_version: u32,
    min_decryption_version: u32,
    min_encryption_version: u32,
    latest_version: u32,
    exportable: bool,
    allow_plaintext_backup: bool,
    supports_encryption: bool,
    supports_decryption: bool,
    supports_signing: bool,
    supports_derivation: bool,
    /// The time between automatic rotations, in seconds.
    auto_rotate_period: u64,
    imported_key: bool,
    soft_deleted: bool,
    /// Bytes of an HMAC key.
    #[api(omit_empty)]
    key_size: usize,
    #[api(omit_empty)]
    imported_key_allow_rotation: Option<bool>,
    #[api(omit_empty)]
    backup_info: Option<BackupInfo>,
    #[api(omit_empty)]
    restore_info: Option<BackupInfo>,
    #[api(omit_empty)]
    kdf: Option<String>,
    #[api(omit_empty)]
    convergent_encryption: Option<bool>,
    #[api(omit_empty)]
    convergent_encryption_version: Option<i32>,
    /// Each version's public key, or for a symmetric key its creation time in Unix seconds. Absent for an HMAC key.
    #[api(omit_empty)]
    keys: Option<Versions>,
}

type Versions = BTreeMap<String, Either<u64, PublicKey>>;

#[derive(Response)]
pub struct PublicKey {
    /// The curve, or the type of key.
    name: String,
    public_key: String,
    certificate_chain: String,
    creation_time: String,
}

#[derive(Response)]
pub struct BackupInfo {
    time: String,
    /// The key's latest version at the time of the backup or restore.
    version: u32,
}

/// `LIST keys`.
pub fn list(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<DetailedList<KeySummary>>, Error> {
    let ctx = &*ctx;
    let names = stored::names_below(ctx.view, ctx.barrier, &key::prefix(ctx.barrier, mount), 0)?;
    detailed_list::respond(ctx, request, (mount, "keys"), names, |name| {
        Ok(key::load(ctx, mount, name)?.map(|loaded| KeySummary {
            key_type: loaded.key.key_type.into(),
            latest_version: loaded.key.latest_version,
            derived: loaded.key.derived,
            supports_encryption: loaded.key.key_type.encrypts(),
            supports_signing: loaded.key.key_type.signs(),
        }))
    })
}

#[derive(Response)]
pub struct KeySummary {
    #[api(rename = "type")]
    key_type: OneOf<KeyType>,
    latest_version: u32,
    /// Whether each use needs a `context`.
    derived: bool,
    supports_encryption: bool,
    supports_signing: bool,
}

/// `GET keys/NAME`. With a `context`, it returns the public key that is derived for it.
pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KeyResponse>, Error> {
    let name = request.param("name");
    let loaded = key::load(ctx, mount, name)?.ok_or(Error::NotFound)?;
    let context = KeyContext::parse(&request.query.fields())?.bytes()?;
    Ok(Reply::of(&describe(&loaded, &context)?))
}

/// Returns the properties of a key, without its secrets.
fn describe(loaded: &LoadedKey, context: &[u8]) -> Result<KeyResponse, Error> {
    let key = &loaded.key;
    let info = |mark: Mark| BackupInfo { time: time_text(mark.at_ms), version: mark.version };
    let kdf = if key.has_counter_kdf { "hmac-sha256-counter" } else { "hkdf_sha256" };
    let keys = if key.key_type == KeyType::Hmac { None } else { Some(describe_versions(loaded, context)?) };

    Ok(KeyResponse {
        name: key.name.clone(),
        key_type: key.key_type.into(),
        derived: key.derived,
        deletion_allowed: key.deletion_allowed,
        min_available_version: key.min_available_version,
        min_decryption_version: key.min_decryption_version,
        min_encryption_version: key.min_encryption_version,
        latest_version: key.latest_version,
        exportable: key.exportable,
        allow_plaintext_backup: key.allow_plaintext_backup,
        supports_encryption: key.key_type.encrypts(),
        supports_decryption: key.key_type.encrypts(),
        supports_signing: key.key_type.signs(),
        supports_derivation: key.key_type.derives(),
        auto_rotate_period: key.auto_rotate_period_s,
        imported_key: key.imported,
        soft_deleted: key.soft_deleted,
        key_size: key.key_size,
        imported_key_allow_rotation: key.imported.then_some(key.allow_rotation),
        backup_info: key.backed_up.map(info),
        restore_info: key.restored.map(info),
        kdf: key.derived.then(|| kdf.to_owned()),
        convergent_encryption: key.derived.then_some(key.convergent),
        // -1 means that each version of the key has its own version of convergent encryption.
        convergent_encryption_version: key.convergent.then_some(-1),
        keys,
    })
}

/// Returns the creation time of each version that may still decrypt, and for asymmetric keys its public key.
fn describe_versions(loaded: &LoadedKey, context: &[u8]) -> Result<Versions, Error> {
    let key = &loaded.key;
    let mut versions = Versions::new();
    for (number, version) in key.versions.range(key.min_decryption_version..) {
        if !key.key_type.is_asymmetric() {
            versions.insert(number.to_string(), Either::Left(version.created_ms / 1_000));
            continue;
        }

        // A key with derivation has a public key only for a context.
        let public_key = if !key.derived {
            version.material.public_text(key.key_type)?
        } else if context.is_empty() {
            String::new()
        } else {
            let pair = signing::derive_pair(loaded, *number, context)?;
            text::encode(&pair.public_key()).to_string()
        };
        let entry = PublicKey {
            name: key.key_type.curve().unwrap_or(key.key_type.name()).to_owned(),
            public_key,
            certificate_chain: version.certificate_chain(),
            creation_time: time_text(version.created_ms),
        };
        versions.insert(number.to_string(), Either::Right(entry));
    }
    Ok(versions)
}

/// `POST keys/NAME`. An existing key is not changed.
///
/// # Errors
/// [`Error::Invalid`]: the settings are not valid.
pub fn create(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, CreateRequest>,
) -> Result<Plan<KeyResponse>, Error> {
    let name = request.param("name");
    key::check_name(name)?;
    let mut new_key = parse_new_key(name, payload)?;

    if let Some(found) = key::load(ctx, mount, name)? {
        let (_, _, settings) = payload.split();
        let warnings = irreversible_settings(&found.key, &settings.parse()?);
        return Ok(Reply { warnings, ..Reply::of(&describe(&found, &[])?) }.into());
    }

    new_key.rotate(ctx)?;
    put_and_describe(ctx, mount, 0, new_key)
}

/// Returns a text for each setting that the request tries to turn off, although it cannot be turned off. A
/// repeated creation only warns of these, because it changes nothing, and Vault's clients send all defaults with it.
fn irreversible_settings(key: &Key, given: &KeySettings) -> Vec<String> {
    let settings = [
        ("exportable", key.exportable, given.exportable),
        ("allow_plaintext_backup", key.allow_plaintext_backup, given.allow_plaintext_backup),
    ];

    let mut warnings = Vec::new();
    for (field, is_on, wanted) in settings {
        if is_on && wanted == Some(false) {
            warnings.push(format!(
                "{field} stays true and cannot be turned off, because the key may have been copied already: \
                 deny export/, byok-export/ and backup/ by policy, or encrypt the data with a new key"
            ));
        }
    }
    warnings
}

/// Builds the key that a request's body describes, without any version yet.
pub fn parse_new_key(name: &str, payload: Payload<'_, CreateRequest>) -> Result<Key, Error> {
    let (new, generation, settings) = payload.parse()?;
    let key_type =
        text::choice_ignoring_case(&new.key_type, KeyType::Aes256Gcm).ok_or_else(KeyType::unknown)?;

    let mut key = Key::new(name, key_type);
    key.derived = new.derived;
    key.convergent = generation.convergent_encryption;
    settings.apply(&mut key);

    key.key_size = match (key_type.family(), generation.key_size) {
        (Family::Hmac, 0) => 32,
        (Family::Hmac, bytes) if HMAC_KEY_BYTES.contains(&bytes) => usize::try_from(bytes).unwrap_or(32),
        (Family::Hmac, _) => {
            return Err(Error::invalid("key_size of an HMAC key must be from 32 to 512 bytes"));
        }
        (_, 0) => 0,
        _ => return Err(Error::invalid(format!("key_size is not valid for algorithm {}", key_type.name()))),
    };
    key.check()?;
    Ok(key)
}

fn auto_rotate_period(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Invalid> {
    let Some(seconds) = lenient::duration_s(body, name)? else { return Ok(None) };
    if seconds != 0 && seconds < AUTO_ROTATE_MIN_S {
        return Err(Invalid::new("auto rotate period must be 0 to disable or at least an hour"));
    }
    Ok(Some(seconds.unsigned_abs()))
}

/// Writes the key, and returns its new properties.
fn put_and_describe(
    ctx: &mut Context<'_>,
    mount: &Mount,
    revision: u64,
    key: Key,
) -> Result<Plan<KeyResponse>, Error> {
    let txn = key::put(ctx, mount, revision, &key)?;
    let reply = Reply::of(&describe(&LoadedKey::new(key, 0), &[])?);
    Ok(Plan { txn, reply })
}

/// `POST keys/NAME/config`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or the settings contradict each other.
pub fn configure(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (ConfigRequest, KeySettings)>,
) -> Result<Plan<KeyResponse>, Error> {
    let name = request.param("name");
    let found = key::load(ctx, mount, name)?;
    let found =
        found.ok_or_else(|| Error::unknown_item(format!("no existing key named {name} could be found")))?;
    let mut key = found.key.clone();
    let (given, settings) = payload.parse()?;
    let harms = irreversible_settings(&key, &settings);

    let mut warnings = Vec::new();
    set_min_versions(&mut key, &given, &mut warnings)?;
    if let Some(allowed) = given.deletion_allowed {
        key.deletion_allowed = allowed;
    }
    settings.apply(&mut key);

    let mut plan = put_and_describe(ctx, mount, found.revision, key)?;
    plan.reply.warnings = warnings;
    plan.reply.harms.extend(harms.into_iter().map(|text| Harm::new(HarmKind::DroppedRestriction, text)));
    Ok(plan)
}

/// Applies `min_decryption_version` and `min_encryption_version`, and checks them against the key's versions.
fn set_min_versions(key: &mut Key, given: &ConfigRequest, warnings: &mut Vec<String>) -> Result<(), Error> {
    let latest = key.latest_version;
    let parse_version = |given: Option<i64>, what: &str| {
        let Some(given) = given else { return Ok(None) };
        let number = u32::try_from(given)
            .map_err(|_| Error::invalid(format!("min {what} version cannot be negative")))?;
        if number > latest {
            return Err(Error::invalid(format!(
                "cannot set min {what} version of {number}, latest key version is {latest}"
            )));
        }
        Ok(Some(number))
    };

    if let Some(number) = parse_version(given.min_decryption_version, "decryption")? {
        if number == 0 {
            warnings.push("transit key numbering starts at 1; forcing minimum to 1".to_owned());
        }
        // Refuse a number that was skipped after a promotion. A script that keeps the newest few versions by
        // subtracting from the latest number would otherwise disable all versions but one.
        let is_skipped =
            key.skipped_until.is_some_and(|until| number <= until) && !key.versions.contains_key(&number);
        if is_skipped && number > key.min_decryption_version {
            return Err(Error::invalid(format!(
                "version {number} was skipped after a promotion: name the oldest version that is still needed"
            )));
        }
        key.min_decryption_version = number.max(1);
    }
    if let Some(number) = parse_version(given.min_encryption_version, "encryption")? {
        key.min_encryption_version = number;
    }

    // The minimums must be consistent with each other.
    if key.min_encryption_version > 0 && key.min_encryption_version < key.min_decryption_version {
        return Err(Error::invalid(format!(
            "cannot set min encryption/decryption values; min encryption version of {} must be greater than \
             or equal to min decryption version of {}",
            key.min_encryption_version, key.min_decryption_version
        )));
    }
    if key.min_available_version > key.min_decryption_version {
        return Err(Error::invalid("min decryption version should not be less than min available version"));
    }
    if key.min_available_version > key.min_encryption_version {
        return Err(Error::invalid("min encryption version should not be less than min available version"));
    }
    Ok(())
}

/// `POST keys/NAME/rotate`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or it may not be rotated.
pub fn rotate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan<KeyResponse>, Error> {
    let name = request.param("name");
    let found = key::load(ctx, mount, name)?.ok_or_else(|| Error::unknown_item("key not found"))?;
    let mut key = found.key.clone();
    key.rotate(ctx)?;

    let has_skipped = key.skipped_until != found.key.skipped_until;
    let mut plan = put_and_describe(ctx, mount, found.revision, key)?;
    if has_skipped {
        let warning =
            "This site was promoted, so the version numbers that the old site may have used were skipped";
        plan.reply.warnings.push(warning.to_owned());
    }
    Ok(plan)
}

/// `POST keys/NAME/trim`: deletes old versions.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or one of these versions may still be needed.
pub fn trim(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, TrimRequest>,
) -> Result<Plan<KeyResponse>, Error> {
    let name = request.param("name");
    let found = key::load(ctx, mount, name)?.ok_or_else(|| Error::invalid("invalid key name"))?;
    let mut key = found.key.clone();
    let wanted = payload.parse()?.min_available_version;
    let wanted = wanted.ok_or_else(|| Error::invalid("missing min_available_version"))?;
    let wanted =
        u32::try_from(wanted).map_err(|_| Error::invalid("minimum available version cannot be negative"))?;

    let refusal = if wanted < key.min_available_version {
        Some("minimum available version cannot be decremented")
    } else if wanted == 0 {
        Some("minimum available version should be positive")
    } else if key.min_encryption_version == 0 {
        Some("minimum available version cannot be set when minimum encryption version is not set")
    } else if wanted > key.min_encryption_version {
        Some("minimum available version cannot be greater than minimum encryption version")
    } else if wanted > key.min_decryption_version {
        Some("minimum available version cannot be greater than minimum decryption version")
    } else {
        None
    };
    if let Some(refusal) = refusal {
        return Err(Error::invalid(refusal));
    }

    key.min_available_version = wanted;
    key.versions.retain(|number, _| *number >= wanted);
    put_and_describe(ctx, mount, found.revision, key)
}

/// `DELETE keys/NAME/soft-delete`.
pub fn soft_delete(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan<KeyResponse>, Error> {
    set_soft_deleted(ctx, mount, request.param("name"), true)
}

/// `POST keys/NAME/soft-delete-restore`.
pub fn undo_soft_delete(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Plan<KeyResponse>, Error> {
    set_soft_deleted(ctx, mount, request.param("name"), false)
}

fn set_soft_deleted(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    soft_deleted: bool,
) -> Result<Plan<KeyResponse>, Error> {
    let found = key::load(ctx, mount, name)?.ok_or(Error::NotFound)?;
    let mut key = found.key.clone();
    if key.soft_deleted == soft_deleted {
        let warning = if soft_deleted {
            "key was already marked as soft deleted"
        } else {
            "key was not marked as soft deleted"
        };
        let mut reply = Reply::of(&describe(&found, &[])?);
        reply.warnings.push(warning.to_owned());
        return Ok(reply.into());
    }

    key.soft_deleted = soft_deleted;
    put_and_describe(ctx, mount, found.revision, key)
}

/// `DELETE keys/NAME`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or it may not be deleted.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    let found = key::load(ctx, mount, name)?;
    let found = found.ok_or_else(|| Error::unknown_item("could not delete key; not found"))?;
    if !found.key.deletion_allowed {
        return Err(Error::invalid(format!(
            "deletion is not allowed for this key: set deletion_allowed at keys/{name}/config first"
        )));
    }

    let mut txn = mount.guarded_txn(ctx);
    let storage_key = key::record_key(ctx.barrier, mount, name);
    txn.require(storage_key.clone(), found.revision);
    txn.delete(storage_key);
    schedule::set_due(ctx, &mut txn, mount, name, None)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
