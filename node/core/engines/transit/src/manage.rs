//! `keys/`: creates, reads, configures, rotates, trims and deletes keys.

use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, Query, Reply, fields, paging, stored};
use conclave_keys::key_type::{Family, KeyType};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use crate::key::{self, Key, Loaded, Mark};
use crate::{schedule, signing, text};

/// Bytes of an HMAC key.
const HMAC_KEY_BYTES: std::ops::RangeInclusive<i64> = 32..=512;
const AUTO_ROTATE_MIN_S: i64 = 60 * 60;

/// `LIST keys`.
pub fn list(ctx: &Context<'_>, mount: &Mount, query: &Query) -> Result<Plan, Error> {
    let names = stored::names_below(ctx.view, ctx.barrier, &key::prefix(ctx.barrier, mount), 0)?;
    Ok(Reply::json(&json!({ "keys": paging::page(names, query)? })).into())
}

/// `GET keys/NAME`. With a `context`, it returns the public key that is derived for it.
pub fn read(ctx: &Context<'_>, mount: &Mount, name: &str, query: &Query) -> Result<Plan, Error> {
    let loaded = key::load(ctx, mount, name)?.ok_or(Error::NotFound)?;
    let context = text::bytes(&query.fields(), "context")?;
    Ok(Reply::json(&show(&loaded, &context)?).into())
}

/// The properties of a key, without its secrets.
fn show(loaded: &Loaded, context: &[u8]) -> Result<Value, Error> {
    let key = &loaded.key;
    let mut shown = json!({
        "name": key.name,
        "type": key.key_type.name(),
        "derived": key.derived,
        "deletion_allowed": key.deletion_allowed,
        "min_available_version": key.min_available_version,
        "min_decryption_version": key.min_decryption_version,
        "min_encryption_version": key.min_encryption_version,
        "latest_version": key.latest_version,
        "exportable": key.exportable,
        "allow_plaintext_backup": key.allow_plaintext_backup,
        "supports_encryption": key.key_type.encrypts(),
        "supports_decryption": key.key_type.encrypts(),
        "supports_signing": key.key_type.signs(),
        "supports_derivation": key.key_type.derives(),
        "auto_rotate_period": key.auto_rotate_period_s,
        "imported_key": key.imported,
        "soft_deleted": key.soft_deleted,
    });
    let mark = |mark: Mark| json!({ "time": time_text(mark.at_ms), "version": mark.version });
    let kdf = if key.has_counter_kdf { "hmac-sha256-counter" } else { "hkdf_sha256" };
    let optional = [
        ("key_size", (key.key_size > 0).then(|| key.key_size.into())),
        ("imported_key_allow_rotation", key.imported.then(|| key.allow_rotation.into())),
        ("backup_info", key.backed_up.map(mark)),
        ("restore_info", key.restored.map(mark)),
        ("kdf", key.derived.then(|| kdf.into())),
        ("convergent_encryption", key.derived.then(|| key.convergent.into())),
        // The version stands with each version of the key.
        ("convergent_encryption_version", key.convergent.then(|| (-1).into())),
        ("keys", (key.key_type != KeyType::Hmac).then(|| versions(loaded, context)).transpose()?),
    ];
    for (name, value) in optional {
        if let Some(value) = value {
            shown[name] = value;
        }
    }
    Ok(shown)
}

/// The creation time of each version, and for asymmetric keys its public key.
fn versions(loaded: &Loaded, context: &[u8]) -> Result<Value, Error> {
    let key = &loaded.key;
    let shown = key.versions.range(key.min_decryption_version..).map(|(number, version)| {
        if !key.key_type.is_asymmetric() {
            return Ok((number.to_string(), json!(version.created_ms / 1_000)));
        }
        let public = match (key.derived, context) {
            (false, _) => version.material.public_text(key.key_type)?,
            (true, []) => String::new(),
            (true, context) => {
                let pair = signing::pair_of_context(loaded, *number, context)?;
                text::encode(&pair.public_key()).to_string()
            }
        };
        let entry = json!({
            "name": key.key_type.curve().unwrap_or(key.key_type.name()),
            "public_key": public,
            "certificate_chain": version.certificate_chain(),
            "creation_time": time_text(version.created_ms),
        });
        Ok((number.to_string(), entry))
    });
    shown.collect::<Result<Map<String, Value>, Error>>().map(Value::Object)
}

/// `POST keys/NAME`. An existing key is not changed.
///
/// # Errors
/// [`Error::Invalid`]: the settings are not valid.
pub fn create(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    key::check_name(name)?;
    let mut made = wanted(name, body)?;
    if let Some(found) = key::load(ctx, mount, name)? {
        let warnings = lasting_warnings(&found.key, body);
        return Ok(Reply { warnings, ..Reply::json(&show(&found, &[])?) }.into());
    }
    made.rotate(ctx)?;
    changed(ctx, mount, 0, made)
}

/// For a request that would turn off what cannot be. It succeeds, as in Vault, whose clients send all settings.
fn lasting_warnings(key: &Key, body: &Map<String, Value>) -> Vec<String> {
    [("exportable", key.exportable), ("allow_plaintext_backup", key.allow_plaintext_backup)]
        .into_iter()
        .filter(|(field, is_on)| *is_on && body.get(*field).and_then(fields::boolean_of) == Some(false))
        .map(|(field, _)| {
            format!("{field} stays true and cannot be turned off, because the key may have been copied already: deny export/, byok-export/ and backup/ by policy, or encrypt the data with a new key")
        })
        .collect()
}

