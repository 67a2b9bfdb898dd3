//! `identity/mfa/method`: creates, reads, updates, lists and deletes MFA methods.

use conclave_api::identity::{
    MfaMethodName, TotpAlgorithm, TotpMethod, TotpMethodId, TotpMethodRequest, TotpScheme,
};
use conclave_kernel::backend::schema::{Field, ignored};
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_keys::totp::{Algorithm, Scheme};
use conclave_proto::log::Txn;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::payload::FieldGroup;
use conclave_schema::{Choice as _, OneOf, Payload, Response};
use serde_json::{Map, Value};

use super::clear;
use super::table::{Method, Table};
use crate::identity::new_id;

/// The only type of MFA methods.
pub const TYPE: &str = "totp";
/// There is one namespace.
const NAMESPACE: &str = "root";

const PERIOD_S_DEFAULT: i64 = 30;
/// The longest period of a code. A code that stayed valid for longer would in effect be a password.
const PERIOD_S_MAX: i64 = 24 * 3_600;
const KEY_BYTES_DEFAULT: i64 = 20;
const KEY_BYTES_MAX: i64 = 256;
/// Side length of the barcode.
const BARCODE_PIXELS_DEFAULT: i64 = 200;
const BARCODE_PIXELS_MAX: i64 = 2_048;
const ATTEMPTS_DEFAULT: i64 = 5;
const ATTEMPTS_MAX: i64 = 1_000;
/// Longest name of a method or an issuer, in bytes.
const NAME_BYTES_MAX: usize = 256;
const NAME_IN_USE: &str = "a login MFA method configuration with this method name already exists";

impl Method {
    /// Reads a method from a request. Missing fields get their defaults, also in an update, as in
    /// Vault.
    pub(super) fn from_request(id: String, name: String, request: TotpMethodRequest) -> Result<Self, Error> {
        let scheme = checked_scheme(&request.scheme)?;
        let key_bytes = request.key_size.unwrap_or(KEY_BYTES_DEFAULT);
        let key_bytes = between(key_bytes, 1, KEY_BYTES_MAX, "key_size must be greater than zero")?;

        let issuer = request.issuer;
        if issuer.is_empty() {
            return Err(Error::invalid("issuer must be set"));
        }
        if issuer.len() > NAME_BYTES_MAX || issuer.chars().any(char::is_control) {
            let message = format!("issuer has at most {NAME_BYTES_MAX} bytes and no control characters");
            return Err(Error::invalid(message));
        }

        let attempts = match request.max_validation_attempts {
            0 => ATTEMPTS_DEFAULT,
            attempts => attempts,
        };
        let attempts_max =
            between(attempts, 1, ATTEMPTS_MAX, "max_validation_attempts must be greater than zero")?;
        let pixels = request.qr_size.unwrap_or(BARCODE_PIXELS_DEFAULT);
        let pixels = between(pixels, 0, BARCODE_PIXELS_MAX, "qr_size must not be negative")?;

        Ok(Self {
            id,
            name,
            issuer,
            scheme,
            key_bytes: usize::try_from(key_bytes).unwrap_or_default(),
            barcode_pixels: usize::try_from(pixels).unwrap_or_default(),
            attempts_max,
        })
    }

    pub(super) fn show(&self) -> TotpMethod {
        TotpMethod {
            id: self.id.clone(),
            name: self.name.clone(),
            kind: TYPE.to_owned(),
            issuer: self.issuer.clone(),
            algorithm: OneOf::from_text(self.scheme.algorithm.name()),
            digits: self.scheme.digits,
            period: self.scheme.period_s,
            skew: self.scheme.skew,
            key_size: self.key_bytes,
            qr_size: self.barcode_pixels,
            max_validation_attempts: self.attempts_max,
            namespace_id: NAMESPACE.to_owned(),
            namespace_path: String::new(),
        }
    }
}

pub(super) fn checked_scheme(request: &TotpScheme) -> Result<Scheme, Error> {
    let algorithm = match request.algorithm.as_ref().map_or(Some(TotpAlgorithm::Sha1), OneOf::known) {
        Some(TotpAlgorithm::Sha1) => Algorithm::Sha1,
        Some(TotpAlgorithm::Sha256) => Algorithm::Sha256,
        Some(TotpAlgorithm::Sha512) => Algorithm::Sha512,
        None => return Err(Error::invalid("unrecognized algorithm")),
    };
    let digits = match request.digits.unwrap_or(6) {
        6 => 6,
        8 => 8,
        _ => return Err(Error::invalid("digits can only be 6 or 8")),
    };
    let period_s = request.period.unwrap_or(PERIOD_S_DEFAULT);
    let period_s = between(period_s, 1, PERIOD_S_MAX, "period must be greater than zero")?;
    let skew = match request.skew.unwrap_or(1) {
        0 => 0,
        1 => 1,
        _ => return Err(Error::invalid("skew must be 0 or 1")),
    };
    Ok(Scheme { algorithm, digits, period_s, skew })
}

fn between(value: i64, least: i64, most: i64, too_small: &str) -> Result<u64, Error> {
    if value < least {
        return Err(Error::invalid(too_small));
    }
    if value > most {
        return Err(Error::invalid(format!("{too_small}, and at most {most}")));
    }
    u64::try_from(value).map_err(|_| Error::invalid(too_small))
}

