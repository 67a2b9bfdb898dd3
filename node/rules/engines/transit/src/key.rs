//! A named key with all of its versions: its stored form, and its cached form that operations use.
//!
//! All versions of a key are in one record, which is what limits their number. A node keeps parsed keys until
//! they change, in one cache for all mounts.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use conclave_faults::{Bug, planted};
use conclave_kernel::object::fingerprint;
use conclave_kernel::{Barrier, Context, Error, Mount, fields, promotion, stored};
use conclave_keys::key_type::{Family, KeyType};
use conclave_keys::material::Material;
use conclave_keys::prepared::PreparedKey;
use conclave_keys::{encoded, pem};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{KEY_RECORDS, WRAPPING_KEY_RECORDS, schedule};

/// The version of the record's format. Fields that were added later have defaults, and did not change it.
const FORMAT: u32 = 1;
/// Longest name, in bytes.
const NAME_BYTES_MAX: usize = 256;
/// How many version numbers a promoted site skips, because the old site may have used them.
const SKIPPED_VERSIONS: u32 = 100;

/// The stored form of a key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Key {
    format: u32,
    pub name: String,
    pub key_type: KeyType,
    /// Whether a separate key is derived for each context.
    pub derived: bool,
    /// Whether derivation uses Vault's first method, HMAC in counter mode, instead of HKDF. Since format 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_counter_kdf: bool,
    /// Whether equal plaintexts give equal ciphertexts.
    pub convergent: bool,
    pub exportable: bool,
    pub allow_plaintext_backup: bool,
    pub deletion_allowed: bool,
    pub soft_deleted: bool,
    /// Whether the key was imported. A rotation clears this, because it generates the new version here.
    pub imported: bool,
    pub allow_rotation: bool,
    /// The time between automatic rotations, or 0 if the key is only rotated manually.
    pub auto_rotate_period_s: u64,
    pub min_decryption_version: u32,
    /// The oldest version that a request may encrypt or sign with. With 0, only `min_decryption_version` limits the
    /// version.
    pub min_encryption_version: u32,
    /// The versions below this number were trimmed.
    pub min_available_version: u32,
    pub latest_version: u32,
    /// The highest version number that was skipped after a promotion, because the old site may have used it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped_until: Option<u32>,
    /// The size of an HMAC key, in bytes.
    pub key_size: usize,
    pub backed_up: Option<Mark>,
    pub restored: Option<Mark>,
    pub versions: BTreeMap<u32, Version>,
}

/// The time of a backup or restore of a key, and the key's latest version at that time.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Mark {
    pub at_ms: u64,
    pub version: u32,
}

/// One version of a key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Version {
    pub created_ms: u64,
    pub material: Material,
    /// The key for HMACs. Keys of every type have one.
    #[serde(with = "encoded")]
    pub hmac: Zeroizing<Vec<u8>>,
    /// The certificate chain of the version's public key, in DER, with the leaf certificate first.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "encoded::list")]
    pub certificates: Vec<Vec<u8>>,
    /// Whether this version uses version 2 of Vault's convergent encryption, in which the context itself is
    /// the key for nonces. Since format 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_context_nonces: bool,
}

impl Version {
    /// Returns a fingerprint that distinguishes this version from other keys. It does not change when the
    /// private key is imported for a version that had only the public key.
    pub fn identity(&self) -> [u8; 32] {
        match &self.material {
            Material::Pair { public, .. } => fingerprint(&public.as_slice()),
            Material::Shared { secret } => fingerprint(&secret.as_slice()),
        }
    }

    /// Returns the version's certificates as PEM, or an empty string if it has none.
    pub fn certificate_chain(&self) -> String {
        let chain = self.certificates.iter().map(|der| pem::write("CERTIFICATE", der));
        chain.collect::<String>().trim_end().to_owned()
    }
}

/// A key with a cache of its versions in the form that operations use. Each revision of the key's record is
/// loaded once, and then shared between requests.
pub struct LoadedKey {
    pub key: Key,
    pub revision: u64,
    prepared: BTreeMap<u32, OnceLock<PreparedKey>>,
}

impl Key {
    pub fn new(name: &str, key_type: KeyType) -> Self {
        Self {
            format: FORMAT,
            name: name.to_owned(),
            key_type,
            derived: false,
            has_counter_kdf: false,
            convergent: false,
            exportable: false,
            allow_plaintext_backup: false,
            deletion_allowed: false,
            soft_deleted: false,
            imported: false,
            allow_rotation: false,
            auto_rotate_period_s: 0,
            min_decryption_version: 1,
            min_encryption_version: 0,
            min_available_version: 0,
            latest_version: 0,
            skipped_until: None,
            key_size: 0,
            backed_up: None,
            restored: None,
            versions: BTreeMap::new(),
        }
    }

