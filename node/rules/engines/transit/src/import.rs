//! Imports keys. A secret key arrives wrapped for this mount as in PKCS#11 (`CKM_RSA_AES_KEY_WRAP`), and a
//! public key arrives in clear.

use std::sync::Arc;

use aws_lc_rs::key_wrap::{AES_256, AesKek, KeyWrapPadded as _};
use conclave_api::transit::TransitWrappingKey;
use conclave_kernel::fields::unless_null;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_keys::hash::HashAlgorithm;
use conclave_keys::key_type::{Family, KeyType};
use conclave_keys::material::Material;
use conclave_keys::prepared::PreparedKey;
use conclave_keys::{ec, pem, rsa};
use conclave_proto::log::Txn;
use conclave_schema::{Choice, Deferred, OneOf, Payload, Request};
use zeroize::Zeroizing;

use crate::encryption::{SymmetricKeyType, usable_version};
use crate::key::{self, Key, LoadedKey, Version};
use crate::manage::{KeySettings, NewKey};
use crate::text::Base64;
use crate::{manage, text};

/// The name of the mount's wrapping key. No client's key can have this name, because of the slash.
const WRAPPING_KEY: &str = "/wrapping";
/// The length of the RSA-4096 ciphertext with which a wrapped key begins.
const WRAPPED_KEY_BYTES: usize = 512;

/// The hashes that RSA-OAEP may use to wrap a key.
#[derive(Clone, Copy, Choice)]
pub enum OaepHash {
    #[api(rename = "SHA1")]
    Sha1,
    #[api(rename = "SHA224")]
    Sha224,
    #[api(rename = "SHA256")]
    Sha256,
    #[api(rename = "SHA384")]
    Sha384,
    #[api(rename = "SHA512")]
    Sha512,
}

#[derive(Clone, Copy, Choice)]
enum KeyAgreement {
    Ecdh,
}

#[derive(Request)]
pub struct KeyMaterial {
    /// The key, wrapped for this mount's `wrapping_key`, in base64.
    #[api(with = unless_null)]
    ciphertext: Option<Base64>,
    /// The hash of OAEP in the wrapping. Default: `SHA256`.
    hash_function: Deferred<OneOf<OaepHash>>,
    /// A public key in PEM, to import without its private key instead of `ciphertext`.
    #[api(with = unless_null)]
    public_key: Option<String>,
}

#[derive(Request)]
#[api(ignored = "convergent_encryption")]
pub struct ImportRequest {
    /// Whether the cluster may generate further versions.
    allow_rotation: bool,
}

#[derive(Request)]
#[api(ignored = "name")]
pub struct ImportVersionRequest {
    /// The version that gets the imported private key. It must have only its public key so far.
    #[api(with = text::version, kind = Integer)]
    version: u32,
}

#[derive(Request)]
pub struct DerivationRequest {
    /// The name of this mount's ECDSA key for the key agreement.
    #[api(required)]
    base_key_name: String,
    /// The version of the base key. Default: the latest.
    #[api(with = text::version, kind = Integer)]
    base_key_version: u32,
    /// The other side's public key, in PEM.
    #[api(required)]
    peer_public_key: String,
    /// Type of the new key. Default: `aes256-gcm96`.
    derived_key_type: OneOf<SymmetricKeyType>,
    /// How the sides agree on the key.
    key_derivation_algorithm: OneOf<KeyAgreement>,
}

/// `wrapping_key`: the public key that wraps keys for import. It is generated at the first request.
pub fn read_wrapping_key(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
) -> Result<Plan<TransitWrappingKey>, Error> {
    let (loaded, txn) = wrapping_key(ctx, mount)?;
    let material = &loaded.key.version(loaded.key.latest_version)?.material;
    let data = TransitWrappingKey { public_key: material.public_text(loaded.key.key_type)? };
    Ok(Plan { txn, reply: Reply::of(&data) })
}

