//! `encrypt`, `decrypt`, `rewrap` and `datakey`.
//!
//! In a batch, each item names its own RSA padding. A ciphertext with OAEP decrypts under either setting.

use std::sync::Arc;

use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request};
use conclave_keys::aead::Cipher;
use conclave_keys::hash::HashAlgorithm;
use conclave_keys::key_type::{Family, KeyType};
use conclave_keys::prepared::PreparedKey;
use conclave_keys::rsa::{self, EncryptionPadding};
use conclave_proto::log::Txn;
use conclave_schema::{Choice, Deferred, Invalid, OneOf, Payload, Request, Response};
use hkdf::Hkdf;
use serde::Serialize;
use serde_json::{Map, Value};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::batch::{Answer, Batch, OnItemError, PartialFailure};
use crate::key::{self, Key, LoadedKey};
use crate::text::Base64;
use crate::{batch, config, text};

/// Bytes that are encrypted or hashed in one step of [`View::spend`](conclave_kernel::view::View::spend).
pub const BYTES_PER_STEP: usize = 4_096;
/// The length of the key from which convergent encryption derives its nonces, in bytes.
const NONCE_KEY_BYTES: usize = 32;
const PADDING_SCHEME: &str = "padding_scheme";

type EncryptRequest = (Plaintext, Upsert, EncryptionOptions<'static>, Batch<'static>, PartialFailure);

/// The key types that `encrypt` and `derive-key` can create.
#[derive(Clone, Copy, Choice)]
pub enum SymmetricKeyType {
    #[api(rename = "aes256-gcm96")]
    Aes256Gcm,
    #[api(rename = "aes128-gcm96")]
    Aes128Gcm,
    #[api(rename = "chacha20-poly1305")]
    ChaCha20Poly1305,
    #[api(rename = "xchacha20-poly1305")]
    XChaCha20Poly1305,
}

impl From<SymmetricKeyType> for KeyType {
    fn from(key_type: SymmetricKeyType) -> Self {
        match key_type {
            SymmetricKeyType::Aes256Gcm => Self::Aes256Gcm,
            SymmetricKeyType::Aes128Gcm => Self::Aes128Gcm,
            SymmetricKeyType::ChaCha20Poly1305 => Self::ChaCha20Poly1305,
            SymmetricKeyType::XChaCha20Poly1305 => Self::XChaCha20Poly1305,
        }
    }
}

/// Whether `datakey` returns the new key in clear as well as encrypted.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
pub enum DataKeyForm {
    Plaintext,
    Wrapped,
}

#[derive(Request)]
pub struct Plaintext {
    /// The data, in base64.
    #[api(secret)]
    plaintext: Option<Base64>,
}

#[derive(Request)]
#[api(ignored = "iv")]
pub struct Upsert {
    /// Type of the key, if this request creates it. Default: `aes256-gcm96`.
    #[api(rename = "type")]
    key_type: OneOf<SymmetricKeyType>,
    /// If this request creates the key: whether equal plaintexts give equal ciphertexts.
    convergent_encryption: bool,
}

/// The context for key derivation. It is checked only if it is used, so a key without derivation accepts any
/// value.
#[derive(Request)]
pub struct KeyContext {
    /// For a key with `derived`: the context to derive the key for, in base64.
    context: Deferred<Base64>,
}

impl KeyContext {
    pub fn bytes(&self) -> Result<Zeroizing<Vec<u8>>, Invalid> {
        Ok(self.context.get()?.0)
    }
}

#[derive(Request)]
pub struct KeyVersion {
    /// The version of the key. Default: the latest.
    #[api(with = text::version, kind = Integer)]
    key_version: u32,
}

impl KeyVersion {
    /// Returns the version to encrypt or sign with. See [`usable_version`].
    pub fn usable(&self, key: &Key) -> Result<u32, Error> {
        usable_version(key, self.key_version)
    }
}