/// A field of Vault that is accepted and has no effect. It is not in [`TotpMethodRequest`], so that a response
/// with data can list it in its warning about ignored fields.
pub struct IgnoredMethodFields;

impl FieldGroup for IgnoredMethodFields {
    const FIELDS: &'static [Field] = &[ignored("enable_self_enrollment")];
}

pub type MethodBody = (TotpMethodRequest, IgnoredMethodFields);

/// Creates a method, or updates the one with the name in the body.
pub fn create(ctx: &mut Context<'_>, payload: Payload<'_, MethodBody>) -> Result<Plan<TotpMethodId>, Error> {
    write(ctx, None, payload)
}

/// Updates the method with this ID. The response has no data.
pub fn update(ctx: &mut Context<'_>, id: &str, payload: Payload<'_, MethodBody>) -> Result<Plan, Error> {
    write(ctx, Some(id), payload).map(Plan::erase_type)
}

fn write(
    ctx: &mut Context<'_>,
    id: Option<&str>,
    payload: Payload<'_, MethodBody>,
) -> Result<Plan<TotpMethodId>, Error> {
    let (settings, _) = payload.split();
    let mut table = Table::load(ctx)?;
    let name = name_in(payload.json())?;
    let named = table.methods.values().find(|method| !name.is_empty() && method.name == name).cloned();
    let present = match id {
        // As in Vault, an update of an unknown ID has no effect and is no error.
        Some(id) => match table.methods.get(id).cloned() {
            None => return Ok(Reply::no_content().into()),
            present => present,
        },
        None => named.clone(),
    };
    if named.is_some_and(|named| present.as_ref().is_some_and(|present| present.id != named.id)) {
        return Err(Error::invalid(NAME_IN_USE));
    }

    let kept_name =
        if name.is_empty() { present.as_ref().map(|method| method.name.clone()) } else { Some(name) };
    let method_id = present.map_or_else(|| new_id(ctx), |present| present.id);
    let method = Method::from_request(method_id.clone(), kept_name.unwrap_or_default(), settings.parse()?)?;
    table.methods.insert(method_id.clone(), method);

    let mut txn = Txn::default();
    table.put(ctx, &mut txn)?;
    let warnings = fields::body_warnings(payload.json(), &[TotpMethodRequest::FIELDS]);
    let reply = match id {
        Some(_) => Reply::no_content(),
        None => Reply { warnings, ..Reply::of(&TotpMethodId { method_id }) },
    };
    Ok(Plan { txn, reply })
}

fn name_in(body: &Map<String, Value>) -> Result<String, Error> {
    let name = MfaMethodName::parse(body)?.method_name;
    if name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        let message = format!("method_name has at most {NAME_BYTES_MAX} bytes and no control characters");
        return Err(Error::invalid(message));
    }
    Ok(name)
}

/// Creates or replaces a method under the ID that it had on another server, because clients name that ID when
/// they send codes.
pub fn import(ctx: &mut Context<'_>, id: &str, payload: Payload<'_, MethodBody>) -> Result<Plan, Error> {
    if id.len() > NAME_BYTES_MAX || !fields::is_name(id) {
        return Err(Error::invalid("the ID of a method must consist of letters, digits and '-'"));
    }

    let (settings, _) = payload.split();
    let mut table = Table::load(ctx)?;
    let name = name_in(payload.json())?;
    if table.methods.values().any(|other| !name.is_empty() && other.name == name && other.id != id) {
        return Err(Error::invalid(NAME_IN_USE));
    }

    let method = Method::from_request(id.to_owned(), name, settings.parse()?)?;
    let mut txn = Txn::default();
    if table.methods.insert(id.to_owned(), method).is_none() {
        clear::cancel(ctx, &mut txn, id);
    }
    table.put(ctx, &mut txn)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn read(ctx: &Context<'_>, id: &str) -> Result<Reply<TotpMethod>, Error> {
    let table = Table::load(ctx)?;
    Ok(Reply::of(&table.methods.get(id).ok_or(Error::NotFound)?.show()))
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<KeysWithInfo<TotpMethod>>, Error> {
    let table = Table::load(ctx)?;
    list_reply(table.methods.iter().map(|(id, method)| (id.clone(), method.show())))
}

/// A list response with the details of each entry.
pub(super) fn list_reply<T: Response>(
    found: impl Iterator<Item = (String, T)>,
) -> Result<Reply<KeysWithInfo<T>>, Error> {
    let list: KeysWithInfo<T> = found.collect();
    if list.keys.is_empty() {
        return Err(Error::NotFound);
    }
    Ok(Reply::of(&list))
}

/// Deletes a method that no enforcement uses, and queues the deletion of its secrets. It is no
/// error if there is no such method.
///
/// # Errors
/// [`Error::Invalid`]: an enforcement uses it.
pub fn delete(ctx: &mut Context<'_>, id: &str) -> Result<Plan, Error> {
    let mut table = Table::load(ctx)?;
    let user =
        table.enforcements.values().find(|enforcement| enforcement.method_ids.iter().any(|one| one == id));
    if let Some(user) = user {
        let message = format!("methodID is still used by an enforcement configuration with ID: {}", user.id);
        return Err(Error::invalid(message));
    }

    let mut txn = Txn::default();
    if table.methods.remove(id).is_some() {
        table.put(ctx, &mut txn)?;
        clear::put(ctx, &mut txn, id)?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}