/// Returns the mount's wrapping key. If the key had to be generated, the transaction stores it.
fn wrapping_key(ctx: &mut Context<'_>, mount: &Mount) -> Result<(Arc<LoadedKey>, Txn), Error> {
    if let Some(found) = key::load(ctx, mount, WRAPPING_KEY)? {
        return Ok((found, Txn::default()));
    }
    let mut new_key = Key::new(WRAPPING_KEY, KeyType::Rsa4096);
    new_key.rotate(ctx)?;
    let txn = key::put(ctx, mount, 0, &new_key)?;
    Ok((Arc::new(LoadedKey::new(new_key, 0)), txn))
}

/// Parses the hash that RSA-OAEP uses to wrap a key. The default is SHA-256.
pub fn hash_function(given: &OneOf<OaepHash>) -> Result<HashAlgorithm, Error> {
    match text::choice_ignoring_case(given, OaepHash::Sha256) {
        Some(OaepHash::Sha1) => Ok(HashAlgorithm::Sha1),
        Some(OaepHash::Sha224) => Ok(HashAlgorithm::Sha2_224),
        Some(OaepHash::Sha256) => Ok(HashAlgorithm::Sha2_256),
        Some(OaepHash::Sha384) => Ok(HashAlgorithm::Sha2_384),
        Some(OaepHash::Sha512) => Ok(HashAlgorithm::Sha2_512),
        None => Err(Error::invalid("unknown hash function: must be SHA1, SHA224, SHA256, SHA384 or SHA512")),
    }
}

/// Wraps a key for import into another cluster. The result is a one-time AES key, encrypted with RSA-OAEP,
/// followed by `secret`, wrapped with that AES key.
///
/// # Errors
/// [`Error::Invalid`]: the key `wrapping` is too short for `hash`.
pub fn wrap(
    ctx: &mut Context<'_>,
    wrapping: &rsa::Public,
    hash: HashAlgorithm,
    secret: &[u8],
) -> Result<Vec<u8>, Error> {
    let too_short = || Error::invalid("the destination key is too short to wrap with this hash");
    let aes_key = key::random_secret(ctx);
    let mut wrapped = rsa::encrypt_oaep(wrapping, hash, &aes_key, ctx.rng).ok_or_else(too_short)?;

    // The key wrap pads the secret to whole blocks of 8 bytes, and adds one block.
    let mut buffer = vec![0; secret.len().div_ceil(8) * 8 + 8];
    let cipher = AesKek::new(&AES_256, &aes_key).map_err(|_| too_short())?;
    wrapped.extend_from_slice(cipher.wrap_with_padding(secret, &mut buffer).map_err(|_| too_short())?);
    Ok(wrapped)
}

/// Unwraps a key that was wrapped for this mount's wrapping key, in the format of `wrap`.
fn unwrap(
    ctx: &mut Context<'_>,
    mount: &Mount,
    hash: HashAlgorithm,
    sealed: &[u8],
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let refused = || {
        Error::invalid(
            "the ciphertext was not made for this mount's wrapping_key and this hash_function, or was \
             changed",
        )
    };

    let (encrypted_aes_key, wrapped) = sealed.split_at_checked(WRAPPED_KEY_BYTES).ok_or_else(refused)?;
    let loaded = key::load(ctx, mount, WRAPPING_KEY)?.ok_or_else(refused)?;
    let PreparedKey::Rsa(Some(private_key), _) = loaded.prepared(loaded.key.latest_version)? else {
        return Err(refused());
    };
    ctx.view.spend(loaded.key.key_type.steps())?;
    let aes_key = rsa::decrypt_oaep(private_key, hash, encrypted_aes_key, ctx.rng).ok_or_else(refused)?;

    let cipher = AesKek::new(&AES_256, &aes_key).map_err(|_| refused())?;
    let mut secret = Zeroizing::new(vec![0; wrapped.len()]);
    let length = cipher.unwrap_with_padding(wrapped, &mut secret).map_err(|_| refused())?.len();
    secret.truncate(length);
    Ok(secret)
}