    /// Checks that the key's type supports its settings for derivation and convergent encryption.
    pub fn check(&self) -> Result<(), Error> {
        let name = self.key_type.name();
        if self.convergent && !self.derived {
            return Err(Error::invalid("convergent encryption requires derivation to be enabled"));
        }
        if self.derived && !self.key_type.derives() {
            return Err(Error::invalid(format!("key derivation is not supported for keys of type {name}")));
        }
        if self.convergent && self.key_type.family() != Family::Aead {
            return Err(Error::invalid(format!(
                "convergent encryption is not supported for keys of type {name}"
            )));
        }
        Ok(())
    }

    /// Adds a version, which becomes the latest.
    pub fn push(&mut self, version: Version) {
        if planted::is(Bug::OldVersionForgotten) {
            self.versions.pop_first();
        }
        self.latest_version += 1;
        self.versions.insert(self.latest_version, version);
    }

    /// Skips the version numbers that the old site may have used, if this site was promoted after the latest
    /// version was created. Call it before adding a version: if one number stood for two keys, one site's
    /// ciphertexts would be lost.
    pub fn skip_versions_of_old_site(&mut self, ctx: &Context<'_>) -> Result<(), Error> {
        let promoted_ms = promotion::time_ms(ctx.view)?;
        if self.versions.get(&self.latest_version).is_some_and(|latest| latest.created_ms < promoted_ms) {
            self.latest_version += SKIPPED_VERSIONS;
            self.skipped_until = Some(self.latest_version);
        }
        Ok(())
    }

    /// Adds a version that is generated here.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the key was soft-deleted, or imported without `allow_rotation`. [`Error::View`]:
    /// generating the version takes too long.
    pub fn rotate(&mut self, ctx: &mut Context<'_>) -> Result<(), Error> {
        self.check_usable()?;
        if self.imported && !self.allow_rotation {
            return Err(Error::invalid(format!("imported key {} does not allow rotation", self.name)));
        }

        let material = Material::generate(ctx, self.key_type, self.key_size)?;
        let hmac = match &material {
            Material::Shared { secret } if self.key_type == KeyType::Hmac => secret.clone(),
            _ => random_secret(ctx),
        };

        self.imported = false;
        self.skip_versions_of_old_site(ctx)?;
        self.push(Version {
            created_ms: ctx.now_ms,
            material,
            hmac,
            certificates: Vec::new(),
            has_context_nonces: false,
        });
        Ok(())
    }

    /// Whether `self` and `other` can be two states of the same key, so that no version number stands for two
    /// different keys.
    pub fn agrees_with(&self, other: &Self) -> bool {
        let has_same_algorithm = self.key_type == other.key_type
            && self.derived == other.derived
            && self.convergent == other.convergent
            && self.has_counter_kdf == other.has_counter_kdf;
        let version_agrees = |(number, own): (&u32, &Version)| {
            other.versions.get(number).is_none_or(|theirs| theirs.identity() == own.identity())
        };

        has_same_algorithm
            && self.versions.iter().all(version_agrees)
            && !self.was_created_after(other)
            && !other.was_created_after(self)
    }

    /// Whether `self` is a different key that was created later under the name of `other`. Trimming may have left no
    /// common version to compare. So the times are compared: within one key, a lower version is never younger than a
    /// higher one.
    fn was_created_after(&self, other: &Self) -> bool {
        let Some((own_number, own_newest)) = self.versions.last_key_value() else { return false };
        let Some((other_number, other_oldest)) = other.versions.first_key_value() else { return false };
        own_number < other_number && own_newest.created_ms > other_oldest.created_ms
    }

    /// Adds the versions and private keys that only `other` has, except for versions that were trimmed from
    /// this key.
    pub fn add_versions(&mut self, other: &Self) {
        for (number, version) in other.versions.range(self.min_available_version..) {
            let own = self.versions.entry(*number).or_insert_with(|| version.clone());
            if !own.material.has_secret() {
                own.material = version.material.clone();
            }
        }

        self.latest_version = self.latest_version.max(other.latest_version);
        self.skipped_until = self.skipped_until.max(other.skipped_until);
    }

    /// Returns when the key is due for automatic rotation, or `None` if it is not rotated automatically.
    pub fn due_ms(&self) -> Option<u64> {
        let may_rotate = !self.soft_deleted && (!self.imported || self.allow_rotation);
        if self.auto_rotate_period_s == 0 || !may_rotate {
            return None;
        }

        let latest = self.versions.get(&self.latest_version)?;
        Some(latest.created_ms.saturating_add(self.auto_rotate_period_s.saturating_mul(1_000)))
    }

