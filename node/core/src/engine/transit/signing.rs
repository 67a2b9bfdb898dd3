//! `sign`, `verify` and `hmac`.

use ring::signature::{ED25519, UnparsedPublicKey};
use serde::Serialize;
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;

use super::encryption::{derive, usable_version};
use super::key::{self, Loaded};
use super::{batch, text};
use crate::engine::mount::Mount;
use crate::error::Error;
use crate::fields;
use crate::key_material::ec::{self, Marshaling};
use crate::key_material::ed25519::KeyPair;
use crate::key_material::hash::HashAlgorithm;
use crate::key_material::key_type::{Family, KeyType};
use crate::key_material::material::Ready;
use crate::key_material::rsa::{self, Padding, Salt};
use crate::plan::{Context, Plan};

const SEED_BYTES: usize = 32;

#[derive(Serialize)]
struct Signed {
    signature: String,
    key_version: u32,
    /// The public key that is derived for the context.
    #[serde(skip_serializing_if = "Option::is_none")]
    public_key: Option<String>,
}

#[derive(Serialize)]
struct Verified {
    valid: bool,
}

#[derive(Serialize)]
struct Authenticated {
    hmac: String,
}

/// The signature settings of a request.
struct Settings {
    hash: HashAlgorithm,
    marshaling: Marshaling,
    padding: Padding,
    /// The input is a hash already.
    prehashed: bool,
}

impl Settings {
    fn of(key_type: KeyType, in_path: &str, body: &Map<String, Value>) -> Result<Self, Error> {
        let named = |name| Ok::<_, Error>(fields::text(body, name)?.unwrap_or_default().to_ascii_lowercase());
        let hash = HashAlgorithm::of(in_path, body, &["hash_algorithm", "algorithm"])?;
        let marshaling = match named("marshaling_algorithm")?.as_str() {
            "" | "asn1" => Marshaling::Asn1,
            "jws" => Marshaling::Jws,
            _ => return Err(Error::invalid("invalid marshaling type: must be asn1 or jws")),
        };
        let salt = match named("salt_length")?.as_str() {
            "" | "auto" => Salt::Auto,
            "hash" => Salt::AsHash,
            bytes => Salt::Bytes(bytes.parse().map_err(|_| {
                Error::invalid("salt_length must be \"auto\", \"hash\" or a number of bytes")
            })?),
        };
        let padding = match named("signature_algorithm")?.as_str() {
            "" | "pss" => Padding::Pss(salt),
            "pkcs1v15" => Padding::Pkcs1v15,
            _ => return Err(Error::invalid("unsupported signature_algorithm: must be pss or pkcs1v15")),
        };
        let prehashed = fields::boolean(body, "prehashed")?.unwrap_or(false);
        if hash == HashAlgorithm::None && !(prehashed && padding == Padding::Pkcs1v15) {
            return Err(Error::invalid(
                "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15",
            ));
        }
        if !key_type.signs() {
            return Err(Error::invalid(format!("key type {} does not support signing", key_type.name())));
        }
        Ok(Self { hash, marshaling, padding, prehashed })
    }

    /// The bytes to sign: a hash of the input, or for Ed25519 the input itself.
    fn hashed(&self, key_type: KeyType, input: &[u8]) -> Vec<u8> {
        if self.prehashed || key_type.family() == Family::Ed25519 {
            input.to_vec()
        } else {
            self.hash.digest(input)
        }
    }
}

/// `sign/NAME` and `sign/NAME/HASH`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or the input is wrong.
pub fn sign(
    ctx: &mut Context<'_>,
    mount: &Mount,
    (name, in_path): (&str, &str),
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let loaded = key::expect(ctx, mount, name)?;
    let settings = Settings::of(loaded.key.key_type, in_path, body)?;
    let version = usable_version(&loaded.key, text::version(body, "key_version")?)?;
    let reply = batch::answer(ctx, body, false, |ctx, item| {
        let input = text::bytes(item, "input")?;
        sign_one(ctx, &loaded, version, &settings, item, &input)
    })?;
    Ok(reply.into())
}

fn sign_one(
    ctx: &mut Context<'_>,
    loaded: &Loaded,
    version: u32,
    settings: &Settings,
    item: &Map<String, Value>,
    input: &[u8],
) -> Result<Signed, Error> {
    let key_type = loaded.key.key_type;
    let material = &loaded.key.version(version)?.material;
    if !material.has_secret() {
        return Err(Error::invalid("requested version for signing does not contain a private part"));
    }
    ctx.view.spend(key_type.steps())?;
    let hashed = settings.hashed(key_type, input);
    let mut public_key = None;
    let signature = match loaded.ready(version)? {
        Ready::Ed25519(_) if loaded.key.derived => {
            let pair = derived_pair(loaded, version, item)?;
            public_key = Some(text::encode(&pair.public_key()).to_string());
            pair.sign(&hashed).to_vec()
        }
        Ready::Ed25519(Some(pair)) => pair.sign(&hashed).to_vec(),
        Ready::Ec => ec::sign(key_type, material.secret(), &hashed, settings.marshaling, ctx.rng)?,
        Ready::Rsa(Some(secret), _) => rsa::sign(secret, settings.hash, settings.padding, &hashed, ctx.rng)?,
        _ => return Err(Error::invalid("requested version for signing does not contain a private part")),
    };
    let signature = match settings.marshaling {
        Marshaling::Asn1 => text::marked(version, &signature),
        Marshaling::Jws => text::marked_for_urls(version, &signature),
    };
    Ok(Signed { signature, key_version: version, public_key })
}