/// Returns the key material in a request's body: a wrapped secret key, or a public key.
fn imported_material(
    ctx: &mut Context<'_>,
    mount: &Mount,
    key: &Key,
    payload: Payload<'_, KeyMaterial>,
) -> Result<Material, Error> {
    let given = payload.parse()?;
    match (given.ciphertext, given.public_key) {
        (Some(_), Some(_)) => {
            Err(Error::invalid("only one of the following fields, ciphertext and public_key, can be set"))
        }
        (None, None) => Err(Error::invalid("missing ciphertext or public_key")),
        (Some(Base64(sealed)), None) => {
            let secret = unwrap(ctx, mount, hash_function(&given.hash_function.get()?)?, &sealed)?;
            Material::imported(key.key_type, &secret).ok_or_else(|| invalid_key(key.key_type))
        }
        (None, Some(pem)) => {
            let der = pem::public_key(&pem).ok_or_else(|| {
                Error::invalid("public_key must be PEM that begins with -----BEGIN PUBLIC KEY-----")
            })?;
            public_material(key, &der)
        }
    }
}

/// Returns the error for imported bytes that are no usable key of this type.
pub fn invalid_key(key_type: KeyType) -> Error {
    Error::invalid(format!("the imported key is not a valid key of type {}, or is weak", key_type.name()))
}

/// Converts a public key in DER into the material for a version of `key`.
fn public_material(key: &Key, der: &[u8]) -> Result<Material, Error> {
    let key_type = key.key_type;
    let wrong_type = || Error::invalid(format!("public_key is not a key of type {}", key_type.name()));
    if !key_type.signs() {
        return Err(Error::invalid("provided type does not support public_key import"));
    }
    if key.derived {
        return Err(Error::invalid("a key with derivation enabled needs its private key"));
    }

    let public = match key_type.family() {
        Family::Ed25519 => {
            // Every Ed25519 public key has the same DER header, followed by the key's 32 bytes.
            let header = Material::of_public(&[0; 32]).public_der(key_type)?;
            let bytes = der.strip_prefix(&header[..header.len() - 32]).filter(|bytes| bytes.len() == 32);
            bytes.ok_or_else(wrong_type)?.to_vec()
        }
        Family::Ec => ec::public_in(key_type, der).ok_or_else(wrong_type)?,
        _ => rsa::public_der(&rsa::public_in(key_type, der).ok_or_else(wrong_type)?)?,
    };
    Ok(Material::of_public(&public))
}

/// Builds a new version of `key` from imported material.
fn new_version(ctx: &mut Context<'_>, key: &Key, material: Material) -> Version {
    let hmac = if key.key_type == KeyType::Hmac {
        material.secret().to_vec().into()
    } else {
        key::random_secret(ctx)
    };
    Version { created_ms: ctx.now_ms, material, hmac, certificates: Vec::new(), has_context_nonces: false }
}

/// `keys/NAME/import`.
///
/// # Errors
/// [`Error::Invalid`]: a key of this name exists, or the import is not a valid key.
pub fn import(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (KeyMaterial, NewKey, ImportRequest, KeySettings)>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    let (key_material, _, options, _) = payload.split();
    key::check_name(name)?;
    if payload.json().contains_key("convergent_encryption") {
        return Err(Error::invalid("import cannot be used on keys with convergent encryption enabled"));
    }

    let mut new_key = manage::parse_new_key(name, Payload::new(payload.json()))?;
    new_key.imported = true;
    new_key.allow_rotation = options.parse()?.allow_rotation;
    if new_key.auto_rotate_period_s > 0 && !new_key.allow_rotation {
        return Err(Error::invalid("allow_rotation must be set to true if auto-rotation is enabled"));
    }
    if key::load(ctx, mount, name)?.is_some() {
        return Err(Error::invalid(
            "the import path cannot be used with an existing key; use import_version to rotate an existing \
             imported key",
        ));
    }

    let material = imported_material(ctx, mount, &new_key, key_material)?;
    new_key.key_size = if new_key.key_type == KeyType::Hmac { material.secret().len() } else { 0 };
    let version = new_version(ctx, &new_key, material);
    new_key.push(version);
    Ok(Plan { txn: key::put(ctx, mount, 0, &new_key)?, reply: Reply::no_content() })
}

