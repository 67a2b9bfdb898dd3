//! `keys/`: secrets, generated here or imported from another service.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::backend::importable::{Importable, record_state};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::fingerprint;
use conclave_kernel::{Context, Error, Mount, Plan, Query, Reply, Stored, fields, paging, stored};
use conclave_keys::totp::{Algorithm, Scheme, barcode, otpauth};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

/// Version of the record's form: every field that came later has a default.
const FORMAT: u32 = 1;
pub const KEYS: &str = "keys";
const KEY_BYTES_DEFAULT: i64 = 20;
const KEY_BYTES_MAX: i64 = 256;
/// Length of a side.
const BARCODE_PIXELS_DEFAULT: i64 = 200;
const BARCODE_PIXELS_MAX: i64 = 2_048;
const PERIOD_S_DEFAULT: i64 = 30;
/// A code that is valid for longer would be a password.
const PERIOD_S_MAX: i64 = 24 * 60 * 60;
/// Longest name, issuer or account, in bytes.
const TEXT_BYTES_MAX: usize = 256;

pub const IMPORT: Importable = Importable {
    pattern: "keys/{name}",
    writes: &["keys/{name}"],
    state: Some(|ctx, mount, name| record_state(ctx, &record_key(ctx, mount, name))),
    plan: |ctx, mount, name, body| Ok(write(ctx, mount, name, body)?.txn),
};

#[derive(Serialize, Deserialize)]
pub struct Key {
    format: u32,
    issuer: String,
    account_name: String,
    pub scheme: Scheme,
    /// In base64.
    secret: Zeroizing<String>,
}

impl Key {
    /// All but the secret.
    pub fn shown(&self) -> Value {
        json!({
            "issuer": self.issuer,
            "account_name": self.account_name,
            "period": self.scheme.period_s,
            "algorithm": self.scheme.algorithm.name(),
            "digits": self.scheme.digits,
        })
    }

    pub fn fingerprint(&self) -> [u8; 32] {
        fingerprint(&self.secret)
    }

    pub fn secret(&self) -> Result<Zeroizing<Vec<u8>>, Error> {
        BASE64.decode(self.secret.as_str()).map(Zeroizing::new).map_err(|_| stored::unknown())
    }
}

/// Where the used and wrong codes of a key are recorded.
pub fn codes_record_key(ctx: &Context<'_>, mount: &Mount, name: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::EngineMoment, [mount.uuid(), name])
}

pub fn record_key(ctx: &Context<'_>, mount: &Mount, name: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::EngineRecord, [mount.uuid(), KEYS, name])
}

