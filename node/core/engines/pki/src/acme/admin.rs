//! What operators do with a token: the settings, keys for external account binding, and a look at accounts.

use conclave_kernel::context::new_uuid;
use conclave_kernel::paging::page;
use conclave_kernel::time::agreed_time_text;
use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request, fields, stored};
use serde_json::{Map, Value, json};

use super::directory;
use super::identifier::Identifier;
use super::model::{ACCOUNTS, Account, BINDINGS, Binding, Status, random_text, time_or_empty};
use super::settings::{NOT_REQUIRED, SETTINGS, SIGN_VERBATIM, Settings};
use super::store::Store;
use crate::catalog::Authority;
use crate::x509::der::time_text;

/// As in Vault, so that scanners for leaked secrets know the key. It is base64url itself, and part of the key.
pub const KEY_PREFIX: &str = "vault-eab-0-";
const KEY_TYPE: &str = "hs";

pub fn store_of<'m>(ctx: &Context<'_>, mount: &'m Mount) -> Store<'m> {
    Store { mount_uuid: mount.uuid(), txn: mount.guarded_txn(ctx) }
}

fn describe_settings(settings: &Settings) -> Reply {
    let mut data = json!(settings);
    for list in
        data.as_object_mut().into_iter().flat_map(Map::values_mut).filter(|value| **value == json!([]))
    {
        *list = Value::Null;
    }
    Reply::json(&data)
}

pub fn read_settings(ctx: &mut Context<'_>, mount: &Mount, _: &Request<'_>) -> Result<Plan, Error> {
    Ok(describe_settings(&*Settings::load(ctx, &mut store_of(ctx, mount))?).into())
}

pub fn write_settings(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let mut store = store_of(ctx, mount);
    let settings = fields::merged(&*Settings::load(ctx, &mut store)?, request.body)?;
    settings.check(&Authority::load(ctx, mount.uuid())?)?;
    // A role that was deleted must not keep ACME from being turned off.
    if settings.enabled {
        settings.check_references(ctx, &mut store)?;
    }
    store.put(ctx, &[SETTINGS], &settings, 0)?;
    let mut reply = describe_settings(&settings);
    if settings.enabled
        && settings.default_directory_policy == SIGN_VERBATIM
        && settings.eab_policy == NOT_REQUIRED
    {
        reply.warnings.push(
            "Anybody who reaches this mount gets certificates for any name that they control. To limit that, set \
             default_directory_policy=role:NAME or eab_policy=always-required."
                .to_owned(),
        );
    }
    Ok(Plan { txn: store.txn, reply })
}

fn describe_binding(ctx: &Context<'_>, binding: &Binding) -> Value {
    json!({
        "key_type": KEY_TYPE,
        "acme_directory": format!("{}directory", binding.directory),
        "created_on": agreed_time_text(ctx, binding.created_ms),
    })
}

pub fn create_binding(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (mut store, id) = (store_of(ctx, mount), new_uuid(ctx));
    let key = [KEY_PREFIX, &random_text(ctx)].concat().into();
    let binding = Binding {
        directory: directory::path_of(request),
        created_ms: ctx.now_ms,
        key,
        maker: request.requester.maker(),
    };
    store.put(ctx, &[BINDINGS, &id], &binding, 0)?;
    let mut data = describe_binding(ctx, &binding);
    (data["id"], data["key"]) = (id.into(), binding.key.as_str().into());
    Ok(Plan { txn: store.txn, reply: Reply::json(&data) })
}

fn listed(
    ctx: &Context<'_>,
    store: &Store<'_>,
    folder: &str,
    request: &Request<'_>,
) -> Result<Vec<String>, Error> {
    page(stored::names_below(ctx.view, ctx.barrier, &store.key(ctx, &[folder]), ctx.now_ms)?, request.query)
}

pub fn list_bindings(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (mut store, mut details) = (store_of(ctx, mount), Map::new());
    let ids = listed(ctx, &store, BINDINGS, request)?;
    for id in &ids {
        let binding = store.get(ctx, &[BINDINGS, id])?.ok_or_else(stored::unknown)?;
        details.insert(id.clone(), describe_binding(ctx, &binding));
    }
    Ok(Reply::json(&json!({ "keys": ids, "key_info": details })).into())
}

pub fn delete_binding(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (mut store, path) = (store_of(ctx, mount), [BINDINGS, request.param("key_id")]);
    if store.get::<Binding>(ctx, &path)?.is_none() {
        let warning = "No key id found: it was deleted, or an account has used it.".to_owned();
        return Ok(Reply { warnings: vec![warning], ..Reply::empty(200) }.into());
    }
    store.delete(ctx, &path);
    Ok(Plan { txn: store.txn, reply: Reply::no_content() })
}

pub fn list_accounts(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    Ok(Reply::json(&json!({ "keys": listed(ctx, &store_of(ctx, mount), ACCOUNTS, request)? })).into())
}

fn describe_orders(ctx: &Context<'_>, store: &mut Store<'_>, account: &Account) -> Result<Value, Error> {
    let described = account.orders(ctx, store)?.into_iter().map(|(order, status)| {
        let outcome = order.outcome.as_ref();
        json!({
            "order_id": order.id,
            "status": status,
            "identifiers": order.identifiers.iter().map(Identifier::text).collect::<Vec<_>>(),
            "cert_serial_number": outcome.map(|outcome| outcome.serial.text()).unwrap_or_default(),
            "cert_expiry": outcome.map(|outcome| time_text(outcome.not_after_s)).unwrap_or_default(),
            "order_expiry": agreed_time_text(ctx, order.expires_ms),
        })
    });
    Ok(described.collect())
}

/// Reads an account with its orders, or sets its status.
pub fn account(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (mut store, mut data) = (store_of(ctx, mount), json!({ "eab": {} }));
    let mut account: Account = store.get(ctx, &[ACCOUNTS, request.param("keyid")])?.ok_or(Error::NotFound)?;
    if request.operation == Operation::Write {
        let wanted = fields::text(request.body, "status")?.unwrap_or_default();
        (account.status, account.revoked_ms) = match wanted.trim().to_ascii_lowercase().as_str() {
            "valid" => (Status::Valid, 0),
            "revoked" => {
                (Status::Revoked, if account.revoked_ms == 0 { ctx.now_ms } else { account.revoked_ms })
            }
            _ => return Err(Error::invalid("status must be valid or revoked")),
        };
        account.put(ctx, &mut store)?;
    } else {
        data["orders"] = describe_orders(ctx, &mut store, &account)?;
    }
    if let Some((id, created_ms)) = &account.binding {
        let created = agreed_time_text(ctx, *created_ms);
        data["eab"] = json!({ "eab_id": id, "directory": account.directory, "created_time": created, "key_type": KEY_TYPE });
    }
    for (name, value) in [
        ("key_id", json!(account.id)),
        ("status", json!(account.status)),
        ("contacts", json!(account.contact)),
        ("directory", json!(account.directory)),
        ("created_time", json!(agreed_time_text(ctx, account.created_ms))),
        ("revoked_time", json!(time_or_empty(ctx, account.revoked_ms))),
    ] {
        data[name] = value;
    }
    Ok(Plan { txn: store.txn, reply: Reply::json(&data) })
}