    /// Refuses a key that was soft-deleted.
    pub fn check_usable(&self) -> Result<(), Error> {
        if self.soft_deleted { Err(Error::invalid("refusing to use soft-deleted key")) } else { Ok(()) }
    }

    /// Returns the version `number`, or an error if it never existed or was trimmed.
    pub fn version(&self, number: u32) -> Result<&Version, Error> {
        self.versions.get(&number).ok_or_else(|| Error::unknown_item("no such key version"))
    }
}

impl LoadedKey {
    pub fn new(key: Key, revision: u64) -> Self {
        let prepared = key.versions.keys().map(|number| (*number, OnceLock::new())).collect();
        Self { key, revision, prepared }
    }

    /// Returns the version `number` in the form that operations use. It is prepared on first use, and then
    /// cached.
    pub fn prepared(&self, number: u32) -> Result<&PreparedKey, Error> {
        let version = self.key.version(number)?;
        let cell = self.prepared.get(&number).ok_or_else(stored::unknown)?;
        if let Some(prepared) = cell.get() {
            return Ok(prepared);
        }

        let prepared = PreparedKey::of(self.key.key_type, &version.material)?;
        Ok(cell.get_or_init(|| prepared))
    }
}

/// Generates a symmetric key of 32 bytes.
pub fn random_secret(ctx: &mut Context<'_>) -> Zeroizing<Vec<u8>> {
    let mut bytes = Zeroizing::new(vec![0; 32]);
    ctx.rng.fill_bytes(&mut bytes);
    bytes
}

/// Refuses a name that no key can have.
pub fn check_name(name: &str) -> Result<(), Error> {
    if name.len() <= NAME_BYTES_MAX && fields::is_name(name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a key's name must consist of letters, digits, '_', '-' and '.', begin and end with a letter, a digit \
         or '_', and have at most {NAME_BYTES_MAX} bytes"
    )))
}

/// Returns the storage prefix of the keys that clients have created in a mount.
pub fn prefix(barrier: &Barrier, mount: &Mount) -> Vec<u8> {
    KEY_RECORDS.key(barrier, mount.uuid(), &[])
}

pub fn record_key(barrier: &Barrier, mount: &Mount, name: &str) -> Vec<u8> {
    let record_type = if name.starts_with('/') { &WRAPPING_KEY_RECORDS } else { &KEY_RECORDS };
    record_type.key(barrier, mount.uuid(), &[name])
}

/// Loads the key `name`, if it exists. The view caches the result until the record changes.
pub fn load(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<Arc<LoadedKey>>, Error> {
    let storage_key = record_key(ctx.barrier, mount, name);
    let found = ctx.view.opened(&storage_key, &mut || {
        let found = stored::load::<Key>(ctx.view, ctx.barrier, &storage_key, 0)?;
        let Some(found) = found else { return Ok(None) };
        if found.value.format != FORMAT {
            return Err(stored::unknown());
        }
        Ok(Some((found.revision, Arc::new(LoadedKey::new(found.value, found.revision)) as _)))
    })?;

    found.map(|(_, value)| value.downcast::<LoadedKey>().map_err(|_| stored::unknown())).transpose()
}

/// Like [`load`], for operations that need a usable key.
///
/// # Errors
/// [`Error::Invalid`]: the key does not exist, or was soft-deleted.
pub fn load_usable(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Arc<LoadedKey>, Error> {
    let loaded = load(ctx, mount, name)?.ok_or_else(|| Error::unknown_item("encryption key not found"))?;
    loaded.key.check_usable()?;
    Ok(loaded)
}

/// Returns a transaction that writes the key and updates its rotation schedule. The transaction requires that
/// the key's record still has `revision`, which is 0 for a new key.
///
/// # Errors
/// [`Error::TooLarge`]: the key has too many versions.
pub fn put(ctx: &mut Context<'_>, mount: &Mount, revision: u64, key: &Key) -> Result<Txn, Error> {
    let mut txn = mount.guarded_txn(ctx);
    let storage_key = record_key(ctx.barrier, mount, &key.name);
    let path = format!("{}/{}", mount.uuid(), key.name);
    stored::put(ctx, &mut txn, &storage_key, &path, key, 0).map_err(|error| match error {
        Error::TooLarge(_) => Error::TooLarge("the key has too many versions: trim it".to_owned()),
        error => error,
    })?;
    txn.require(storage_key, revision);

    schedule::set_due(ctx, &mut txn, mount, &key.name, key.due_ms())?;
    Ok(txn)
}
