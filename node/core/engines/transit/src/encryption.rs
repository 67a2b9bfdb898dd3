//! `encrypt`, `decrypt`, `rewrap` and `datakey`.

use conclave_kernel::{Context, Error, Mount, Plan, Reply, fields};
use conclave_keys::aead::Cipher;
use conclave_keys::hash::HashAlgorithm;
use conclave_keys::key_type::{Family, KeyType};
use conclave_keys::prepared::PreparedKey;
use conclave_keys::rsa::{self, EncryptionPadding};
use conclave_proto::log::Txn;
use hkdf::Hkdf;
use serde::Serialize;
use serde_json::{Map, Value};
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::key::{self, Key, Loaded};
use crate::{batch, config, text};

/// Bytes that are encrypted or hashed in one step of [`View::spend`](conclave_kernel::view::View::spend).
pub const BYTES_PER_STEP: usize = 4_096;
/// Bytes of the key that nonces of convergent encryption are made with.
const NONCE_KEY_BYTES: usize = 32;
const ASSOCIATED_DATA: &str = "associated_data";
const PADDING_SCHEME: &str = "padding_scheme";

#[derive(Serialize)]
struct Encrypted {
    ciphertext: String,
    key_version: u32,
}

#[derive(Serialize)]
struct Decrypted {
    plaintext: Zeroizing<String>,
}

#[derive(Serialize)]
struct DataKey {
    ciphertext: String,
    key_version: u32,
    #[serde(skip_serializing_if = "Option::is_none")]
    plaintext: Option<Zeroizing<String>>,
}

/// `encrypt/NAME`. Creates the key if there is none, unless the mount forbids it.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or the input is wrong.
pub fn encrypt(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let (loaded, txn) = match key::load(ctx, mount, name)? {
        Some(found) => (found, Txn::default()),
        None => {
            let (made, txn) = upsert(ctx, mount, name, body)?;
            (std::sync::Arc::new(made), txn)
        }
    };
    loaded.key.expect_usable()?;
    let reply = batch::answer(ctx, body, true, |ctx, item| {
        if !item.contains_key("plaintext") {
            return Err(Error::invalid("missing plaintext to encrypt"));
        }
        let plaintext = text::bytes(item, "plaintext")?;
        let version = usable_version(&loaded.key, text::version(item, "key_version")?)?;
        let ciphertext = seal(ctx, &loaded, version, item, PADDING_SCHEME, &plaintext)?;
        Ok(Encrypted { ciphertext, key_version: version })
    })?;
    Ok(Plan { txn, reply })
}