/// The fields that encryption and decryption share. The names under `ignored` are accepted by every operation without a
/// warning, even if it does not use them.
#[derive(Request)]
#[api(ignored = "name key_version padding_scheme batch_input partial_failure_response_code")]
pub struct CipherOptions<'a> {
    #[api(flatten)]
    context: KeyContext,
    /// Data in base64 that is not encrypted, and must be the same to decrypt.
    associated_data: Base64,
    #[api(hidden, with = borrow_text)]
    nonce: &'a str,
}

#[derive(Request)]
pub struct EncryptionOptions<'a> {
    #[api(flatten)]
    cipher: CipherOptions<'a>,
    #[api(flatten)]
    version: KeyVersion,
    /// The padding, for RSA keys. Default: `oaep`.
    padding_scheme: OneOf<EncryptionPadding>,
}

#[derive(Request)]
pub struct Ciphertext<'a> {
    /// What `encrypt` has returned.
    #[api(with = borrow_text, kind = Text)]
    ciphertext: &'a str,
    #[api(flatten)]
    cipher: CipherOptions<'a>,
}

#[derive(Request)]
pub struct DecryptRequest<'a> {
    #[api(flatten)]
    input: Ciphertext<'a>,
    /// The padding, for RSA keys. Default: `oaep`.
    padding_scheme: OneOf<EncryptionPadding>,
}

#[derive(Request)]
pub struct RewrapRequest<'a> {
    #[api(flatten)]
    input: Ciphertext<'a>,
    #[api(flatten)]
    version: KeyVersion,
    /// For RSA keys: the padding of the input. Default: `oaep`.
    decrypt_padding_scheme: OneOf<EncryptionPadding>,
    /// For RSA keys: the padding of the result. Default: `oaep`.
    encrypt_padding_scheme: OneOf<EncryptionPadding>,
}

#[derive(Request)]
#[api(ignored = "plaintext")]
pub struct DataKeyRequest<'a> {
    /// Size of the data key: 128, 256 or 512. Default: 256.
    bits: i64,
    #[api(flatten)]
    options: EncryptionOptions<'a>,
}

/// Borrows a field's text. Any other value counts as empty.
fn borrow_text<'a>(body: &'a Map<String, Value>, name: &str) -> Result<&'a str, Invalid> {
    Ok(body.get(name).and_then(Value::as_str).unwrap_or_default())
}

#[derive(Serialize, Response)]
pub struct Encrypted {
    ciphertext: String,
    key_version: u32,
}

#[derive(Serialize, Response)]
pub struct Decrypted {
    plaintext: Zeroizing<String>,
}

#[derive(Response)]
pub struct DataKey {
    ciphertext: String,
    key_version: u32,
    #[api(omit_empty)]
    plaintext: Option<Zeroizing<String>>,
}

/// `encrypt/NAME`. Creates the key if there is none, unless the mount forbids it.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or the input is wrong.
pub fn encrypt(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, EncryptRequest>,
) -> Result<Plan<Answer<Encrypted>>, Error> {
    let name = request.param("name");
    let body = payload.json();
    let (loaded, txn) = match key::load(ctx, mount, name)? {
        Some(found) => (found, Txn::default()),
        None => {
            let (new_key, txn) = upsert(ctx, mount, name, body)?;
            (Arc::new(new_key), txn)
        }
    };
    loaded.key.check_usable()?;

    let reply = batch::answer(ctx, body, OnItemError::FailBatch, |ctx, item| {
        let Some(Base64(plaintext)) = Plaintext::parse(item)?.plaintext else {
            return Err(Error::invalid("missing plaintext to encrypt"));
        };
        let options = EncryptionOptions::parse(item)?;
        let version = options.version.usable(&loaded.key)?;
        let padding = parse_padding(&loaded.key, &options.padding_scheme, PADDING_SCHEME)?;
        let ciphertext = seal(ctx, &loaded, version, &options.cipher, padding, &plaintext)?;
        Ok(Encrypted { ciphertext, key_version: version })
    })?;
    Ok(Plan { txn, reply })
}

