//! `keys/`: secrets, generated here or imported from another service.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::backend::importable::{Importable, record_state};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::fingerprint;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, fields, paging, stored};
use conclave_keys::totp::{Algorithm, Scheme, barcode, otpauth};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::KEY_RECORDS;

/// The version of the record's format. Fields that were added later have defaults.
const FORMAT: u32 = 1;
const KEY_BYTES_DEFAULT: i64 = 20;
const KEY_BYTES_MAX: i64 = 256;
/// The default length of a side of the QR code.
const BARCODE_PIXELS_DEFAULT: i64 = 200;
const BARCODE_PIXELS_MAX: i64 = 2_048;
const PERIOD_S_DEFAULT: i64 = 30;
/// The longest period. A code that was valid for longer would in effect be a password.
const PERIOD_S_MAX: i64 = 24 * 60 * 60;
/// Longest name, issuer or account, in bytes.
const TEXT_BYTES_MAX: usize = 256;

pub const IMPORT: Importable = Importable {
    pattern: "keys/{name}",
    writes: &["keys/{name}"],
    state: Some(|ctx, mount, name| record_state(ctx, &record_key(ctx, mount, name))),
    plan: |ctx, mount, name, body| Ok(create(ctx, mount, name, Payload::new(body))?.txn),
};

type KeyRequest = (KeySource, KeySettings, Generation);

#[derive(Request)]
pub struct KeySource {
    /// Whether to generate a new secret, instead of importing one.
    generate: bool,
    /// The secret to import, in base32.
    key: Zeroizing<String>,
    /// An `otpauth://` URL to import, instead of `key`. Its settings take precedence over the other fields.
    url: Zeroizing<String>,
}

#[derive(Request)]
pub struct KeySettings {
    /// The service that the key is for. `generate` needs it.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    issuer: String,
    /// The account at that service. `generate` needs it.
    #[api(bytes_max = TEXT_BYTES_MAX)]
    account_name: String,
    /// The hash. Default: `SHA1`.
    algorithm: Option<OneOf<Algorithm>>,
    /// Length of a code: 6 or 8. Default: 6.
    digits: Option<i64>,
    /// How often the code changes, up to 24h. Default: 30s.
    #[api(duration, default = PERIOD_S_DEFAULT)]
    period: i64,
    /// By how many periods a code may be off: 0 or 1. Default: 1.
    skew: Option<i64>,
}

/// The fields that are read only if `generate` is set.
#[derive(Request)]
#[api(ignored = "name")]
pub struct Generation {
    /// Bytes of a new secret, up to 256. Default: 20.
    #[api(default = KEY_BYTES_DEFAULT)]
    key_size: i64,
    /// Whether to return a new secret as a URL and a QR code. Default: true.
    #[api(default = true)]
    exported: bool,
    /// Width of the QR code in pixels; 0 for none. Default: 200.
    #[api(default = BARCODE_PIXELS_DEFAULT)]
    qr_size: i64,
}

#[derive(Response)]
pub struct KeyResponse {
    issuer: String,
    account_name: String,
    /// How often the code changes, in seconds.
    period: u64,
    algorithm: OneOf<Algorithm>,
    digits: u32,
}

#[derive(Response)]
pub struct GeneratedKey {
    url: Zeroizing<String>,
    /// The URL as a QR code: a PNG in base64.
    #[api(omit_empty)]
    barcode: Option<Zeroizing<String>>,
}

#[derive(Serialize, Deserialize)]
pub struct Key {
    format: u32,
    issuer: String,
    account_name: String,
    pub scheme: Scheme,
    /// The shared secret, in base64.
    secret: Zeroizing<String>,
}

impl Key {
    /// Returns the key's settings for a response, without the secret.
    pub fn to_response(&self) -> KeyResponse {
        KeyResponse {
            issuer: self.issuer.clone(),
            account_name: self.account_name.clone(),
            period: self.scheme.period_s,
            algorithm: self.scheme.algorithm.into(),
            digits: self.scheme.digits,
        }
    }

    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.secret)
    }

    pub fn secret(&self) -> Result<Zeroizing<Vec<u8>>, Error> {
        BASE64.decode(self.secret.as_str()).map(Zeroizing::new).map_err(|_| stored::unknown())
    }
}

