//! Accounts and unused bindings of another server, under their IDs: clients keep the URL of their account.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::backend::importable::{Importable, record_state};
use conclave_kernel::maker::Maker;
use conclave_kernel::{Context, Error, Mount, fields};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use super::admin::store_of;
use super::jwk::Jwk;
use super::model::{ACCOUNTS, Account, BINDINGS, Binding, HOLDERS, Holder, KEYS, Status};
use crate::catalog::Authority;
use crate::x509::serial::Serial;
use crate::{inventory, records};

const TEXT_BYTES_MAX: usize = 1_024;
const BINDING_KEY_BYTES_MIN: usize = 32;

pub const ROWS: &[Importable] = &[
    Importable {
        pattern: "acme/mgmt/account/keyid/{name}",
        writes: &["config/acme", "acme/mgmt/account/keyid/{name}"],
        state: None,
        plan: account,
    },
    Importable {
        pattern: "eab/{name}",
        writes: &["config/acme"],
        state: Some(|ctx, mount, id| record_state(ctx, &store_of(ctx, mount).key(ctx, &[BINDINGS, id]))),
        plan: binding,
    },
    Importable { pattern: "acme/cert/{name}", writes: &["revoke"], state: None, plan: holder },
];

fn text(body: &Map<String, Value>, field: &str) -> Result<String, Error> {
    fields::bounded_text(body, field, TEXT_BYTES_MAX)
}

fn time_ms(body: &Map<String, Value>, field: &str) -> Result<u64, Error> {
    Ok(fields::moment_ms(body, field)?.unwrap_or_default())
}

/// An account that has ended here stays so, and one that is here keeps its key: its client may have changed it.
fn account(ctx: &mut Context<'_>, mount: &Mount, id: &str, body: &Map<String, Value>) -> Result<Txn, Error> {
    let mut store = store_of(ctx, mount);
    let mut account = match store.get::<Account>(ctx, &[ACCOUNTS, id])? {
        Some(present) if present.status != Status::Valid => return Ok(Txn::default()),
        Some(present) => present,
        None => Account {
            id: id.to_owned(),
            directory: text(body, "directory")?,
            key: Jwk::parse(body.get("jwk").unwrap_or(&Value::Null)).map_err(|_| {
                Error::invalid("its type of key is not supported: have its client register again")
            })?,
            status: Status::Valid,
            contact: Vec::new(),
            created_ms: time_ms(body, "created_time")?,
            revoked_ms: 0,
            expires_ms: 0,
            binding: match fields::object(body, "eab")? {
                Some(bound) => Some((text(bound, "eab_id")?, time_ms(bound, "created_time")?)),
                None => None,
            },
            has_certificate: false,
            maker: Maker::default(),
        },
    };
    if store
        .get::<String>(ctx, &[KEYS, &account.directory, &account.key.thumbprint])?
        .is_some_and(|other| other != id)
    {
        return Err(Error::invalid("another account has its key here: its client has registered again"));
    }
    account.status = serde_json::from_value(json!(text(body, "status")?))
        .map_err(|_| Error::invalid("status must be valid, deactivated or revoked"))?;
    account.revoked_ms = time_ms(body, "revoked_time")?;
    account.contact = fields::texts(body, "contacts")?.unwrap_or_default();
    account.has_certificate |= fields::boolean(body, "has_certificate")? == Some(true);
    let buffer_ms = Authority::load(ctx, mount.uuid())?.tidy.acme_account_safety_buffer * 1_000;
    account.expires_ms = if account.is_stranger() { ctx.now_ms + buffer_ms } else { 0 };
    account.put(ctx, &mut store)?;
    Ok(store.txn)
}

fn binding(ctx: &mut Context<'_>, mount: &Mount, id: &str, body: &Map<String, Value>) -> Result<Txn, Error> {
    let (mut store, key) = (store_of(ctx, mount), Zeroizing::new(text(body, "key")?));
    if Zeroizing::new(URL_SAFE_NO_PAD.decode(key.as_bytes()).unwrap_or_default()).len()
        < BINDING_KEY_BYTES_MIN
    {
        return Err(Error::invalid(format!(
            "key must be at least {BINDING_KEY_BYTES_MIN} bytes in base64url"
        )));
    }
    // Required, since an account may be using it up right now.
    store.get::<Binding>(ctx, &[BINDINGS, id])?;
    let (directory, created_ms) = (text(body, "directory")?, time_ms(body, "created_time")?);
    store.put(ctx, &[BINDINGS, id], &Binding { directory, created_ms, key, maker: Maker::default() }, 0)?;
    Ok(store.txn)
}

/// The `account` that has ordered a certificate, and so may revoke it.
fn holder(
    ctx: &mut Context<'_>,
    mount: &Mount,
    serial: &str,
    body: &Map<String, Value>,
) -> Result<Txn, Error> {
    let found =
        Serial::parse(serial).map(|serial| inventory::find(ctx, mount.uuid(), &serial)).transpose()?;
    let certificate =
        found.flatten().ok_or_else(|| Error::invalid("its certificate is not here"))?.certificate;
    let (mut store, serial) = (store_of(ctx, mount), certificate.serial.text());
    if store.get::<Holder>(ctx, &[HOLDERS, &serial])?.is_none() {
        let expires_ms = records::expiry_ms(ctx, certificate.not_after_s, 0);
        let holder = Holder { account: text(body, "account")?, is_replaced: false, expires_ms };
        store.put(ctx, &[HOLDERS, &serial], &holder, expires_ms)?;
    }
    Ok(store.txn)
}
