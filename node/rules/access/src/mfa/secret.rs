//! TOTP secrets, which an entity's device shares with the cluster. A secret is generated here, comes from a
//! person's enrolment, or is imported. A stored secret is not shown again: only codes are checked against it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_api::identity::{TotpAdminRequest, TotpMethodId, TotpScheme, TotpSecret};
use conclave_faults::{Bug, planted};
use conclave_kernel::crypto::Kind;
use conclave_kernel::import::{Item, Outcome};
use conclave_kernel::{Barrier, Context, Error, Plan, Reply, Stored, fields, stored};
use conclave_keys::totp::{Scheme, barcode, otpauth};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use zeroize::{Zeroize as _, Zeroizing};

use super::check;
use super::method::checked_scheme;
use super::table::{Method, Table};
use crate::identity;

/// Version of the record's form: every field that came later has a default.
const VERSION: u32 = 1;
/// How long a [`FirstPasscode`] is accepted.
const FIRST_PASSCODE_MS: u64 = 5 * 60 * 1_000;
/// Longest imported secret, in base32.
const KEY_TEXT_BYTES_MAX: usize = 512;

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Secret {
    version: u32,
    #[serde(with = "hex")]
    pub bytes: Vec<u8>,
    /// The method's parameters when the secret was generated. The device keeps using them even if the method changes.
    pub scheme: Scheme,
    /// The time step of the last accepted code: codes of this step and of earlier ones are refused.
    #[serde(default)]
    pub used_step: u64,
    /// Set from the acceptance of an invitation until the first login. Release 0.6.0 ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_passcode: Option<FirstPasscode>,
}

impl Secret {
    pub(super) fn new(scheme: Scheme, bytes: &[u8]) -> Self {
        Self { version: VERSION, bytes: bytes.to_vec(), scheme, used_step: 0, first_passcode: None }
    }
}

/// A random code that stands in for the device at one login. The device's own code was used up when it was set up,
/// and the person should not have to wait for the next.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FirstPasscode {
    hash: String,
    expires_ms: u64,
}

impl FirstPasscode {
    pub(super) fn new(ctx: &Context<'_>, code: &str) -> Self {
        Self { hash: fingerprint(ctx.barrier, code.as_bytes()), expires_ms: ctx.now_ms + FIRST_PASSCODE_MS }
    }

    pub(super) fn accepts(&self, ctx: &Context<'_>, code: &str) -> bool {
        ctx.now_ms < self.expires_ms && self.hash == fingerprint(ctx.barrier, code.as_bytes())
    }
}

impl Drop for Secret {
    fn drop(&mut self) {
        self.bytes.zeroize();
    }
}

fn key(barrier: &Barrier, method: &str, entity: &str) -> Vec<u8> {
    barrier.key(Kind::TotpSecret, [method, entity])
}

/// The prefix of the keys of a method's secrets.
pub(super) fn prefix(barrier: &Barrier, method: &str) -> Vec<u8> {
    barrier.key(Kind::TotpSecret, [method])
}

pub(super) fn load(ctx: &Context<'_>, method: &str, entity: &str) -> Result<Option<Stored<Secret>>, Error> {
    match stored::load::<Secret>(ctx.view, ctx.barrier, &key(ctx.barrier, method, entity), 0)? {
        Some(found) if found.value.version != VERSION => Err(stored::unknown()),
        found => Ok(found),
    }
}

/// Records that the code of `step` was accepted. The transaction conflicts if another one was
/// accepted meanwhile.
pub(super) fn put_used(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (method, entity): (&str, &str),
    found: &Stored<Secret>,
    step: u64,
) -> Result<(), Error> {
    let key = key(ctx.barrier, method, entity);
    if !planted::is(Bug::CodeUnguarded) {
        txn.require(key.clone(), found.revision);
    }
    let mut used = found.value.clone();
    used.used_step = step;
    used.first_passcode = None;
    stored::put(ctx, txn, &key, &format!("{method}/{entity}"), &used, 0)
}