/// Creates the key that an encryption names, if there is none.
fn upsert(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<(Loaded, Txn), Error> {
    if config::load(ctx, mount)?.disable_upsert {
        return Err(Error::invalid("encryption key not found"));
    }
    key::check_name(name)?;
    let wanted = fields::text(body, "type")?.filter(|name| !name.is_empty());
    let key_type = wanted.map_or(Ok(KeyType::Aes256Gcm), |name| KeyType::named(&name))?;
    if key_type.family() != Family::Aead {
        return Err(Error::invalid(format!(
            "an encryption cannot create a key of type {}: create the key first",
            key_type.name()
        )));
    }
    let first = match body.get("batch_input") {
        Some(Value::Array(items)) => items.first().and_then(Value::as_object),
        _ => None,
    };
    let context = text::bytes(first.unwrap_or(body), "context")?;
    let mut made = Key::new(name, key_type);
    made.derived = !context.is_empty();
    made.convergent = fields::boolean(body, "convergent_encryption")?.unwrap_or(false);
    made.check()?;
    made.rotate(ctx)?;
    let txn = key::put(ctx, mount, 0, &made)?;
    Ok((Loaded::new(made, 0), txn))
}

/// `decrypt/NAME`.
pub fn decrypt(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let loaded = key::expect(ctx, mount, name)?;
    let reply = batch::answer(ctx, body, true, |ctx, item| {
        let plaintext = open(ctx, &loaded, item, PADDING_SCHEME)?;
        Ok(Decrypted { plaintext: text::encode(&plaintext) })
    })?;
    Ok(reply.into())
}

/// `rewrap/NAME`: re-encrypts a ciphertext with the latest version, without revealing the plaintext.
pub fn rewrap(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let loaded = key::expect(ctx, mount, name)?;
    let reply = batch::answer(ctx, body, false, |ctx, item| {
        let plaintext = open(ctx, &loaded, item, "decrypt_padding_scheme")?;
        let version = usable_version(&loaded.key, text::version(item, "key_version")?)?;
        let ciphertext = seal(ctx, &loaded, version, item, "encrypt_padding_scheme", &plaintext)?;
        Ok(Encrypted { ciphertext, key_version: version })
    })?;
    Ok(reply.into())
}

/// `datakey/plaintext/NAME` and `datakey/wrapped/NAME`: a new key, encrypted with this one.
pub fn data_key(
    ctx: &mut Context<'_>,
    mount: &Mount,
    form: &str,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let is_told = match form {
        "plaintext" => true,
        "wrapped" => false,
        _ => return Err(Error::invalid("Invalid path, must be 'plaintext' or 'wrapped'")),
    };
    let bytes = match fields::integer(body, "bits")?.unwrap_or(256) {
        128 => 16,
        0 | 256 => 32,
        512 => 64,
        _ => return Err(Error::invalid("invalid bit length: bits must be 128, 256 or 512")),
    };
    let loaded = key::expect(ctx, mount, name)?;
    let version = usable_version(&loaded.key, text::version(body, "key_version")?)?;
    let mut made = Zeroizing::new(vec![0; bytes]);
    ctx.rng.fill_bytes(&mut made);
    let ciphertext = seal(ctx, &loaded, version, body, PADDING_SCHEME, &made)?;
    let plaintext = is_told.then(|| text::encode(&made));
    Ok(Reply::json(&DataKey { ciphertext, key_version: version, plaintext }).into())
}

/// The version that encrypts or signs. 0: the latest.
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

fn seal(
    ctx: &mut Context<'_>,
    loaded: &Loaded,
    version: u32,
    item: &Map<String, Value>,
    padding_field: &str,
    plaintext: &[u8],
) -> Result<String, Error> {
    let key = &loaded.key;
    ctx.view.spend(key.key_type.public_steps() + plaintext.len() / BYTES_PER_STEP)?;
    let associated = associated_data(key, item)?;
    let padding = padding(key, item, padding_field)?;
    if item.get("nonce").and_then(Value::as_str).is_some_and(|nonce| !nonce.is_empty()) {
        return Err(Error::invalid("nonce provided when not allowed"));
    }
    let sealed = match loaded.ready(version)? {
        PreparedKey::Aead(cipher) if !key.derived => {
            let mut nonce = [0; 24];
            let nonce = &mut nonce[..cipher.nonce_bytes()];
            ctx.rng.fill_bytes(nonce);
            cipher.seal(nonce, &associated, plaintext)?
        }
        PreparedKey::Aead(_) => {
            let bytes = key.key_type.key_bytes();
            let wanted = if key.convergent { bytes + NONCE_KEY_BYTES } else { bytes };
            let context = text::bytes(item, "context")?;
            let derived = derive(key, version, &context, wanted)?;
            let cipher = Cipher::new(key.key_type, &derived[..bytes])?;
            let mut nonce = Zeroizing::new(vec![0; cipher.nonce_bytes()]);
            if key.convergent {
                let nonce_key =
                    if key.version(version)?.has_context_nonces { &context[..] } else { &derived[bytes..] };
                let mac = HashAlgorithm::Sha2_256.hmac(nonce_key, plaintext)?;
                nonce.copy_from_slice(&mac[..cipher.nonce_bytes()]);
            } else {
                ctx.rng.fill_bytes(&mut nonce);
            }
            cipher.seal(&nonce, &associated, plaintext)?
        }
        PreparedKey::Rsa(_, public) => rsa::encrypt(public, padding, plaintext, ctx.rng)?,
        _ => {
            let name = key.key_type.name();
            return Err(Error::invalid(format!("message encryption not supported for key type {name}")));
        }
    };
    Ok(text::marked(version, &sealed))
}

fn open(
    ctx: &mut Context<'_>,
    loaded: &Loaded,
    item: &Map<String, Value>,
    padding_field: &str,
) -> Result<Zeroizing<Vec<u8>>, Error> {
    let key = &loaded.key;
    let name = key.key_type.name();
    if !key.key_type.encrypts() {
        return Err(Error::invalid(format!("message decryption not supported for key type {name}")));
    }
    let given = item.get("ciphertext").and_then(Value::as_str).unwrap_or_default();
    if given.is_empty() {
        return Err(Error::invalid("missing ciphertext to decrypt"));
    }
    let (version, rest) = text::unmark(key, given, "ciphertext")?;
    let sealed = text::decode(rest, "ciphertext")?;
    let associated = associated_data(key, item)?;
    let padding = padding(key, item, padding_field)?;
    let refused = || {
        Error::invalid(
            "the ciphertext was not made with this key, context and associated data, or was changed",
        )
    };
    match loaded.ready(version)? {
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
                return cipher.open(&associated, &sealed).ok_or_else(refused);
            }
            let derived = derive(key, version, &text::bytes(item, "context")?, key.key_type.key_bytes())?;
            Cipher::new(key.key_type, &derived)?.open(&associated, &sealed).ok_or_else(refused)
        }
        _ => Err(Error::invalid(format!("message decryption not supported for key type {name}"))),
    }
}

