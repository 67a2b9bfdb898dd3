//! Accounts: their creation with or without a binding, their changes, and the change of their key (RFC 8555, 7.3).

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::context::new_uuid;
use conclave_kernel::{Context, Reply, stored};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::budget::{ACCOUNT_COST, Payer};
use super::directory::json_reply;
use super::exchange::{Answer, Exchange};
use super::jwk::Jwk;
use super::jws::{Jws, Signer};
use super::model::{Account, Binding, Status};
use super::problem::{
    ACCOUNT_DOES_NOT_EXIST, CONFLICT, EXTERNAL_ACCOUNT_REQUIRED, INVALID_CONTACT, MALFORMED, Refusal,
    UNAUTHORIZED, UNSUPPORTED_CONTACT,
};
use super::record_types::{ACCOUNTS, BINDINGS, KEYS};
use crate::x509::name::GeneralName;

const BINDING: &str = "externalAccountBinding";
const CONTACTS_MAX: usize = 8;
/// Maximum size of all contacts of an account together.
const CONTACT_BYTES_MAX: usize = 512;

fn reply(exchange: &Exchange<'_>, status: u16, account: &Account) -> Reply {
    reply_with_binding(exchange, status, account, &Value::Null)
}

/// Builds the response for an account. The response for a new account repeats its `binding` (RFC 8555,
/// 7.3.4).
fn reply_with_binding(exchange: &Exchange<'_>, status: u16, account: &Account, binding: &Value) -> Reply {
    let mut body = json!({
        "status": account.status,
        "contact": account.contact,
        "orders": exchange.directory.url("orders"),
    });
    if !binding.is_null() {
        body[BINDING] = binding.clone();
    }
    json_reply(status, &body).with_header("location", exchange.directory.account_url(&account.id))
}

/// Validates and returns the request's contacts, or `None` if it has no field `contact`.
fn parse_contacts(jws: &Jws) -> Result<Option<Vec<String>>, Refusal> {
    let listed = serde_json::from_value::<Option<Vec<String>>>(jws.field("contact").clone());
    let Some(listed) = listed.map_err(|_| MALFORMED.because("contact must be a list of URLs"))? else {
        return Ok(None);
    };
    if listed.len() > CONTACTS_MAX || listed.iter().map(String::len).sum::<usize>() > CONTACT_BYTES_MAX {
        return Err(INVALID_CONTACT.because(&format!(
            "an account has up to {CONTACTS_MAX} contacts, of {CONTACT_BYTES_MAX} bytes in all"
        )));
    }

    for url in &listed {
        let address = url
            .strip_prefix("mailto:")
            .ok_or_else(|| UNSUPPORTED_CONTACT.because("a contact must begin with mailto:"))?;
        if address.contains(['?', ',']) || !GeneralName::Email(address.to_owned()).is_well_formed() {
            return Err(INVALID_CONTACT.because("a contact must be one email address"));
        }
    }
    Ok(Some(listed))
}

/// Verifies and uses up the binding in a request for a new account. Returns the binding with its ID, or
/// `None` if the request has none and needs none.
fn redeem_binding(
    ctx: &Context<'_>,
    exchange: &mut Exchange<'_>,
    outer: &Jws,
    key: &Jwk,
) -> Result<Option<(String, Binding)>, Refusal> {
    let inner = match outer.field(BINDING) {
        Value::Null if exchange.directory.requires_binding() => {
            return Err(
                EXTERNAL_ACCOUNT_REQUIRED.because("a new account needs a binding: get one at new-eab")
            );
        }
        Value::Null => return Ok(None),
        given => Jws::inner(given.as_object(), &outer.url)?,
    };

    // All of these failures get the same message, which does not reveal which bindings exist.
    let refusal = || {
        UNAUTHORIZED
            .because("the binding is unknown, used up, for another directory, or signed with another key")
    };
    let Signer::Id(id) = &inner.signer else { return Err(refusal()) };
    let binding: Binding = exchange.store.get(ctx, &BINDINGS, &[id])?.ok_or_else(refusal)?;
    let mac_key =
        Zeroizing::new(URL_SAFE_NO_PAD.decode(binding.key.as_bytes()).map_err(|_| stored::unknown())?);
    if !inner.has_mac_by(&mac_key) || binding.directory != exchange.directory.path {
        return Err(refusal());
    }
    if Jwk::parse(&json!(inner.payload))? != *key {
        return Err(MALFORMED.because("the payload of the binding must be the key of the account"));
    }

    exchange.store.delete(ctx, &BINDINGS, &[id]);
    Ok(Some((id.clone(), binding)))
}