/// A key without a version, as a body describes it.
pub fn wanted(name: &str, body: &Map<String, Value>) -> Result<Key, Error> {
    let key_type = fields::text(body, "type")?.filter(|name| !name.is_empty());
    let key_type =
        key_type.map_or(Ok(KeyType::Aes256Gcm), |name| KeyType::named(&name.to_ascii_lowercase()))?;
    let flag = |name| Ok::<_, Error>(fields::boolean(body, name)?.unwrap_or(false));
    let mut key = Key::new(name, key_type);
    key.derived = flag("derived")?;
    key.convergent = flag("convergent_encryption")?;
    key.exportable = flag("exportable")?;
    key.allow_plaintext_backup = flag("allow_plaintext_backup")?;
    key.auto_rotate_period_s = auto_rotate_period(body)?.unwrap_or_default();
    key.key_size = match (key_type.family(), fields::integer(body, "key_size")?.unwrap_or_default()) {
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

fn auto_rotate_period(body: &Map<String, Value>) -> Result<Option<u64>, Error> {
    let Some(seconds) = fields::duration_s(body, "auto_rotate_period")? else { return Ok(None) };
    if seconds != 0 && seconds < AUTO_ROTATE_MIN_S {
        return Err(Error::invalid("auto rotate period must be 0 to disable or at least an hour"));
    }
    Ok(Some(seconds.unsigned_abs()))
}

/// Writes the key, and returns its new properties.
fn changed(ctx: &mut Context<'_>, mount: &Mount, revision: u64, key: Key) -> Result<Plan, Error> {
    let txn = key::put(ctx, mount, revision, &key)?;
    let reply = Reply::json(&show(&Loaded::new(key, 0), &[])?);
    Ok(Plan { txn, reply })
}

/// `POST keys/NAME/config`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or the settings contradict each other.
pub fn configure(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let found = key::load(ctx, mount, name)?;
    let found =
        found.ok_or_else(|| Error::invalid(format!("no existing key named {name} could be found")))?;
    let mut key = found.key.clone();
    let mut warnings = lasting_warnings(&key, body);
    let latest = key.latest_version;
    let version = |name: &str, what: &str| {
        let Some(given) = fields::integer(body, name)? else { return Ok(None) };
        let number = u32::try_from(given)
            .map_err(|_| Error::invalid(format!("min {what} version cannot be negative")))?;
        if number > latest {
            return Err(Error::invalid(format!(
                "cannot set min {what} version of {number}, latest key version is {latest}"
            )));
        }
        Ok(Some(number))
    };
    if let Some(number) = version("min_decryption_version", "decryption")? {
        if number == 0 {
            warnings.push("transit key numbering starts at 1; forcing minimum to 1".to_owned());
        }
        // A script that keeps the newest few versions would end all but one.
        let is_skipped = Some(number) <= key.skipped_until && !key.versions.contains_key(&number);
        if is_skipped && number > key.min_decryption_version {
            return Err(Error::invalid(format!(
                "version {number} was skipped after a promotion: name the oldest version that is still needed"
            )));
        }
        key.min_decryption_version = number.max(1);
    }
    if let Some(number) = version("min_encryption_version", "encryption")? {
        key.min_encryption_version = number;
    }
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
    if let Some(allowed) = fields::boolean(body, "deletion_allowed")? {
        key.deletion_allowed = allowed;
    }
    key.exportable |= fields::boolean(body, "exportable")?.unwrap_or(false);
    key.allow_plaintext_backup |= fields::boolean(body, "allow_plaintext_backup")?.unwrap_or(false);
    if let Some(period_s) = auto_rotate_period(body)? {
        key.auto_rotate_period_s = period_s;
    }
    let mut plan = changed(ctx, mount, found.revision, key)?;
    plan.reply.warnings = warnings;
    Ok(plan)
}

/// `POST keys/NAME/rotate`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or it may not be rotated.
pub fn rotate(ctx: &mut Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let found = key::load(ctx, mount, name)?.ok_or_else(|| Error::invalid("key not found"))?;
    let mut key = found.key.clone();
    key.rotate(ctx)?;
    let has_skipped = key.skipped_until != found.key.skipped_until;
    let mut plan = changed(ctx, mount, found.revision, key)?;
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
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let found = key::load(ctx, mount, name)?.ok_or_else(|| Error::invalid("invalid key name"))?;
    let mut key = found.key.clone();
    let wanted = fields::integer(body, "min_available_version")?;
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
    changed(ctx, mount, found.revision, key)
}

/// `DELETE keys/NAME/soft-delete` and `POST keys/NAME/soft-delete-restore`.
pub fn set_soft_deleted(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    aside: bool,
) -> Result<Plan, Error> {
    let found = key::load(ctx, mount, name)?.ok_or(Error::NotFound)?;
    let mut key = found.key.clone();
    if key.soft_deleted == aside {
        let was = if aside {
            "key was already marked as soft deleted"
        } else {
            "key was not marked as soft deleted"
        };
        let mut reply = Reply::json(&show(&found, &[])?);
        reply.warnings.push(was.to_owned());
        return Ok(reply.into());
    }
    key.soft_deleted = aside;
    changed(ctx, mount, found.revision, key)
}

/// `DELETE keys/NAME`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or it may not be deleted.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let found = key::load(ctx, mount, name)?;
    let found = found.ok_or_else(|| Error::invalid("could not delete key; not found"))?;
    if !found.key.deletion_allowed {
        return Err(Error::invalid(format!(
            "deletion is not allowed for this key: set deletion_allowed at keys/{name}/config first"
        )));
    }
    let mut txn: Txn = mount.guarded_txn(ctx);
    let at = key::record_key(ctx.barrier, mount, name);
    txn.require(at.clone(), found.revision);
    txn.delete(at);
    schedule::note(ctx, &mut txn, mount, name, None)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