pub fn load(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Option<Stored<Key>>, Error> {
    let found = stored::load::<Key>(ctx.view, ctx.barrier, &record_key(ctx, mount, name), 0)?;
    match found {
        Some(found) if found.value.format != FORMAT => Err(stored::unknown()),
        found => Ok(found),
    }
}

pub fn list(ctx: &Context<'_>, mount: &Mount, query: &Query) -> Result<Plan, Error> {
    let below = ctx.barrier.key(Kind::EngineRecord, [mount.uuid(), KEYS]);
    let names = stored::names_below(ctx.view, ctx.barrier, &below, 0)?;
    Ok(Reply::json(&json!({ "keys": paging::page(names, query)? })).into())
}

pub fn read(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    Ok(Reply::json(&load(ctx, mount, name)?.ok_or(Error::NotFound)?.value.shown()).into())
}

pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, name: &str, key: &Key) -> Result<(), Error> {
    stored::put(ctx, txn, &record_key(ctx, mount, name), &format!("{}/{name}", mount.uuid()), key, 0)
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let mut txn = mount.guarded_txn(ctx);
    for key in [record_key(ctx, mount, name), codes_record_key(ctx, mount, name)] {
        if ctx.view.stamp(&key)?.is_some() {
            txn.delete(key);
        }
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Generates a secret (`generate`), or imports that of another service. An existing key is replaced.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    check_name(name)?;
    let flag = |name, default| Ok::<_, Error>(fields::boolean(body, name)?.unwrap_or(default));
    let generates = flag("generate", false)?;
    let url = Zeroizing::new(fields::text(body, "url")?.unwrap_or_default());
    let given = Zeroizing::new(fields::text(body, "key")?.unwrap_or_default());
    if generates && !(url.is_empty() && given.is_empty()) {
        let which = if given.is_empty() { "url" } else { "key" };
        return Err(Error::invalid(format!("a {which} should not be passed if generate is true")));
    }
    let parts = match url.as_str() {
        "" => otpauth::Parts::default(),
        url => otpauth::read(url).ok_or_else(|| {
            Error::invalid("url is not of the form otpauth://totp/ISSUER:ACCOUNT?secret=...")
        })?,
    };
    // The URL takes precedence over the other fields.
    let fields_of_url =
        [("period", &parts.period), ("digits", &parts.digits), ("algorithm", &parts.algorithm)];
    let mut said = body.clone();
    for (name, value) in fields_of_url.into_iter().filter(|(_, value)| !value.is_empty()) {
        said.insert(name.to_owned(), value.as_str().into());
    }
    let scheme = scheme(&said)?;
    let or_field = |part: &str, name| match part {
        "" => fields::bounded_text(body, name, TEXT_BYTES_MAX),
        part if part.len() > TEXT_BYTES_MAX => {
            Err(Error::invalid(format!("{name} has at most {TEXT_BYTES_MAX} bytes")))
        }
        part => Ok(part.to_owned()),
    };
    let (issuer, account_name) =
        (or_field(&parts.issuer, "issuer")?, or_field(&parts.account, "account_name")?);
    let (secret, reply) = if generates {
        for (name, value) in [("account_name", &account_name), ("issuer", &issuer)] {
            if value.is_empty() {
                return Err(Error::invalid(format!("the {name} value is required for generated keys")));
            }
        }
        let bytes = size(body, "key_size", KEY_BYTES_DEFAULT, 1..=KEY_BYTES_MAX)?;
        let mut secret = Zeroizing::new(vec![0; bytes]);
        ctx.rng.fill_bytes(&mut secret);
        let pixels = size(body, "qr_size", BARCODE_PIXELS_DEFAULT, 0..=BARCODE_PIXELS_MAX)?;
        let reply = if flag("exported", true)? {
            shown(&otpauth::write(&issuer, &account_name, &scheme, &secret), pixels)?
        } else {
            Reply::no_content()
        };
        (secret, reply)
    } else {
        let given = if url.is_empty() { given } else { parts.secret };
        if given.trim().is_empty() {
            return Err(Error::invalid("the key value is required"));
        }
        let secret = otpauth::secret(&given)
            .ok_or_else(|| Error::invalid("invalid key value: it must be the secret in base32"))?;
        (secret, Reply::no_content())
    };
    let mut txn = mount.guarded_txn(ctx);
    let secret = Zeroizing::new(BASE64.encode(&*secret));
    let key = Key { format: FORMAT, issuer, account_name, scheme, secret };
    put(ctx, &mut txn, mount, name, &key)?;
    // The codes of a previous key of this name.
    let of_codes = codes_record_key(ctx, mount, name);
    if ctx.view.stamp(&of_codes)?.is_some() {
        txn.delete(of_codes);
    }
    Ok(Plan { txn, reply })
}

/// The secret in the form for authenticator apps. It is shown only this once.
fn shown(url: &str, pixels: usize) -> Result<Reply, Error> {
    if pixels == 0 {
        return Ok(Reply::json(&json!({ "url": url })));
    }
    let picture = Zeroizing::new(BASE64.encode(barcode::png(url, pixels)?.as_slice()));
    Ok(Reply::json(&json!({ "url": url, "barcode": picture.as_str() })))
}

fn scheme(body: &Map<String, Value>) -> Result<Scheme, Error> {
    let algorithm = fields::text(body, "algorithm")?.unwrap_or_else(|| Algorithm::Sha1.name().to_owned());
    let algorithm = Algorithm::named(&algorithm.to_ascii_uppercase()).ok_or_else(|| {
        Error::invalid("the algorithm value is not valid: it must be SHA1, SHA256 or SHA512")
    })?;
    let digits = match fields::integer(body, "digits")? {
        None | Some(6) => 6,
        Some(8) => 8,
        _ => return Err(Error::invalid("the digits value can only be 6 or 8")),
    };
    let period_s = fields::duration_s(body, "period")?.unwrap_or(PERIOD_S_DEFAULT);
    if period_s <= 0 {
        return Err(Error::invalid("the period value must be greater than zero"));
    }
    if period_s > PERIOD_S_MAX {
        return Err(Error::invalid("the period value must be at most a day"));
    }
    let skew = match fields::integer(body, "skew")? {
        None | Some(1) => 1,
        Some(0) => 0,
        _ => return Err(Error::invalid("the skew value must be 0 or 1")),
    };
    Ok(Scheme { algorithm, digits, period_s: period_s.unsigned_abs(), skew })
}

fn size(
    body: &Map<String, Value>,
    name: &str,
    default: i64,
    allowed: std::ops::RangeInclusive<i64>,
) -> Result<usize, Error> {
    let given = fields::integer(body, name)?.unwrap_or(default);
    let refuse =
        || Error::invalid(format!("the {name} value must be from {} to {}", allowed.start(), allowed.end()));
    if allowed.contains(&given) { usize::try_from(given).map_err(|_| refuse()) } else { Err(refuse()) }
}

/// Names of accounts are often mail addresses: an `@` may stand where a `-` may.
fn check_name(name: &str) -> Result<(), Error> {
    if name.len() <= TEXT_BYTES_MAX && fields::is_name(&name.replace('@', "-")) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a key's name must consist of letters, digits, '_', '-', '.' and '@', begin and end with one of the \
         first three, and have at most {TEXT_BYTES_MAX} bytes"
    )))
}