/// Returns the key of the record that tracks a TOTP key's used and wrong codes.
pub fn codes_record_key(ctx: &Context<'_>, mount: &Mount, name: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::EngineMoment, [mount.uuid(), name])
}

pub fn record_key(ctx: &Context<'_>, mount: &Mount, name: &str) -> Vec<u8> {
    KEY_RECORDS.key(ctx.barrier, mount.uuid(), &[name])
}

pub fn load(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<Stored<Key>>, Error> {
    let found = stored::load::<Key>(ctx.view, ctx.barrier, &record_key(ctx, mount, name), 0)?;
    match found {
        Some(found) if found.value.format != FORMAT => Err(stored::unknown()),
        found => Ok(found),
    }
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Keys>, Error> {
    let prefix = KEY_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    let names = stored::names_below(ctx.view, ctx.barrier, &prefix, 0)?;
    Ok(Reply::of(&Keys { keys: paging::page(names, request.query)? }))
}

pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KeyResponse>, Error> {
    let key = load(ctx, mount, request.param("name"))?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&key.value.to_response()))
}

pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, name: &str, key: &Key) -> Result<(), Error> {
    stored::put(ctx, txn, &record_key(ctx, mount, name), &format!("{}/{name}", mount.uuid()), key, 0)
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    let mut txn = mount.guarded_txn(ctx);
    for key in [record_key(ctx, mount, name), codes_record_key(ctx, mount, name)] {
        if ctx.view.stamp(&key)?.is_some() {
            txn.delete(key);
        }
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, KeyRequest>,
) -> Result<Plan<GeneratedKey>, Error> {
    create(ctx, mount, request.param("name"), payload)
}

/// Generates a secret (`generate`), or imports the secret of another service. An existing key is replaced.
fn create(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    payload: Payload<'_, KeyRequest>,
) -> Result<Plan<GeneratedKey>, Error> {
    check_name(name)?;
    let (source, settings, generation) = payload.split();
    let KeySource { generate, key: given_secret, url } = source.parse()?;
    if generate && !(url.is_empty() && given_secret.is_empty()) {
        let which = if given_secret.is_empty() { "url" } else { "key" };
        return Err(Error::invalid(format!("a {which} should not be passed if generate is true")));
    }

    let url_parts = match url.as_str() {
        "" => otpauth::Parts::default(),
        url => otpauth::read(url).ok_or_else(|| {
            Error::invalid("url is not of the form otpauth://totp/ISSUER:ACCOUNT?secret=...")
        })?,
    };
    let settings = parse_settings(settings, &url_parts)?;
    let scheme = parse_scheme(&settings)?;

    let (secret, reply) = if generate {
        generate_secret(ctx, &settings, &scheme, generation)?
    } else {
        let encoded = if url.is_empty() { given_secret } else { url_parts.secret };
        (decode_secret(&encoded)?, Reply::no_content())
    };

    let KeySettings { issuer, account_name, .. } = settings;
    let mut txn = mount.guarded_txn(ctx);
    let secret = Zeroizing::new(BASE64.encode(&*secret));
    let key = Key { format: FORMAT, issuer, account_name, scheme, secret };
    put(ctx, &mut txn, mount, name, &key)?;

    // Forget the used and wrong codes of a previous key with this name.
    let codes_key = codes_record_key(ctx, mount, name);
    if ctx.view.stamp(&codes_key)?.is_some() {
        txn.delete(codes_key);
    }
    Ok(Plan { txn, reply })
}

/// Parses the settings of a key. The parts of an `otpauth://` URL take precedence over the request's fields.
fn parse_settings(payload: Payload<'_, KeySettings>, url: &otpauth::Parts) -> Result<KeySettings, Error> {
    let url_fields = [
        ("issuer", &url.issuer),
        ("account_name", &url.account),
        ("period", &url.period),
        ("digits", &url.digits),
        ("algorithm", &url.algorithm),
    ];

    let mut fields = payload.json().clone();
    for (name, value) in url_fields {
        if !value.is_empty() {
            fields.insert(name.to_owned(), value.as_str().into());
        }
    }
    Ok(KeySettings::parse(&fields)?)
}

/// Generates a secret. Returns it with the reply, which shows the secret unless `exported` is false.
fn generate_secret(
    ctx: &mut Context<'_>,
    settings: &KeySettings,
    scheme: &Scheme,
    payload: Payload<'_, Generation>,
) -> Result<(Zeroizing<Vec<u8>>, Reply<GeneratedKey>), Error> {
    let KeySettings { issuer, account_name, .. } = settings;
    for (name, value) in [("account_name", account_name), ("issuer", issuer)] {
        if value.is_empty() {
            return Err(Error::invalid(format!("the {name} value is required for generated keys")));
        }
    }

    let generation = payload.parse()?;
    let bytes = parse_size(generation.key_size, "key_size", 1..=KEY_BYTES_MAX)?;
    let mut secret = Zeroizing::new(vec![0; bytes]);
    ctx.rng.fill_bytes(&mut secret);

    let pixels = parse_size(generation.qr_size, "qr_size", 0..=BARCODE_PIXELS_MAX)?;
    let reply = if generation.exported {
        reply_with_secret(otpauth::write(issuer, account_name, scheme, &secret), pixels)?
    } else {
        Reply::no_content()
    };
    Ok((secret, reply))
}

/// Decodes the base32 of a secret that is imported.
fn decode_secret(encoded: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    if encoded.trim().is_empty() {
        return Err(Error::invalid("the key value is required"));
    }
    otpauth::secret(encoded)
        .ok_or_else(|| Error::invalid("invalid key value: it must be the secret in base32"))
}

/// Builds the response with a new secret for authenticator apps: the URL, and its QR code unless `pixels` is
/// 0. The secret is shown only this once.
fn reply_with_secret(url: Zeroizing<String>, pixels: usize) -> Result<Reply<GeneratedKey>, Error> {
    if pixels == 0 {
        return Ok(Reply::of(&GeneratedKey { url, barcode: None }));
    }
    let picture = Zeroizing::new(BASE64.encode(barcode::png(&url, pixels)?.as_slice()));
    Ok(Reply::of(&GeneratedKey { url, barcode: Some(picture) }))
}

fn parse_scheme(given: &KeySettings) -> Result<Scheme, Error> {
    let algorithm = given.algorithm.as_ref().map_or(Some(Algorithm::Sha1), OneOf::known_ignoring_case);
    let algorithm = algorithm.ok_or_else(|| {
        Error::invalid("the algorithm value is not valid: it must be SHA1, SHA256 or SHA512")
    })?;
    let digits = match given.digits {
        None | Some(6) => 6,
        Some(8) => 8,
        _ => return Err(Error::invalid("the digits value can only be 6 or 8")),
    };

    let period_s = given.period;
    if period_s <= 0 {
        return Err(Error::invalid("the period value must be greater than zero"));
    }
    if period_s > PERIOD_S_MAX {
        return Err(Error::invalid("the period value must be at most a day"));
    }

    let skew = match given.skew {
        None | Some(1) => 1,
        Some(0) => 0,
        _ => return Err(Error::invalid("the skew value must be 0 or 1")),
    };
    Ok(Scheme { algorithm, digits, period_s: period_s.unsigned_abs(), skew })
}

fn parse_size(given: i64, name: &str, allowed: std::ops::RangeInclusive<i64>) -> Result<usize, Error> {
    let refuse =
        || Error::invalid(format!("the {name} value must be from {} to {}", allowed.start(), allowed.end()));
    if allowed.contains(&given) { usize::try_from(given).map_err(|_| refuse()) } else { Err(refuse()) }
}

/// Validates the name of a key. Names are often email addresses, so `@` is allowed wherever `-` is.
fn check_name(name: &str) -> Result<(), Error> {
    if name.len() <= TEXT_BYTES_MAX && fields::is_name(&name.replace('@', "-")) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a key's name must consist of letters, digits, '_', '-', '.' and '@', begin and end with a letter, a \
         digit or '_', and have at most {TEXT_BYTES_MAX} bytes"
    )))
}
