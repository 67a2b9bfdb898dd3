//! `sign`, `verify` and `hmac`.

use conclave_kernel::{Context, Error, Mount, Reply, Request};
use conclave_keys::ed25519::KeyPair;
use conclave_keys::hash::HashAlgorithm;
use conclave_keys::key_type::KeyType;
use conclave_keys::prepared::PreparedKey;
use conclave_keys::scheme::{Marshaling, Padding, Salt, Scheme};
use conclave_schema::{Choice, Deferred, OneOf, Payload, Request, Response};
use serde::Serialize;
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use crate::batch::Answer;
use crate::encryption::{BYTES_PER_STEP, KeyContext, KeyVersion, derive};
use crate::key::{self, Loaded};
use crate::text::Base64;
use crate::{batch, text};

const SEED_BYTES: usize = 32;

type SignRequest = (Message, HashOptions<'static>, KeyContext, SchemeOptions, KeyVersion);
type VerifyRequest = (Proof, Message, HashOptions<'static>, KeyContext, SchemeOptions);
type HmacRequest = (Message, HashOptions<'static>, KeyVersion);

/// The padding of an RSA signature, without its parameters.
#[derive(Clone, Copy, Choice)]
enum SignatureAlgorithm {
    Pss,
    Pkcs1v15,
}

/// What a request to `verify` checks.
#[derive(Clone, Copy)]
enum ProofKind {
    Signature,
    Hmac,
}

/// Each item of a batch has its own.
#[derive(Request)]
pub struct Message {
    /// The data, in base64.
    input: Option<Base64>,
}

impl Message {
    fn bytes(self) -> Zeroizing<Vec<u8>> {
        self.input.unwrap_or_default().0
    }
}

/// What `sign`, `verify` and `hmac` take for all items.
#[derive(Request)]
#[api(ignored = "name urlalgorithm key_version")]
pub struct HashOptions<'a> {
    /// The hash, unless the path names one. Default: `sha2-256`.
    hash_algorithm: Deferred<OneOf<HashAlgorithm>>,
    /// Another name of `hash_algorithm`.
    #[api(kind = Text)]
    algorithm: Deferred<OneOf<HashAlgorithm>>,
    /// Up to 10000 items with `input`, `context`, `signature`, `hmac` or `reference`.
    #[api(kind = Objects)]
    batch_input: Option<&'a Value>,
}

#[derive(Request)]
#[api(ignored = "signature_context")]
pub struct SchemeOptions {
    /// The input is a hash already.
    prehashed: bool,
    /// For RSA keys. Default: `pss`.
    signature_algorithm: OneOf<SignatureAlgorithm>,
    /// For PSS: `auto`, `hash` or a number of bytes. Default: `auto`.
    salt_length: String,
    /// Encoding of the signature. Default: `asn1`.
    marshaling_algorithm: OneOf<Marshaling>,
}

#[derive(Request)]
#[api(ignored = "cmac mac_length")]
pub struct Proof {
    /// What `sign` has returned.
    signature: String,
    /// Or what `hmac` has returned.
    hmac: String,
}

#[derive(Serialize, Response)]
pub struct Signed {
    signature: String,
    key_version: u32,
    /// The public key that is derived for the context.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[api(omit_empty)]
    public_key: Option<String>,
}

#[derive(Serialize, Response)]
pub struct Verified {
    valid: bool,
}

#[derive(Serialize, Response)]
pub struct Authenticated {
    hmac: String,
}

/// Parses and validates the signature settings of a request. `in_path` is the hash that the path names, or
/// empty.
fn scheme(key_type: KeyType, in_path: &str, body: &Map<String, Value>) -> Result<Scheme, Error> {
    let options = HashOptions::parse(body)?;
    let hash = HashAlgorithm::of(in_path, [&options.hash_algorithm, &options.algorithm])?;
    let given = SchemeOptions::parse(body)?;

    let marshaling = text::choice_ignoring_case(&given.marshaling_algorithm, Marshaling::Asn1)
        .ok_or_else(|| Error::invalid("invalid marshaling type: must be asn1 or jws"))?;
    let salt = match given.salt_length.to_ascii_lowercase().as_str() {
        "" | "auto" => Salt::Auto,
        "hash" => Salt::AsHash,
        // Go represents `auto` as 0 and `hash` as -1, and clients in Go send these numbers.
        number => match number.parse::<isize>() {
            Ok(0) => Salt::Auto,
            Ok(-1) => Salt::AsHash,
            Ok(bytes @ 1..) => Salt::Bytes(bytes.unsigned_abs()),
            _ => {
                return Err(Error::invalid(
                    "salt_length must be \"auto\" (0), \"hash\" (-1) or a number of bytes",
                ));
            }
        },
    };
    let padding = match text::choice_ignoring_case(&given.signature_algorithm, SignatureAlgorithm::Pss) {
        Some(SignatureAlgorithm::Pss) => Padding::Pss(salt),
        Some(SignatureAlgorithm::Pkcs1v15) => Padding::Pkcs1v15,
        None => return Err(Error::invalid("unsupported signature_algorithm: must be pss or pkcs1v15")),
    };

    let prehashed = given.prehashed;
    if hash == HashAlgorithm::None && !(prehashed && padding == Padding::Pkcs1v15) {
        return Err(Error::invalid(
            "hash_algorithm=none requires both prehashed=true and signature_algorithm=pkcs1v15",
        ));
    }
    if !key_type.signs() {
        return Err(Error::invalid(format!("key type {} does not support signing", key_type.name())));
    }
    Ok(Scheme { hash, prehashed, padding, marshaling })
}

/// `sign/NAME` and `sign/NAME/HASH`.
///
/// # Errors
/// [`Error::Invalid`]: there is no such key, or the input is wrong.
pub fn sign(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, SignRequest>,
) -> Result<Reply<Answer<Signed>>, Error> {
    let body = payload.json();
    let loaded = key::expect(ctx, mount, request.param("name"))?;
    let scheme = scheme(loaded.key.key_type, request.param("hash"), body)?;
    let version = KeyVersion::parse(body)?.usable(&loaded.key)?;
    batch::answer(ctx, body, false, |ctx, item| {
        let input = Message::parse(item)?.bytes();
        sign_one(ctx, &loaded, version, scheme, item, &input)
    })
}

fn sign_one(
    ctx: &mut Context<'_>,
    loaded: &Loaded,
    version: u32,
    scheme: Scheme,
    item: &Map<String, Value>,
    input: &[u8],
) -> Result<Signed, Error> {
    if !loaded.key.version(version)?.material.has_secret() {
        return Err(Error::invalid("requested version for signing does not contain a private part"));
    }
    ctx.view.spend(loaded.key.key_type.steps() + input.len() / BYTES_PER_STEP)?;

    let mut public_key = None;
    let signature = if loaded.key.derived {
        let pair = derived_pair(loaded, version, item)?;
        public_key = Some(text::encode(&pair.public_key()).to_string());
        pair.sign(input)
    } else {
        loaded.ready(version)?.sign(scheme, input, ctx.rng)?
    };

    let signature = match scheme.marshaling {
        Marshaling::Asn1 => text::marked(version, &signature),
        Marshaling::Jws => text::marked_for_urls(version, &signature),
    };
    Ok(Signed { signature, key_version: version, public_key })
}

/// Derives the key pair for the `context` of a request's item.
fn derived_pair(loaded: &Loaded, version: u32, item: &Map<String, Value>) -> Result<KeyPair, Error> {
    pair_of_context(loaded, version, &KeyContext::parse(item)?.bytes()?)
}

/// Derives the Ed25519 key pair for `context`.
pub fn pair_of_context(loaded: &Loaded, version: u32, context: &[u8]) -> Result<KeyPair, Error> {
    let seed = derive(&loaded.key, version, context, SEED_BYTES)?;
    KeyPair::from_seed(&seed)
}

/// `verify/NAME` and `verify/NAME/HASH`, of signatures or of HMACs.
pub fn verify(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, VerifyRequest>,
) -> Result<Reply<Answer<Verified>>, Error> {
    let body = payload.json();
    let in_path = request.param("hash");
    let loaded = key::expect(ctx, mount, request.param("name"))?;
    let options = HashOptions::parse(body)?;
    match what_is_verified(body, options.batch_input)? {
        ProofKind::Hmac => {
            let hash = HashAlgorithm::of(in_path, [&options.hash_algorithm, &options.algorithm])?;
            batch::answer(ctx, body, false, |ctx, item| verify_hmac(ctx, &loaded, hash, item))
        }
        ProofKind::Signature => {
            let scheme = scheme(loaded.key.key_type, in_path, body)?;
            batch::answer(ctx, body, false, |ctx, item| verify_one(ctx, &loaded, scheme, item))
        }
    }
}

/// Returns whether the request verifies a `signature` or an `hmac`. All items of a batch must have the same
/// one.
fn what_is_verified(body: &Map<String, Value>, batch_input: Option<&Value>) -> Result<ProofKind, Error> {
    let items: Vec<&Value> = match batch_input {
        Some(Value::Array(items)) => items.iter().collect(),
        _ => Vec::new(),
    };
    let has = |name: &str| match items.len() {
        0 => usize::from(body.get(name).is_some_and(|value| !value.is_null() && *value != "")),
        _ => items.iter().filter(|item| !item[name].is_null()).count(),
    };

    let all = items.len().max(1);
    match (has("signature"), has("hmac")) {
        (0, 0) => Err(Error::invalid("neither a 'signature' nor an 'hmac' were given to verify")),
        (found, 0) if found == all => Ok(ProofKind::Signature),
        (0, found) if found == all => Ok(ProofKind::Hmac),
        _ => Err(Error::invalid("provide one of 'signature' or 'hmac', and the same for all of batch_input")),
    }
}

fn verify_one(
    ctx: &mut Context<'_>,
    loaded: &Loaded,
    scheme: Scheme,
    item: &Map<String, Value>,
) -> Result<Verified, Error> {
    let key_type = loaded.key.key_type;
    let given = Proof::parse(item)?.signature;
    let (version, rest) = text::unmark(&loaded.key, &given, "signature")?;
    let signature = match scheme.marshaling {
        Marshaling::Asn1 => text::decode(rest, "signature")?.to_vec(),
        Marshaling::Jws => text::decode_for_urls(rest)?,
    };
    let input = Message::parse(item)?.bytes();

    ctx.view.spend(key_type.public_steps() + input.len() / BYTES_PER_STEP)?;
    let valid = if loaded.key.derived {
        let public = derived_pair(loaded, version, item)?.public_key();
        PreparedKey::of_public(key_type, &public)?.verify(scheme, &input, &signature)?
    } else {
        loaded.ready(version)?.verify(scheme, &input, &signature)?
    };
    Ok(Verified { valid: valid.ok_or_else(|| Error::invalid("supplied signature is invalid"))? })
}

/// `hmac/NAME` and `hmac/NAME/HASH`.
pub fn hmac(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, HmacRequest>,
) -> Result<Reply<Answer<Authenticated>>, Error> {
    let body = payload.json();
    let loaded = key::expect(ctx, mount, request.param("name"))?;
    let options = HashOptions::parse(body)?;
    let hash = HashAlgorithm::of(request.param("hash"), [&options.algorithm, &options.hash_algorithm])?;
    let version = KeyVersion::parse(body)?.usable(&loaded.key)?;
    let secret = &loaded.key.version(version)?.hmac;

    batch::answer(ctx, body, false, |ctx, item| {
        let Some(Base64(input)) = Message::parse(item)?.input else {
            return Err(Error::invalid("missing input for HMAC"));
        };
        let mac = hmac_of(ctx, hash, secret, &input)?;
        Ok(Authenticated { hmac: text::marked(version, &mac) })
    })
}

fn hmac_of(ctx: &Context<'_>, hash: HashAlgorithm, secret: &[u8], input: &[u8]) -> Result<Vec<u8>, Error> {
    ctx.view.spend(1 + input.len() / BYTES_PER_STEP)?;
    // Vault's oldest key versions have no HMAC key, and anybody could compute an HMAC with an empty key.
    if secret.is_empty() {
        return Err(Error::invalid("this version of the key has no HMAC key: rotate the key"));
    }
    hash.hmac(secret, input)
}

fn verify_hmac(
    ctx: &Context<'_>,
    loaded: &Loaded,
    hash: HashAlgorithm,
    item: &Map<String, Value>,
) -> Result<Verified, Error> {
    let given = Proof::parse(item)?.hmac;
    let (version, rest) = text::unmark(&loaded.key, &given, "HMAC")?;
    let given = text::decode(rest, "hmac")?;
    let mac = hmac_of(ctx, hash, &loaded.key.version(version)?.hmac, &Message::parse(item)?.bytes())?;
    Ok(Verified { valid: mac.ct_eq(&given).into() })
}