/// Handles `new-account`: returns the account that has the request's key, or creates one.
pub fn create(ctx: &mut Context<'_>, exchange: &mut Exchange<'_>) -> Answer {
    let (jws, _) = exchange.authenticate(ctx)?;
    let directory = exchange.directory;
    let key = match &jws.signer {
        Signer::Key(key) if jws.payload.is_some() => key,
        _ => return Err(MALFORMED.because("a request for an account needs jwk and a payload")),
    };

    // A key that is already registered gets its existing account.
    if let Some(id) = exchange.store.get::<String>(ctx, &KEYS, &[&directory.path, &key.thumbprint])?
        && let Some(account) = exchange.store.get(ctx, &ACCOUNTS, &[&id])?
    {
        exchange.check_account(&account)?;
        return Ok(reply(exchange, 200, &account));
    }
    if jws.field("onlyReturnExisting") == true {
        return Err(ACCOUNT_DOES_NOT_EXIST.because("this directory has no account with this key"));
    }

    let contact = parse_contacts(&jws)?.unwrap_or_default();
    let bound = redeem_binding(ctx, exchange, &jws, key)?;
    let mut account = Account {
        id: new_uuid(ctx),
        directory: directory.path.clone(),
        key: key.clone(),
        status: Status::Valid,
        contact,
        created_ms: ctx.now_ms,
        revoked_ms: 0,
        expires_ms: 0,
        maker: bound.as_ref().map(|(id, binding)| binding.maker.through(id)).unwrap_or_default(),
        binding: bound.map(|(id, binding)| (id, binding.created_ms)),
        has_certificate: false,
    };

    // Anybody can create an account without a binding, so it is charged to a budget, and expires unless it
    // gets a certificate.
    if account.is_stranger() {
        Payer::stranger(exchange.request.from).charge(ctx, &mut exchange.store, ACCOUNT_COST)?;
        account.expires_ms = ctx.now_ms + directory.authority.tidy.run.acme_account_safety_buffer * 1_000;
    }
    account.put(ctx, &mut exchange.store)?;
    Ok(reply_with_binding(exchange, 201, &account, jws.field(BINDING)))
}

/// Reads an account, changes its contacts, or deactivates it.
pub fn update(ctx: &mut Context<'_>, exchange: &mut Exchange<'_>) -> Answer {
    let (jws, mut account) = exchange.authenticate_account(ctx)?;
    if account.id != exchange.request.param("kid") {
        return Err(UNAUTHORIZED.because("this is the URL of another account"));
    }

    let contact = parse_contacts(&jws)?;
    let deactivates = jws.field("status") == "deactivated";
    if contact.is_some() || deactivates {
        account.contact = contact.unwrap_or(account.contact);
        if deactivates {
            account.status = Status::Deactivated;
            account.revoked_ms = ctx.now_ms;
        }
        account.put(ctx, &mut exchange.store)?;
    }
    Ok(reply(exchange, 200, &account))
}

/// Replaces the key of an account. The old key signs the request, and the new key signs the JWS inside it.
pub fn change_key(ctx: &mut Context<'_>, exchange: &mut Exchange<'_>) -> Answer {
    let (outer, mut account) = exchange.authenticate_account(ctx)?;
    let directory = exchange.directory;

    let inner = Jws::inner(outer.payload.as_ref(), &outer.url)?;
    let Signer::Key(key) = &inner.signer else { return Err(MALFORMED.because("the inner JWS needs jwk")) };
    inner.verify(ctx, key)?;
    if *inner.field("account") != directory.account_url(&account.id)
        || Jwk::parse(inner.field("oldKey"))? != account.key
    {
        return Err(MALFORMED.because("account and oldKey must be those of the outer JWS"));
    }

    if let Some(id) = exchange.store.get::<String>(ctx, &KEYS, &[&directory.path, &key.thumbprint])? {
        return Err(CONFLICT
            .because("an account has the new key already")
            .with_header("location", directory.account_url(&id)));
    }

    exchange.store.delete(ctx, &KEYS, &[&directory.path, &account.key.thumbprint]);
    account.key = key.clone();
    account.put(ctx, &mut exchange.store)?;
    Ok(reply(exchange, 200, &account))
}