/// Handles `identity/mfa/method/totp/generate`, for the caller's own entity.
pub fn generate_own(
    ctx: &mut Context<'_>,
    entity_id: &str,
    payload: Payload<'_, TotpMethodId>,
) -> Result<Plan<TotpSecret>, Error> {
    generate(ctx, &payload.parse()?.method_id, entity_id, payload.json())
}

/// Handles `identity/mfa/method/totp/admin-generate`, for the entity in the body.
pub fn admin_generate(
    ctx: &mut Context<'_>,
    payload: Payload<'_, TotpAdminRequest>,
) -> Result<Plan<TotpSecret>, Error> {
    let TotpAdminRequest { method, entity_id } = payload.parse()?;
    generate(ctx, &method.method_id, &entity_id, payload.json())
}

/// Gives an entity a secret, unless it has one. `body` is only searched for unknown fields.
fn generate(
    ctx: &mut Context<'_>,
    method_id: &str,
    entity: &str,
    body: &Map<String, Value>,
) -> Result<Plan<TotpSecret>, Error> {
    let table = Table::load(ctx)?;
    let method = find_method(&table, method_id)?;
    if entity.is_empty() {
        return Err(Error::invalid("missing entityID"));
    }
    let resolved = identity::ResolvedEntity::load(ctx.view, ctx.barrier, entity)?;
    let resolved = resolved.ok_or_else(|| Error::unknown_item("invalid entity ID"))?;
    let entity = resolved.entity.id.as_str();
    if load(ctx, &method.id, entity)?.is_some() {
        let message = format!("Entity already has a secret for MFA method {:?}", method.name);
        return Ok(Reply { warnings: vec![message], ..Reply::empty(200) }.into());
    }

    let mut bytes = Zeroizing::new(vec![0; method.key_bytes]);
    ctx.rng.fill_bytes(&mut bytes);
    let reply = Reply::of(&show(method, entity, &bytes)?);

    let mut txn = Txn::default();
    table.require(&mut txn);
    txn.preconditions.extend(resolved.preconditions.iter().cloned());
    replace(ctx, &mut txn, (&method.id, entity), &Secret::new(method.scheme, &bytes))?;
    let warnings = fields::body_warnings(body, &[TotpAdminRequest::FIELDS]);
    Ok(Plan { txn, reply: Reply { warnings, ..reply } })
}

/// Formats a secret as a URL and a barcode for authenticator apps.
pub(super) fn show(method: &Method, account: &str, bytes: &[u8]) -> Result<TotpSecret, Error> {
    let url = otpauth::write(&method.issuer, account, &method.scheme, bytes);
    let picture = match method.barcode_pixels {
        0 => String::new(),
        pixels => BASE64.encode(barcode::png(&url, pixels)?.as_slice()),
    };
    Ok(TotpSecret { url, barcode: Zeroizing::new(picture) })
}

/// Stores an entity's secret for a method, and replaces any secret that it already has.
pub(super) fn replace(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (method, entity): (&str, &str),
    secret: &Secret,
) -> Result<(), Error> {
    let key = key(ctx.barrier, method, entity);
    txn.require(key.clone(), ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision));
    stored::put(ctx, txn, &key, &format!("{method}/{entity}"), secret, 0)
}

pub(super) fn fingerprint(barrier: &Barrier, bytes: &[u8]) -> String {
    barrier.token_hash(&Zeroizing::new([b"\0totp/".as_slice(), bytes].concat()))
}

/// The keyed hashes of an entity's secrets.
pub fn fingerprints(ctx: &Context<'_>, entity: &str) -> Result<Vec<String>, Error> {
    let mut all = Vec::new();
    for method in Table::load(ctx)?.methods.keys() {
        all.extend(load(ctx, method, entity)?.map(|found| fingerprint(ctx.barrier, &found.value.bytes)));
    }
    Ok(all)
}

/// An item of an import. Its [`TotpScheme`] is read only if the secret is stored.
#[derive(Request)]
struct SecretItem {
    method_id: String,
    #[api(with = identity::imported_id)]
    entity_id: String,
    #[api(bytes_max = KEY_TEXT_BYTES_MAX)]
    key: Zeroizing<String>,
}

