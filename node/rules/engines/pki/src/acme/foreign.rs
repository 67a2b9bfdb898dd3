//! Imports the accounts and unused bindings of another server. They keep their IDs, because clients store the
//! URL of their account.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::backend::importable::{Importable, record_state};
use conclave_kernel::maker::Maker;
use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_schema::{OneOf, Request};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::jwk::Jwk;
use super::model::{Account, Binding, Holder, Status};
use super::record_types::{ACCOUNTS, BINDINGS, HOLDERS, KEYS};
use super::store::Store;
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
        plan: import_account,
    },
    Importable {
        pattern: "eab/{name}",
        writes: &["config/acme"],
        state: Some(|ctx, mount, id| {
            record_state(ctx, &Store::for_mount(ctx, mount).key(ctx, &BINDINGS, &[id]))
        }),
        plan: import_binding,
    },
    Importable { pattern: "acme/cert/{name}", writes: &["revoke"], state: None, plan: import_holder },
];

/// The fields of an account that only its first import reads.
#[derive(Request)]
struct Registration<'a> {
    #[api(bytes_max = TEXT_BYTES_MAX)]
    directory: String,
    jwk: Option<&'a Value>,
    #[api(time)]
    created_time: u64,
    eab: Option<&'a Map<String, Value>>,
}

#[derive(Request)]
struct UsedBinding {
    #[api(bytes_max = TEXT_BYTES_MAX)]
    eab_id: String,
    #[api(time)]
    created_time: u64,
}

/// The fields of an account that every import updates.
#[derive(Request)]
struct AccountState {
    #[api(bytes_max = TEXT_BYTES_MAX)]
    status: OneOf<Status>,
    #[api(time)]
    revoked_time: u64,
    contacts: Vec<String>,
    has_certificate: bool,
}

#[derive(Request)]
struct UnusedBinding {
    #[api(bytes_max = TEXT_BYTES_MAX)]
    key: Zeroizing<String>,
    #[api(bytes_max = TEXT_BYTES_MAX)]
    directory: String,
    #[api(time)]
    created_time: u64,
}

#[derive(Request)]
struct ForeignHolder {
    #[api(bytes_max = TEXT_BYTES_MAX)]
    account: String,
}

fn new_account(id: &str, given: Registration<'_>) -> Result<Account, Error> {
    let key = Jwk::parse(given.jwk.unwrap_or(&Value::Null))
        .map_err(|_| Error::invalid("its type of key is not supported: have its client register again"))?;
    let binding = given.eab.map(UsedBinding::parse).transpose()?;
    Ok(Account {
        id: id.to_owned(),
        directory: given.directory,
        key,
        status: Status::Valid,
        contact: Vec::new(),
        created_ms: given.created_time,
        revoked_ms: 0,
        expires_ms: 0,
        binding: binding.map(|used| (used.eab_id, used.created_time)),
        has_certificate: false,
        maker: Maker::default(),
    })
}

/// Imports an account. If it already exists here, it keeps its key, because its client may have changed the
/// key. If it is deactivated or revoked here, it stays so.
fn import_account(
    ctx: &mut Context<'_>,
    mount: &Mount,
    id: &str,
    body: &Map<String, Value>,
) -> Result<Txn, Error> {
    let mut store = Store::for_mount(ctx, mount);
    let mut account = match store.get::<Account>(ctx, &ACCOUNTS, &[id])? {
        Some(present) if present.status != Status::Valid => return Ok(Txn::default()),
        Some(present) => present,
        None => new_account(id, Registration::parse(body)?)?,
    };

    let key_owner = store.get::<String>(ctx, &KEYS, &[&account.directory, &account.key.thumbprint])?;
    if key_owner.is_some_and(|owner| owner != id) {
        return Err(Error::invalid("another account has its key here: its client has registered again"));
    }

    let given = AccountState::parse(body)?;
    account.status = match given.status.known() {
        Some(status @ (Status::Valid | Status::Deactivated | Status::Revoked)) => status,
        _ => return Err(Error::invalid("status must be valid, deactivated or revoked")),
    };
    account.revoked_ms = given.revoked_time;
    account.contact = given.contacts;
    account.has_certificate |= given.has_certificate;

    let buffer_ms = Authority::load(ctx, mount.uuid())?.tidy.run.acme_account_safety_buffer * 1_000;
    account.expires_ms = if account.is_stranger() { ctx.now_ms + buffer_ms } else { 0 };
    account.put(ctx, &mut store)?;
    Ok(store.txn)
}

fn import_binding(
    ctx: &mut Context<'_>,
    mount: &Mount,
    id: &str,
    body: &Map<String, Value>,
) -> Result<Txn, Error> {
    let mut store = Store::for_mount(ctx, mount);
    let UnusedBinding { key, directory, created_time: created_ms } = UnusedBinding::parse(body)?;
    let key_bytes = Zeroizing::new(URL_SAFE_NO_PAD.decode(key.as_bytes()).unwrap_or_default()).len();
    if key_bytes < BINDING_KEY_BYTES_MIN {
        return Err(Error::invalid(format!(
            "key must be at least {BINDING_KEY_BYTES_MIN} bytes in base64url"
        )));
    }

    // The read makes the transaction require the binding, because an account may be using it up right now.
    store.get::<Binding>(ctx, &BINDINGS, &[id])?;
    store.put(ctx, &BINDINGS, &[id], &Binding { directory, created_ms, key, maker: Maker::default() }, 0)?;
    Ok(store.txn)
}

/// Imports which `account` has ordered a certificate, and so may revoke it.
fn import_holder(
    ctx: &mut Context<'_>,
    mount: &Mount,
    serial: &str,
    body: &Map<String, Value>,
) -> Result<Txn, Error> {
    let missing = || Error::invalid("its certificate is not here");
    let serial = Serial::parse(serial).ok_or_else(missing)?;
    let certificate = inventory::find(ctx, mount.uuid(), &serial)?.ok_or_else(missing)?.certificate;

    let mut store = Store::for_mount(ctx, mount);
    let serial = certificate.serial.text();
    if store.get::<Holder>(ctx, &HOLDERS, &[&serial])?.is_none() {
        let expires_ms = records::expiry_ms(ctx, certificate.not_after_s, 0);
        let holder = Holder { account: ForeignHolder::parse(body)?.account, is_replaced: false, expires_ms };
        store.put(ctx, &HOLDERS, &[&serial], &holder, expires_ms)?;
    }
    Ok(store.txn)
}
