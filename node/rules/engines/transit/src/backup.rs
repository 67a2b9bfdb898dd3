//! `backup/` and `restore`: a key with all of its versions as one string, in the format of OpenBao and Vault.
//!
//! The format is the JSON that Go produces from those servers' structs: it has their field names, numbers for
//! key types, and the large integers of keys as decimal numbers.

use std::str::FromStr as _;

use ::rsa::BoxedUint;
use ::rsa::traits::{PrivateKeyParts as _, PublicKeyParts as _};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::backend::importable::Importable;
use conclave_kernel::hold::Hold;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, fields, format};
use conclave_keys::key_type::{Family, KeyType};
use conclave_keys::material::Material;
use conclave_keys::{ec, rsa};
use conclave_proto::log::Txn;
use conclave_schema::{Choice, Deferred, OneOf, Payload, Request, Response};
use serde_json::{Map, Number, Value, json};
use zeroize::Zeroizing;

use crate::key::{self, Key, Mark, Version};
use crate::{import, text};

/// The numbers of the key derivation functions in a backup.
const COUNTER_KDF: u64 = 0;
const HKDF: u64 = 1;
/// The version of the method by which convergent encryption derives its nonces.
const CONVERGENT_VERSION: u64 = 3;
const CONTEXT_NONCES_VERSION: u64 = 2;
const NS_PER_S: u64 = 1_000_000_000;
/// Vault's type number for HMAC keys. OpenBao gives HMAC keys another number, and uses this one for
/// XChaCha20, which Vault lacks.
const VAULT_HMAC: u64 = 11;
/// Go's zero time.
const NO_TIME: &str = "0001-01-01T00:00:00Z";

/// Imports a key from the storage of another server, which stores it in the form of a backup.
pub const IMPORT: Importable = Importable {
    pattern: "keys/{name}",
    writes: &["restore/{name}", "keys/{name}/config"],
    state: Some(|ctx, mount, name| {
        let Some(mut key) = key::load(ctx, mount, name)?.map(|found| found.key.clone()) else {
            return Ok(None);
        };
        // Taking a backup must not count as a change of the key.
        key.backed_up = None;
        Ok(Some(json!(key)))
    }),
    plan: take_over,
};

/// Imports only the versions of a key whose settings were changed in this cluster. The settings stay, and the
/// other server's new ciphertexts can be decrypted here.
pub const IMPORT_VERSIONS: Importable =
    Importable { pattern: "keys/{name}/versions", state: None, plan: take_versions, ..IMPORT };

#[derive(Request)]
pub struct BackupQuery {
    /// Which server will restore it. Default: `openbao`, which suits Conclave.
    format: OneOf<BackupFormat>,
}

/// The server for which a backup is written.
#[derive(Clone, Copy, Choice)]
enum BackupFormat {
    #[api(rename = "openbao")]
    OpenBao,
    Vault,
}

#[derive(Response)]
pub struct Backup {
    backup: Zeroizing<String>,
}

/// The handler decodes `backup`, since a damaged one is refused with another status than other fields.
#[derive(Request)]
#[api(ignored = "name")]
pub struct RestoreRequest<'a> {
    /// What `backup` has returned.
    #[api(required, secret)]
    backup: Option<&'a Value>,
    /// Replace a key of the same name.
    force: Deferred<bool>,
}

/// Converts an invalid-request error into one with status 500. Vault refuses backups and restores with that
/// status, and its clients recognize these refusals by it.
fn as_vault(error: Error) -> Error {
    match error {
        Error::Invalid(message) => Error::Unresolved(message),
        error => error,
    }
}