/// Imports the secret that a device shares with another server. The item's mark is a keyed hash of the
/// secret.
pub fn import(ctx: &mut Context<'_>, txn: &mut Txn, item: &Item<'_>) -> Result<Outcome, Error> {
    let table = Table::load(ctx)?;
    let SecretItem { method_id, entity_id: entity, key: text } = SecretItem::parse(item.fields)?;
    let method = &find_method(&table, &method_id)?.id;
    let bytes = otpauth::secret(&text).filter(|bytes| !bytes.is_empty());
    let bytes = bytes.ok_or_else(|| Error::invalid("key must be in base32"))?;

    let barrier = ctx.barrier;
    let mark = |bytes: &[u8]| fingerprint(barrier, bytes);
    let revision = match load(ctx, method, &entity)? {
        Some(present) if mark(&present.value.bytes) == mark(&bytes) => {
            return Ok(Outcome::Brought(mark(&bytes)));
        }
        // An earlier import brought this secret, and it was destroyed or replaced here since.
        _ if item.mark == mark(&bytes) => return Ok(Outcome::Ended),
        Some(present) if item.overwrites || item.mark == mark(&present.value.bytes) => present.revision,
        Some(_) => return Ok(Outcome::Differs),
        None if identity::former::is_offboarded(ctx.view, barrier, &entity)? => return Ok(Outcome::Ended),
        None => 0,
    };

    let resolved =
        identity::ResolvedEntity::load(ctx.view, barrier, &entity)?.filter(|found| found.entity.id == entity);
    let resolved = resolved.ok_or_else(|| Error::invalid("its entity is not here"))?;
    let scheme = checked_scheme(&TotpScheme::parse(item.fields)?)?;

    let secret = Secret::new(scheme, &bytes);
    let key = key(barrier, method, &entity);
    table.require(txn);
    txn.preconditions.extend(resolved.preconditions.iter().cloned());
    txn.require(key.clone(), revision);
    stored::put(ctx, txn, &key, &format!("{method}/{entity}"), &secret, 0)?;
    Ok(Outcome::Brought(mark(&bytes)))
}

/// `identity/mfa/method/totp/admin-destroy`: deletes an entity's secret, so that it needs a new
/// one.
pub fn destroy(ctx: &mut Context<'_>, payload: Payload<'_, TotpAdminRequest>) -> Result<Plan, Error> {
    let table = Table::load(ctx)?;
    let TotpAdminRequest { method, entity_id: entity } = payload.parse()?;
    if method.method_id.is_empty() {
        return Err(Error::invalid("missing method ID"));
    }
    if entity.is_empty() {
        return Err(Error::invalid("missing entity ID"));
    }
    if !identity::is_entity(ctx, &entity)? {
        return Err(Error::unknown_item("invalid entity ID"));
    }
    let method = find_method(&table, &method.method_id)?;

    let mut txn = Txn::default();
    forget(ctx, &mut txn, &method.id, &entity)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

fn find_method<'t>(table: &'t Table, id: &str) -> Result<&'t Method, Error> {
    if id.is_empty() {
        return Err(Error::invalid("missing method ID"));
    }
    let missing = || Error::unknown_item(format!("configuration for method ID {id:?} does not exist"));
    table.methods.get(id).ok_or_else(missing)
}

/// Whether an entity has a secret for any method.
pub fn has_second_factor(ctx: &Context<'_>, entity: &str) -> Result<bool, Error> {
    for method in Table::load(ctx)?.methods.keys() {
        if ctx.view.stamp(&key(ctx.barrier, method, entity))?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Deletes the secrets of a deleted entity, and its counts of wrong codes.
pub fn forget_entity(ctx: &Context<'_>, txn: &mut Txn, entity: &str) -> Result<(), Error> {
    for method in Table::load(ctx)?.methods.keys() {
        forget(ctx, txn, method, entity)?;
    }
    Ok(())
}

fn forget(ctx: &Context<'_>, txn: &mut Txn, method: &str, entity: &str) -> Result<(), Error> {
    for key in [key(ctx.barrier, method, entity), check::key(ctx.barrier, method, entity)] {
        if ctx.view.stamp(&key)?.is_some() {
            txn.delete(key);
        }
    }
    Ok(())
}