/// The key pair of one context.
fn derived_pair(loaded: &Loaded, version: u32, item: &Map<String, Value>) -> Result<KeyPair, Error> {
    pair_of_context(loaded, version, &text::bytes(item, "context")?)
}

/// The key pair that is derived for a context.
///
/// # Errors
/// [`Error::Invalid`]: there is no context.
pub fn pair_of_context(loaded: &Loaded, version: u32, context: &[u8]) -> Result<KeyPair, Error> {
    let seed = derive(&loaded.key, version, context, SEED_BYTES)?;
    KeyPair::from_seed(&seed)
}

/// `verify/NAME` and `verify/NAME/HASH`, of signatures or of HMACs.
///
/// # Errors
/// As [`sign`].
pub fn verify(
    ctx: &mut Context<'_>,
    mount: &Mount,
    (name, in_path): (&str, &str),
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let loaded = key::expect(ctx, mount, name)?;
    let reply = match what_is_verified(body)? {
        "hmac" => {
            let hash = HashAlgorithm::of(in_path, body, &["hash_algorithm", "algorithm"])?;
            batch::answer(ctx, body, false, |_, item| verify_hmac(&loaded, hash, item))?
        }
        _ => {
            let settings = Settings::of(loaded.key.key_type, in_path, body)?;
            batch::answer(ctx, body, false, |ctx, item| verify_one(ctx, &loaded, &settings, item))?
        }
    };
    Ok(reply.into())
}

/// `signature` or `hmac`, the same for all items.
fn what_is_verified(body: &Map<String, Value>) -> Result<&'static str, Error> {
    let items: Vec<&Value> = match body.get("batch_input") {
        Some(Value::Array(items)) => items.iter().collect(),
        _ => Vec::new(),
    };
    let has = |name: &str| match items.len() {
        0 => usize::from(body.get(name).is_some_and(|value| !value.is_null())),
        _ => items.iter().filter(|item| !item[name].is_null()).count(),
    };
    let (signatures, hmacs, all) = (has("signature"), has("hmac"), items.len().max(1));
    match (signatures, hmacs) {
        (0, 0) => Err(Error::invalid("neither a 'signature' nor an 'hmac' were given to verify")),
        (found, 0) if found == all => Ok("signature"),
        (0, found) if found == all => Ok("hmac"),
        _ => Err(Error::invalid("provide one of 'signature' or 'hmac', and the same for all of batch_input")),
    }
}

fn verify_one(
    ctx: &mut Context<'_>,
    loaded: &Loaded,
    settings: &Settings,
    item: &Map<String, Value>,
) -> Result<Verified, Error> {
    let key_type = loaded.key.key_type;
    let given = fields::text(item, "signature")?.unwrap_or_default();
    let (version, rest) = text::unmark(&loaded.key, &given, "signature")?;
    let signature = match settings.marshaling {
        Marshaling::Asn1 => text::decode(rest, "signature")?.to_vec(),
        Marshaling::Jws => text::decode_for_urls(rest)?,
    };
    let hashed = settings.hashed(key_type, &text::bytes(item, "input")?);
    let public = loaded.key.version(version)?.material.public();
    // Verifying costs about as much as signing on curves, and next to nothing with RSA.
    let steps = if key_type.family() == Family::Rsa { 30 } else { key_type.steps() };
    ctx.view.spend(steps)?;
    let valid = match loaded.ready(version)? {
        Ready::Ed25519(_) if loaded.key.derived => {
            let pair = derived_pair(loaded, version, item)?;
            UnparsedPublicKey::new(&ED25519, pair.public_key()).verify(&hashed, &signature).is_ok()
        }
        Ready::Ed25519(_) => UnparsedPublicKey::new(&ED25519, public).verify(&hashed, &signature).is_ok(),
        Ready::Ec => ec::verify(key_type, public, &hashed, &signature, settings.marshaling)?
            .ok_or_else(|| Error::invalid("supplied signature is invalid"))?,
        Ready::Rsa(_, public) => rsa::verify(public, settings.hash, settings.padding, &hashed, &signature)?,
        _ => {
            return Err(Error::invalid(format!(
                "key type {} does not support verification",
                key_type.name()
            )));
        }
    };
    Ok(Verified { valid })
}

/// `hmac/NAME` and `hmac/NAME/HASH`.
///
/// # Errors
/// As [`sign`].
pub fn hmac(
    ctx: &mut Context<'_>,
    mount: &Mount,
    (name, in_path): (&str, &str),
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let loaded = key::expect(ctx, mount, name)?;
    let hash = HashAlgorithm::of(in_path, body, &["algorithm", "hash_algorithm"])?;
    let version = usable_version(&loaded.key, text::version(body, "key_version")?)?;
    let secret = &loaded.key.version(version)?.hmac;
    let reply = batch::answer(ctx, body, false, |_, item| {
        if !item.contains_key("input") {
            return Err(Error::invalid("missing input for HMAC"));
        }
        let mac = hash.hmac(secret, &text::bytes(item, "input")?)?;
        Ok(Authenticated { hmac: text::marked(version, &mac) })
    })?;
    Ok(reply.into())
}

fn verify_hmac(loaded: &Loaded, hash: HashAlgorithm, item: &Map<String, Value>) -> Result<Verified, Error> {
    let given = fields::text(item, "hmac")?.unwrap_or_default();
    let (version, rest) = text::unmark(&loaded.key, &given, "HMAC")?;
    let given = text::decode(rest, "hmac")?;
    let mac = hash.hmac(&loaded.key.version(version)?.hmac, &text::bytes(item, "input")?)?;
    Ok(Verified { valid: mac.ct_eq(&given).into() })
}