/// `backup/NAME`: returns a backup of the key, and records that on the key. `?format=vault` is needed for
/// HMAC keys, the one type that Vault numbers differently.
///
/// # Errors
/// [`Error::Unresolved`]: there is no such key, or it must not be exported.
pub fn backup(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan<Backup>, Error> {
    let name = request.param("name");
    let found =
        key::load(ctx, mount, name)?.ok_or_else(|| Error::Unresolved(format!("key {name:?} not found")))?;
    let mut key = found.key.clone();
    key.expect_usable().map_err(as_vault)?;
    if !key.exportable {
        return Err(Error::Unresolved(
            "exporting is disallowed on the policy: set exportable at the key's config".to_owned(),
        ));
    }
    if !key.allow_plaintext_backup {
        return Err(Error::Unresolved(
            "plaintext backup is disallowed on the policy: set allow_plaintext_backup at the key's config"
                .to_owned(),
        ));
    }

    key.backed_up = Some(Mark { at_ms: ctx.now_ms, version: key.latest_version });
    let BackupQuery { format } = BackupQuery::parse(&request.query.first_fields())?;
    let (number, warning) = type_number(key.key_type, &format)?;
    let text = Zeroizing::new(written(&key, number)?.to_string());

    let txn = key::put(ctx, mount, found.revision, &key)?;
    let mut reply = Reply::of(&Backup { backup: text::encode(text.as_bytes()) });
    reply.warnings.extend(warning.map(str::to_owned));
    Ok(Plan { txn, reply })
}

/// Returns the number of a key type for the server that `format` names. Also returns a warning if `format` is
/// empty and Vault would misread the number.
fn type_number(
    key_type: KeyType,
    format: &OneOf<BackupFormat>,
) -> Result<(u64, Option<&'static str>), Error> {
    const NOT_IN_VAULT: &str =
        "Vault has no keys of type xchacha20-poly1305: it would take this backup for an HMAC key";
    const ASK_FOR_VAULT: &str =
        "Vault numbers HMAC keys otherwise: to restore this key there, read the backup with format=vault";

    let server = format
        .known_or(BackupFormat::OpenBao)
        .ok_or_else(|| Error::invalid("format must be openbao or vault"))?;
    match (server, key_type) {
        (BackupFormat::Vault, KeyType::Hmac) => Ok((VAULT_HMAC, None)),
        (BackupFormat::Vault, KeyType::XChaCha20Poly1305) => Err(Error::invalid(NOT_IN_VAULT)),
        (_, KeyType::Hmac) if format.is_empty() => Ok((key_type.number(), Some(ASK_FOR_VAULT))),
        (_, KeyType::XChaCha20Poly1305) if format.is_empty() => Ok((key_type.number(), Some(NOT_IN_VAULT))),
        _ => Ok((key_type.number(), None)),
    }
}

/// Parses the key type of a backup from Vault or OpenBao. The number that both use differently means HMAC if
/// the key has a size, because only HMAC keys have one.
fn type_in(policy: &Value) -> Result<KeyType, Error> {
    // The oldest keys have no type.
    let number = policy.get("type").map_or(Some(0), Value::as_u64);
    if number == Some(VAULT_HMAC) && policy["key_size"].as_u64().is_some_and(|size| size > 0) {
        return Ok(KeyType::Hmac);
    }
    let key_type = KeyType::ALL.into_iter().find(|key_type| Some(key_type.number()) == number);
    key_type.ok_or_else(|| {
        malformed(
            "its key type is not supported: decrypt its data on the other server, and use a new key here",
        )
    })
}

/// `restore` and `restore/NAME`.
///
/// # Errors
/// [`Error::Unresolved`]: the input is not a backup, or there is a key of this name.
pub fn restore(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RestoreRequest<'static>>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    let request = RestoreRequest::parse(payload.json())?;
    if request.backup.is_none_or(|backup| backup.is_null() || backup == "") {
        return Err(Error::invalid("'backup' must be supplied"));
    }

    let mut key = given(ctx, name, &request).map_err(as_vault)?;
    key.restored = Some(Mark { at_ms: ctx.now_ms, version: key.latest_version });
    let present = key::load(ctx, mount, &key.name)?;
    if present.is_some() && !request.force.get()? {
        return Err(Error::Unresolved(format!("key {:?} already exists", key.name)));
    }

    let mut reply = Reply::no_content();
    if let Some(present) =
        present.as_ref().map(|present| &present.key).filter(|present| is_later_state(present, &key))
    {
        // Keep the newer versions. Otherwise the next rotation would reuse one of their numbers for another
        // key.
        reply.warnings.push(format!(
            "the backup ends with version {}: the key keeps its newer versions",
            key.latest_version
        ));
        key.add_versions(present);
    }

    let revision = present.map_or(0, |present| present.revision);
    Ok(Plan { txn: key::put(ctx, mount, revision, &key)?, reply })
}

/// Parses the key in the request's field `backup`, and renames it to `name` unless that is empty.
fn given(ctx: &Context<'_>, name: &str, request: &RestoreRequest<'_>) -> Result<Key, Error> {
    let document: Value =
        serde_json::from_slice(&text::bytes(request.backup.unwrap_or(&Value::Null), "backup")?)
            .map_err(|_| malformed("it is not a backup of a key"))?;
    let mut key = read(ctx, &document)?;
    if !name.is_empty() {
        name.clone_into(&mut key.name);
    }
    key::check_name(&key.name)?;
    Ok(key)
}

/// Plans the import of a key. Unlike a forced restore, an import never replaces a different key, and keeps
/// the versions that were added in this cluster.
fn take_over(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Txn, Error> {
    let mut key = given(ctx, name, &RestoreRequest::parse(body)?)?;
    let present = key::load(ctx, mount, name)?;
    if let Some(present) = present.as_ref().map(|present| &present.key) {
        if !present.agrees_with(&key) {
            return Err(Error::invalid(
                "it has other versions here, and replacing it would lose what they have encrypted. Decrypt that data \
                 first, then delete the key here, and import again with -overwrite -only=MOUNT/keys/NAME",
            ));
        }

        // Versions that were trimmed here must not come back.
        if present.min_available_version > key.min_available_version {
            key.min_available_version = present.min_available_version;
            key.min_decryption_version = key.min_decryption_version.max(key.min_available_version);
            key.min_encryption_version = key.min_encryption_version.max(key.min_decryption_version);
            key.versions = key.versions.split_off(&key.min_available_version);
        }

        key.add_versions(present);
        key.exportable |= present.exportable;
        key.allow_plaintext_backup |= present.allow_plaintext_backup;
    }

    put_imported(ctx, mount, present.map_or(0, |present| present.revision), &key)
}

/// Adds the versions of an imported backup to the existing key, whose settings stay.
fn take_versions(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Txn, Error> {
    let given = given(ctx, name, &RestoreRequest::parse(body)?)?;
    let present = key::load(ctx, mount, name)?.filter(|present| present.key.agrees_with(&given));
    let present =
        present.ok_or_else(|| Error::invalid("they are versions of another key than the one here"))?;
    let mut key = present.key.clone();
    key.add_versions(&given);
    put_imported(ctx, mount, present.revision, &key)
}

/// Writes an imported key. If the key rotates automatically, the mount is put on hold, because the other
/// server may still rotate the key too.
fn put_imported(ctx: &mut Context<'_>, mount: &Mount, revision: u64, key: &Key) -> Result<Txn, Error> {
    let mut txn = key::put(ctx, mount, revision, key)?;
    if key.due_ms().is_some() {
        Hold::add_imported(ctx, &mut txn, mount.uuid())?;
    }
    Ok(txn)
}

/// Whether `present` is the same key as `backup`, and has been rotated since.
///
/// `present` must also allow backups itself. Otherwise a backup that was forged from a public key would make
/// the private versions exportable.
fn is_later_state(present: &Key, backup: &Key) -> bool {
    present.exportable
        && present.allow_plaintext_backup
        && present.latest_version > backup.latest_version
        && present.versions.contains_key(&backup.latest_version)
        && present.agrees_with(backup)
}

fn malformed(why: &str) -> Error {
    Error::invalid(format!("the backup cannot be restored: {why}"))
}

/// Converts a big-endian integer of any size into a JSON number.
fn number(bytes: &[u8]) -> Result<Value, Error> {
    let digits = BoxedUint::from_be_slice_vartime(bytes).to_string_radix_vartime(10);
    let number = Number::from_str(&digits);
    number.map(Value::Number).map_err(|_| Error::Corrupt("a key of transit is malformed".to_owned()))
}

/// Builds the backup document of a key.
fn written(key: &Key, type_number: u64) -> Result<Value, Error> {
    let mark = |mark: Option<Mark>| {
        mark.map(|mark| json!({ "time": time_text(mark.at_ms), "version": mark.version }))
    };

    let mut keys = Map::new();
    let mut archived = Vec::new();
    for at in key.min_available_version..=key.latest_version {
        let entry = key.versions.get(&at).map(|version| entry(key, version)).transpose()?;
        if entry.is_none() && at > key.skipped_until.unwrap_or(0) {
            return Err(Error::invalid(format!(
                "a backup cannot skip version {at}, which was trimmed: restore it from the trash too, or trim the key again"
            )));
        }
        if let Some(entry) = entry.clone().filter(|_| at >= key.min_decryption_version) {
            keys.insert(at.to_string(), entry);
        }
        // A version's position in the archive follows from its number, so missing versions need an empty
        // entry. This includes the number 0 of an untrimmed key, since versions begin with 1.
        archived.push(entry.unwrap_or_else(no_entry));
    }

    Ok(json!({
        "policy": {
            "name": key.name,
            "type": type_number,
            "keys": keys,
            "derived": key.derived,
            "kdf": if key.derived && !key.has_counter_kdf { HKDF } else { COUNTER_KDF },
            "convergent_encryption": key.convergent,
            "convergent_version": if key.convergent { -1 } else { 0 },
            "exportable": key.exportable,
            "min_decryption_version": key.min_decryption_version,
            "min_encryption_version": key.min_encryption_version,
            "latest_version": key.latest_version,
            "archive_version": key.latest_version,
            "archive_min_version": key.min_available_version,
            "min_available_version": key.min_available_version,
            "deletion_allowed": key.deletion_allowed,
            "backup_info": mark(key.backed_up),
            "restore_info": mark(key.restored),
            "allow_plaintext_backup": key.allow_plaintext_backup,
            "version_template": "",
            "storage_prefix": "",
            "auto_rotate_period": key.auto_rotate_period_s.saturating_mul(NS_PER_S),
            "Imported": key.imported,
            "AllowImportedKeyRotation": key.allow_rotation,
            "soft_deleted": key.soft_deleted,
            "key_size": if key.key_type == KeyType::Hmac { key.key_size } else { 0 },
        },
        "archived_keys": { "keys": archived },
    }))
}

/// Returns the entry of a version that does not exist, with Go's zero values.
fn no_entry() -> Value {
    json!({
        "key": null, "hmac_key": null, "time": NO_TIME, "ec_x": null, "ec_y": null, "ec_d": null, "rsa_key": null,
        "rsa_public_key": null, "public_key": "", "convergent_version": 0, "creation_time": 0, "certificate_chain": null,
        "external_key_ref": "",
    })
}

/// Builds the entry of one version in a backup.
fn entry(key: &Key, version: &Version) -> Result<Value, Error> {
    let mut document = no_entry();
    let material = &version.material;
    let key_type = key.key_type;
    document["hmac_key"] = text::encode(&version.hmac).as_str().into();
    document["time"] = time_text(version.created_ms).into();
    document["creation_time"] = (version.created_ms / 1_000).into();
    if key.convergent {
        document["convergent_version"] =
            if version.has_context_nonces { CONTEXT_NONCES_VERSION } else { CONVERGENT_VERSION }.into();
    }
    if !version.certificates.is_empty() {
        document["certificate_chain"] = version.certificates.iter().map(|der| BASE64.encode(der)).collect();
    }

    match key_type.family() {
        Family::Aead | Family::Hmac => document["key"] = text::encode(material.secret()).as_str().into(),
        Family::Ed25519 => {
            document["public_key"] = material.public_text(key_type)?.into();
            if material.has_secret() {
                let pair = Zeroizing::new([material.secret(), material.public()].concat());
                document["key"] = text::encode(&pair).as_str().into();
            }
        }
        Family::Ec => {
            document["public_key"] = material.public_text(key_type)?.into();
            // The public key is an uncompressed point: one tag byte, then x and y of equal length.
            let (x, y) = material.public()[1..].split_at(material.public().len() / 2);
            (document["ec_x"], document["ec_y"]) = (number(x)?, number(y)?);
            if material.has_secret() {
                document["ec_d"] = number(material.secret())?;
            }
        }
        Family::Rsa => {
            let public = rsa::public(material.public())?;
            let n = number(&public.n_bytes())?;
            let e = number(&public.e_bytes())?;
            document["rsa_public_key"] = json!({ "N": n, "E": e });
            if material.has_secret() {
                let secret = rsa::private(material.secret())?;
                let primes = secret.primes().iter().map(|prime| number(&prime.to_be_bytes()));
                let primes = primes.collect::<Result<Vec<Value>, Error>>()?;
                document["rsa_key"] =
                    json!({ "N": n, "E": e, "D": number(&secret.d().to_be_bytes())?, "Primes": primes });
            }
        }
    }
    Ok(document)
}

/// Reads a backup from Conclave, OpenBao or Vault.
fn read(ctx: &Context<'_>, document: &Value) -> Result<Key, Error> {
    let policy = &document["policy"];
    let name = policy["name"].as_str().ok_or_else(|| malformed("it is not a backup of a key"))?;
    let key_type = type_in(policy)?;
    let flag = |name: &str| policy[name].as_bool().unwrap_or(false);
    let version = |name: &str| {
        let number = policy[name].as_u64().unwrap_or_default();
        u32::try_from(number).map_err(|_| malformed("a version is too large"))
    };
    if !matches!(policy["version_template"].as_str(), None | Some("")) {
        return Err(malformed("a custom version_template is not supported"));
    }

    let mut key = Key::new(name, key_type);
    key.derived = flag("derived");
    key.convergent = flag("convergent_encryption");
    let kdf = policy["kdf"].as_u64().unwrap_or(COUNTER_KDF);
    key.has_counter_kdf =
        key.derived && kdf == COUNTER_KDF && !key.convergent && key_type.family() == Family::Aead;
    if key.derived && kdf != HKDF && !key.has_counter_kdf {
        return Err(malformed("its key derivation is obsolete and not supported"));
    }

    key.exportable = flag("exportable");
    key.allow_plaintext_backup = flag("allow_plaintext_backup");
    key.deletion_allowed = flag("deletion_allowed");
    key.soft_deleted = flag("soft_deleted");
    key.imported = flag("Imported");
    key.allow_rotation = flag("AllowImportedKeyRotation");
    key.auto_rotate_period_s = policy["auto_rotate_period"].as_u64().unwrap_or_default() / NS_PER_S;
    key.min_decryption_version = version("min_decryption_version")?.max(1);
    key.min_encryption_version = version("min_encryption_version")?;
    key.min_available_version = version("min_available_version")?;
    key.latest_version = version("latest_version")?;
    key.key_size =
        policy["key_size"].as_u64().and_then(|size| usize::try_from(size).ok()).unwrap_or_default();
    key.backed_up = mark(&policy["backup_info"]);
    key.restored = mark(&policy["restore_info"]);
    key.check()?;

    // Each version comes from the policy's own keys, or else from the archive.
    let archived = document["archived_keys"]["keys"].as_array();
    for at in key.min_available_version.max(1)..=key.latest_version {
        let place = usize::try_from(at - key.min_available_version).unwrap_or(usize::MAX);
        let current = policy["keys"].get(at.to_string());
        let entry = current.or_else(|| archived.and_then(|entries| entries.get(place)));
        let entry = entry.ok_or_else(|| malformed("a version of the key is missing"))?;
        // An empty entry stands for a number that was skipped after a promotion.
        if at < key.latest_version && *entry == no_entry() {
            key.skipped_until = Some(at);
            continue;
        }
        ctx.view.spend(key_type.steps())?;
        let version = read_entry(&key, policy, entry)?;
        key.versions.insert(at, version);
    }

    if key.versions.is_empty() || key.min_decryption_version > key.latest_version {
        return Err(malformed("it has no usable version"));
    }
    let has_old_method =
        key.has_counter_kdf || key.versions.values().any(|version| version.has_context_nonces);
    if has_old_method && ctx.view.format() < format::HISTORY {
        return Err(malformed("its method of derivation needs all nodes to be upgraded first"));
    }
    Ok(key)
}

/// Parses `backup_info` or `restore_info`. Returns `None` if the key was never backed up or restored.
fn mark(document: &Value) -> Option<Mark> {
    let version = u32::try_from(document["version"].as_u64()?).ok()?;
    Some(Mark { at_ms: moment_ms(&document["time"])?, version })
}

fn moment_ms(document: &Value) -> Option<u64> {
    let moment: jiff::Timestamp = document.as_str()?.parse().ok()?;
    u64::try_from(moment.as_millisecond()).ok()
}

/// Parses the entry of one version in a backup.
fn read_entry(key: &Key, policy: &Value, entry: &Value) -> Result<Version, Error> {
    let key_type = key.key_type;
    let bytes = |name: &str| text::decode(entry[name].as_str().unwrap_or_default(), name);
    let refused = || malformed("a version of the key is damaged");

    // Old keys name the method once, in the policy, for all their versions.
    let method =
        [entry, policy].iter().find_map(|of| of["convergent_version"].as_u64().filter(|method| *method > 0));
    if key.convergent && !matches!(method, Some(CONVERGENT_VERSION | CONTEXT_NONCES_VERSION)) {
        return Err(malformed("its version of convergent encryption is obsolete and not supported"));
    }

    let material = match key_type.family() {
        Family::Aead | Family::Hmac => {
            Material::imported(key_type, &bytes("key")?).ok_or_else(|| import::refused(key_type))?
        }
        Family::Ed25519 => match bytes("key")?.get(..32) {
            Some(seed) => Material::of_secret(key_type, Zeroizing::new(seed.to_vec()))?,
            None => Material::of_public(&bytes("public_key")?),
        },
        Family::Ec => read_ec(key_type, entry).ok_or_else(refused)?,
        Family::Rsa => read_rsa(key_type, entry).ok_or_else(refused)?,
    };
    let hmac = if key_type == KeyType::Hmac { material.secret().to_vec().into() } else { bytes("hmac_key")? };

    let chain = entry["certificate_chain"].as_array().into_iter().flatten();
    let certificates =
        chain.map(|der| BASE64.decode(der.as_str().unwrap_or_default()).map_err(|_| refused()));
    Ok(Version {
        created_ms: moment_ms(&entry["time"])
            .or_else(|| fields::moment_ms_of(&entry["creation_time"]))
            .unwrap_or_default(),
        has_context_nonces: key.convergent && method == Some(CONTEXT_NONCES_VERSION),
        material,
        hmac,
        certificates: certificates.collect::<Result<_, _>>()?,
    })
}

/// Converts a JSON number of any size into big-endian bytes, padded with leading zeros to `length`.
fn bytes_of(value: &Value, length: usize) -> Option<Zeroizing<Vec<u8>>> {
    let Value::Number(number) = value else { return None };
    let number = BoxedUint::from_str_radix_vartime(&number.to_string(), 10).ok()?;
    let bytes = Zeroizing::new(number.to_be_bytes_trimmed_vartime().to_vec());
    let missing = length.checked_sub(bytes.len())?;
    Some(Zeroizing::new([&vec![0; missing][..], &bytes].concat()))
}

fn read_ec(key_type: KeyType, entry: &Value) -> Option<Material> {
    let length = ec::scalar_bytes(key_type);
    if !entry["ec_d"].is_null() {
        return Material::of_secret(key_type, bytes_of(&entry["ec_d"], length)?).ok();
    }

    let x = bytes_of(&entry["ec_x"], length)?;
    let y = bytes_of(&entry["ec_y"], length)?;
    let public = [&[0x04][..], &x, &y].concat();
    // Checks that the point is on the curve.
    ec::public_der(key_type, &public).ok()?;
    Some(Material::of_public(&public))
}

fn read_rsa(key_type: KeyType, entry: &Value) -> Option<Material> {
    let number = |value: &Value| match value {
        Value::Number(number) => BoxedUint::from_str_radix_vartime(&number.to_string(), 10).ok(),
        _ => None,
    };
    let secret = &entry["rsa_key"];
    if secret.is_null() {
        let public = &entry["rsa_public_key"];
        let public = ::rsa::PublicKey::new(number(&public["N"])?, number(&public["E"])?).ok()?;
        let der = rsa::public_der(&public).ok()?;
        rsa::public_in(key_type, &der)?;
        return Some(Material::of_public(&der));
    }

    let primes = secret["Primes"].as_array()?.iter().map(number).collect::<Option<Vec<_>>>()?;
    let key = ::rsa::PrivateKey::from_primes(primes, number(&secret["E"])?).ok()?;
    let der = rsa::secret_der(&key).ok()?;
    rsa::private_in(key_type, &der)?;
    Material::of_secret(key_type, der).ok()
}