/// Creates the missing key that an encryption names.
fn upsert(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<(LoadedKey, Txn), Error> {
    if config::load(ctx, mount)?.disable_upsert {
        return Err(Error::unknown_item("encryption key not found"));
    }
    key::check_name(name)?;

    let given = Upsert::parse(body)?;
    let Some(key_type) = given.key_type.known_or(SymmetricKeyType::Aes256Gcm) else {
        let other_type = KeyType::named(given.key_type.as_str())?;
        return Err(Error::invalid(format!(
            "an encryption cannot create a key of type {other_type}: create the key first"
        )));
    };

    // The new key uses derivation if the request, or the first item of its batch, has a context.
    let first_item = match Batch::parse(body)?.batch_input {
        Some(Value::Array(items)) => items.first().and_then(Value::as_object),
        _ => None,
    };
    let context = KeyContext::parse(first_item.unwrap_or(body))?.bytes()?;

    let mut new_key = Key::new(name, key_type.into());
    new_key.derived = !context.is_empty();
    new_key.convergent = given.convergent_encryption;
    new_key.check()?;
    new_key.rotate(ctx)?;
    let txn = key::put(ctx, mount, 0, &new_key)?;
    Ok((LoadedKey::new(new_key, 0), txn))
}

/// `decrypt/NAME`.
pub fn decrypt(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (DecryptRequest<'static>, Batch<'static>, PartialFailure)>,
) -> Result<Reply<Answer<Decrypted>>, Error> {
    let name = request.param("name");
    let loaded = key::load_usable(ctx, mount, name)?;
    batch::answer(ctx, payload.json(), OnItemError::FailBatch, |ctx, item| {
        let given = DecryptRequest::parse(item)?;
        let plaintext = open(ctx, &loaded, &given.input, &given.padding_scheme, PADDING_SCHEME)?;
        Ok(Decrypted { plaintext: text::encode(&plaintext) })
    })
}

/// `rewrap/NAME`: re-encrypts a ciphertext with the requested key version, by default the latest, without revealing
/// the plaintext.
pub fn rewrap(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, (RewrapRequest<'static>, Batch<'static>)>,
) -> Result<Reply<Answer<Encrypted>>, Error> {
    let name = request.param("name");
    let loaded = key::load_usable(ctx, mount, name)?;
    batch::answer(ctx, payload.json(), OnItemError::KeepStatus, |ctx, item| {
        let given = RewrapRequest::parse(item)?;
        let plaintext =
            open(ctx, &loaded, &given.input, &given.decrypt_padding_scheme, "decrypt_padding_scheme")?;
        let version = given.version.usable(&loaded.key)?;
        let padding = parse_padding(&loaded.key, &given.encrypt_padding_scheme, "encrypt_padding_scheme")?;
        let ciphertext = seal(ctx, &loaded, version, &given.input.cipher, padding, &plaintext)?;
        Ok(Encrypted { ciphertext, key_version: version })
    })
}

/// `datakey/plaintext/NAME` and `datakey/wrapped/NAME`: generates a data key, and encrypts it with the named
/// key.
pub fn data_key(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, DataKeyRequest<'static>>,
) -> Result<Reply<DataKey>, Error> {
    let name = request.param("name");
    let form = DataKeyForm::from_name(request.param("form"))
        .ok_or_else(|| Error::invalid("Invalid path, must be 'plaintext' or 'wrapped'"))?;
    let DataKeyRequest { bits, options } = DataKeyRequest::parse(payload.json())?;
    let bytes = match bits {
        128 => 16,
        0 | 256 => 32,
        512 => 64,
        _ => return Err(Error::invalid("invalid bit length: bits must be 128, 256 or 512")),
    };

    let loaded = key::load_usable(ctx, mount, name)?;
    let version = options.version.usable(&loaded.key)?;
    let padding = parse_padding(&loaded.key, &options.padding_scheme, PADDING_SCHEME)?;

    let mut data_key = Zeroizing::new(vec![0; bytes]);
    ctx.rng.fill_bytes(&mut data_key);
    let ciphertext = seal(ctx, &loaded, version, &options.cipher, padding, &data_key)?;
    let plaintext = (form == DataKeyForm::Plaintext).then(|| text::encode(&data_key));
    Ok(Reply::of(&DataKey { ciphertext, key_version: version, plaintext }))
}

/// Returns the version to encrypt or sign with: `asked`, or the latest version if `asked` is 0.
///
/// # Errors
/// [`Error::Invalid`]: the key's settings do not allow this version.
pub fn usable_version(key: &Key, asked: u32) -> Result<u32, Error> {
    if asked == 0 {
        return Ok(key.latest_version);
    }
    if asked > key.latest_version {
        return Err(Error::invalid("requested version is higher than the latest key version"));
    }
    if asked < key.min_encryption_version {
        return Err(Error::invalid("requested version is less than the minimum encryption key version"));
    }
    if asked < key.min_decryption_version {
        return Err(Error::invalid("requested version is less than the minimum decryption key version"));
    }
    Ok(asked)
}

/// Encrypts `plaintext` with one version of the key, and returns the ciphertext with its `vault:vN:` prefix.
fn seal(
    ctx: &mut Context<'_>,
    loaded: &LoadedKey,
    version: u32,
    options: &CipherOptions<'_>,
    padding: EncryptionPadding,
    plaintext: &[u8],
) -> Result<String, Error> {
    let key = &loaded.key;
    ctx.view.spend(key.key_type.public_steps() + plaintext.len() / BYTES_PER_STEP)?;
    let associated = associated_data(key, options)?;
    if !options.nonce.is_empty() {
        return Err(Error::invalid("nonce provided when not allowed"));
    }

    let sealed = match loaded.prepared(version)? {
        PreparedKey::Aead(cipher) if !key.derived => {
            let mut nonce = [0; 24];
            let nonce = &mut nonce[..cipher.nonce_bytes()];
            ctx.rng.fill_bytes(nonce);
            cipher.seal(nonce, associated, plaintext)?
        }
        PreparedKey::Aead(_) => {
            let key_bytes = key.key_type.key_bytes();
            let derived_bytes = if key.convergent { key_bytes + NONCE_KEY_BYTES } else { key_bytes };
            let context = options.context.bytes()?;
            let derived = derive(key, version, &context, derived_bytes)?;
            let cipher = Cipher::new(key.key_type, &derived[..key_bytes])?;

            // Convergent encryption derives the nonce from the plaintext, so that equal plaintexts give equal
            // ciphertexts.
            let mut nonce = Zeroizing::new(vec![0; cipher.nonce_bytes()]);
            if key.convergent {
                let nonce_key = if key.version(version)?.has_context_nonces {
                    &context[..]
                } else {
                    &derived[key_bytes..]
                };
                let mac = HashAlgorithm::Sha2_256.hmac(nonce_key, plaintext)?;
                nonce.copy_from_slice(&mac[..cipher.nonce_bytes()]);
            } else {
                ctx.rng.fill_bytes(&mut nonce);
            }
            cipher.seal(&nonce, associated, plaintext)?
        }
        PreparedKey::Rsa(_, public) => rsa::encrypt(public, padding, plaintext, ctx.rng)?,
        _ => {
            let name = key.key_type.name();
            return Err(Error::invalid(format!("message encryption not supported for key type {name}")));
        }
    };
    Ok(text::encode_versioned(version, &sealed))
}

/// Decrypts a ciphertext. `padding_field` names the field that `padding_scheme` came from, for error
/// messages.
fn open(
    ctx: &mut Context<'_>,
    loaded: &LoadedKey,
    input: &Ciphertext<'_>,
    padding_scheme: &OneOf<EncryptionPadding>,
    padding_field: &str,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let key = &loaded.key;
    let name = key.key_type.name();
    if !key.key_type.encrypts() {
        return Err(Error::invalid(format!("message decryption not supported for key type {name}")));
    }

    let Ciphertext { ciphertext: given, cipher: options } = input;
    if given.is_empty() {
        return Err(Error::invalid("missing ciphertext to decrypt"));
    }
    let (version, rest) = text::split_version(key, given, "ciphertext")?;
    let sealed = text::decode(rest, "ciphertext")?;
    let associated = associated_data(key, options)?;
    let padding = parse_padding(key, padding_scheme, padding_field)?;

    let mismatch = || {
        Error::invalid(
            "the ciphertext was not made with this key, context and associated data, or was changed",
        )
    };
    match loaded.prepared(version)? {
        PreparedKey::Rsa(Some(secret), _) => {
            ctx.view.spend(key.key_type.steps())?;
            rsa::decrypt(secret, padding, &sealed, ctx.rng).ok_or_else(|| {
                Error::invalid(format!(
                    "the ciphertext was not made with this key and {padding_field}, or was changed"
                ))
            })
        }
        PreparedKey::Rsa(None, _) => {
            Err(Error::invalid("this key version has no private key to decrypt with"))
        }
        PreparedKey::Aead(cipher) => {
            ctx.view.spend(1 + sealed.len() / BYTES_PER_STEP)?;
            if !key.derived {
                return cipher.open(associated, &sealed).ok_or_else(mismatch);
            }
            let derived = derive(key, version, &options.context.bytes()?, key.key_type.key_bytes())?;
            Cipher::new(key.key_type, &derived)?.open(associated, &sealed).ok_or_else(mismatch)
        }
        _ => Err(Error::invalid(format!("message decryption not supported for key type {name}"))),
    }
}

/// Parses a padding scheme. `field` names the request's field, for error messages.
fn parse_padding(
    key: &Key,
    scheme: &OneOf<EncryptionPadding>,
    field: &str,
) -> Result<EncryptionPadding, Error> {
    let padding = text::choice_ignoring_case(scheme, EncryptionPadding::Oaep)
        .ok_or_else(|| Error::invalid(format!("unknown {field}: must be oaep or pkcs1v15")))?;

    let key_type = key.key_type;
    if padding == EncryptionPadding::Pkcs1v15 && key_type.family() != Family::Rsa {
        return Err(Error::invalid(format!(
            "unsupported key type {key_type} for {field}: it is for RSA keys"
        )));
    }
    Ok(padding)
}

fn associated_data<'a>(key: &Key, options: &'a CipherOptions<'_>) -> Result<&'a [u8], Error> {
    let associated = options.associated_data.0.as_slice();
    if !associated.is_empty() && key.key_type.family() != Family::Aead {
        let name = key.key_type.name();
        return Err(Error::invalid(format!("'associated_data' provided for non-AEAD cipher suite {name}")));
    }
    Ok(associated)
}

/// Derives a key of `bytes` bytes for `context` from one version of `key`.
pub fn derive(key: &Key, version: u32, context: &[u8], bytes: usize) -> Result<Zeroizing<Vec<u8>>, Error> {
    if context.is_empty() {
        return Err(Error::invalid(
            "missing 'context' for key derivation; the key was created using a derived key, which means \
             additional, per-request information must be included in order to perform operations with the \
             key",
        ));
    }

    let material = &key.version(version)?.material;
    if key.has_counter_kdf {
        // One round of the KDF of NIST SP 800-108, with the counter at 0. It gives 32 bytes. Only convergent encryption
        // would need more, and a key with this KDF is never convergent.
        let input = [&0_u32.to_be_bytes(), context, &256_u32.to_be_bytes()].concat();
        let mut derived = Zeroizing::new(HashAlgorithm::Sha2_256.hmac(material.secret(), &input)?);
        derived.truncate(bytes);
        return Ok(derived);
    }

    // OpenBao stores an Ed25519 key as the seed followed by the public key, and derives from both.
    let secret = Zeroizing::new([material.secret(), material.public()].concat());
    let mut derived = Zeroizing::new(vec![0; bytes]);
    let expanded = Hkdf::<Sha256>::new(None, &secret).expand(context, &mut derived);
    expanded.map_err(|_| Error::Corrupt("a transit key cannot be used for derivation".to_owned()))?;
    Ok(derived)
}