/// `keys/NAME/import_version`: imports another version of an imported key, or the private key for a version
/// of which only the public key was imported.
pub fn import_version(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (KeyMaterial, ImportVersionRequest)>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    let (key_material, options) = payload.split();
    let found = key::load(ctx, mount, name)?.ok_or_else(|| {
        Error::invalid(format!(
            "no key found with name {name}; to import a new key, use the import/ endpoint"
        ))
    })?;
    let mut key = found.key.clone();
    key.check_usable()?;
    if !key.imported {
        return Err(Error::invalid("the import_version endpoint can only be used with an imported key"));
    }

    let material = imported_material(ctx, mount, &key, key_material)?;
    let asked = options.parse()?.version;
    let number = if asked == 0 { key.latest_version } else { asked };
    let matching_public_version = key
        .versions
        .get_mut(&number)
        .filter(|present| !present.material.has_secret() && present.material.public() == material.public());

    if let Some(present) = matching_public_version
        && material.has_secret()
    {
        present.material = material;
    } else if asked == 0 {
        let version = new_version(ctx, &key, material);
        key.skip_versions_of_old_site(ctx)?;
        key.push(version);
    } else {
        return Err(Error::invalid(
            "an existing version only accepts its missing private key, which must match its public key",
        ));
    }
    Ok(Plan { txn: key::put(ctx, mount, found.revision, &key)?, reply: Reply::no_content() })
}

/// Parses `derived_key_type`. A key type that exists but is not symmetric gets an error of its own.
fn symmetric_key_type(given: &OneOf<SymmetricKeyType>) -> Result<KeyType, Error> {
    match text::choice_ignoring_case(given, SymmetricKeyType::Aes256Gcm) {
        Some(key_type) => Ok(key_type.into()),
        None if KeyType::from_name_ignoring_case(given.as_str()).is_none() => Err(KeyType::unknown()),
        None => Err(Error::invalid("derived_key_type must be a symmetric encryption type")),
    }
}

/// `derive-key/NAME`: creates a key from this side's private key and the peer's public key (ECDH).
pub fn derive_key(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, DerivationRequest>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    key::check_name(name)?;
    let given = payload.parse()?;
    if given.key_derivation_algorithm.known_or(KeyAgreement::Ecdh).is_none() {
        return Err(Error::invalid("key derivation algorithm not supported: must be ecdh"));
    }
    let key_type = symmetric_key_type(&given.derived_key_type)?;

    let base = key::load(ctx, mount, &given.base_key_name)?;
    let base = base.ok_or_else(|| Error::unknown_item("specified base key not found"))?;
    base.key.check_usable()?;
    if base.key.key_type.family() != Family::Ec {
        let name = base.key.key_type.name();
        return Err(Error::invalid(format!("base key type {name} does not support key agreement")));
    }
    if key::load(ctx, mount, name)?.is_some() {
        return Err(Error::invalid(format!("key {name} already exists")));
    }

    let base_version = usable_version(&base.key, given.base_key_version)?;
    let material = &base.key.version(base_version)?.material;
    if !material.has_secret() {
        return Err(Error::invalid("this version of the base key has no private key"));
    }

    // Agree on a shared secret, and expand it to the length of the new key.
    let curve = base.key.key_type;
    ctx.view.spend(curve.steps())?;
    let peer = pem::public_key(given.peer_public_key.trim()).and_then(|der| ec::public_in(curve, &der));
    let shared_secret =
        peer.and_then(|peer| ec::agree(curve, material.secret(), &peer)).ok_or_else(|| {
            Error::invalid(format!(
                "peer_public_key must be a public key (PEM) on the curve of the base key, {}",
                curve.name()
            ))
        })?;
    let mut secret = Zeroizing::new(vec![0; key_type.key_bytes()]);
    let expanded = hkdf::Hkdf::<sha2::Sha256>::new(None, &shared_secret).expand(&[], &mut secret);
    expanded.map_err(|_| Error::Corrupt("a transit key cannot be used for derivation".to_owned()))?;

    let mut new_key = Key::new(name, key_type);
    new_key.imported = true;
    let version = new_version(ctx, &new_key, Material::Shared { secret });
    new_key.push(version);
    Ok(Plan { txn: key::put(ctx, mount, 0, &new_key)?, reply: Reply::no_content() })
}