fn padding(key: &Key, item: &Map<String, Value>, field: &str) -> Result<EncryptionPadding, Error> {
    match fields::text(item, field)?.unwrap_or_default().to_ascii_lowercase().as_str() {
        "" | "oaep" => Ok(EncryptionPadding::Oaep),
        "pkcs1v15" if key.key_type.family() == Family::Rsa => Ok(EncryptionPadding::Pkcs1v15),
        "pkcs1v15" => Err(Error::invalid(format!(
            "unsupported key type {} for {field}: it is for RSA keys",
            key.key_type.name()
        ))),
        _ => Err(Error::invalid(format!("unknown {field}: must be oaep or pkcs1v15"))),
    }
}

/// It is no secret.
fn associated_data(key: &Key, item: &Map<String, Value>) -> Result<Vec<u8>, Error> {
    if !item.contains_key(ASSOCIATED_DATA) {
        return Ok(Vec::new());
    }
    let associated = text::bytes(item, ASSOCIATED_DATA)?.to_vec();
    if !associated.is_empty() && key.key_type.family() != Family::Aead {
        let name = key.key_type.name();
        return Err(Error::invalid(format!("'associated_data' provided for non-AEAD cipher suite {name}")));
    }
    Ok(associated)
}

/// The key of one context.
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
        // One round of NIST SP 800-108, counted from 0: no such key is convergent, so none needs more.
        let input = [&0_u32.to_be_bytes(), context, &256_u32.to_be_bytes()].concat();
        let mut derived = Zeroizing::new(HashAlgorithm::Sha2_256.hmac(material.secret(), &input)?);
        derived.truncate(bytes);
        return Ok(derived);
    }
    // OpenBao keeps the public key of an Ed25519 key behind the seed, and derives from both.
    let secret = Zeroizing::new([material.secret(), material.public()].concat());
    let mut derived = Zeroizing::new(vec![0; bytes]);
    let expanded = Hkdf::<Sha256>::new(None, &secret).expand(context, &mut derived);
    expanded.map_err(|_| Error::Corrupt("a transit key cannot be used for derivation".to_owned()))?;
    Ok(derived)
}
