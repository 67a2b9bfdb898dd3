//! The keys of a mount: `keys` and `key/`.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, paging};
use conclave_keys::pem;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::output::{Output, WithSecrets};
use super::request::{answer, key_type, save, text, warning, with_new_key};
use crate::catalog::{Authority, Key};
use crate::x509::serial::with_colons;
use crate::x509::signature::{PrivateKey, family_name};

pub fn described(key: &Key) -> Value {
    json!({ "key_id": key.id, "key_name": key.name, "key_type": family_name(key.private.key_type.family()) })
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let ids = BTreeMap::from_iter(authority.keys.iter().map(|key| (key.id.clone(), key)));
    let page = paging::page(ids.keys().cloned().collect(), request.query)?;
    let info = page
        .iter()
        .map(|id| (id, json!({ "key_name": ids[id].name, "is_default": *id == authority.default_key })));
    Ok(Reply::json(&json!({ "key_info": BTreeMap::from_iter(info), "keys": page })).into())
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let key = authority.key(request.param("key_ref"))?;
    let mut data = described(key);
    data["subject_key_id"] = with_colons(&key.private.public()?.id()).into();
    Ok(Reply::json(&data).into())
}

pub fn rename(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let renamed =
        Key { name: text(request, "key_name")?, ..authority.key(request.param("key_ref"))?.clone() };
    authority.check_key_name(&renamed.name, &renamed.id)?;
    let mut catalog = authority.edit();
    catalog
        .keys
        .iter_mut()
        .filter(|key| key.id == renamed.id)
        .for_each(|key| key.name.clone_from(&renamed.name));
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply: Reply::json(&described(&renamed)) })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let Ok(key) = authority.key(request.param("key_ref")) else { return Ok(Reply::no_content().into()) };
    if let Some(issuer) = authority.issuers.iter().find(|issuer| issuer.key_id == key.id) {
        return Err(Error::invalid(format!("Failed to Delete Key.  Key in Use by Issuer: {}", issuer.id)));
    }
    let mut catalog = authority.edit();
    catalog.remove_key(&key.id);
    let reply = match key.id == authority.default_key {
        true => warning(
            200,
            "The deleted key was the default. Operations without an explicit key need a new default.",
        ),
        false => Reply::no_content(),
    };
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn generate(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<PlanOutcome, Error> {
    let (authority, name, output) =
        (Authority::load(ctx, mount.uuid())?, text(request, "key_name")?, Output::of(request)?);
    let is_exported = match request.param("exported") {
        "exported" => true,
        "internal" => false,
        _ => {
            return Err(Error::invalid(
                "the path must end in internal or exported: keys in a KMS are not supported",
            ));
        }
    };
    authority.check_key_name(&name, "")?;
    with_new_key(ctx, request, key_type(request)?, |ctx, key| {
        let mut secret = BTreeMap::new();
        if is_exported {
            secret.insert("private_key", output.private_key(&key)?);
        }
        let mut catalog = authority.edit();
        let (id, _) = catalog.add_key(ctx, key, &name)?;
        let reply = Reply::json(&WithSecrets { public: described(catalog.key(&id)?), secret });
        Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
    })
}

/// The only private key in a field.
pub fn private_key(ctx: &Context<'_>, request: &Request<'_>, field: &str) -> Result<PrivateKey, Error> {
    match &pem::private_keys(&Zeroizing::new(text(request, field)?))[..] {
        [der] => PrivateKey::parse(ctx, der),
        _ => Err(Error::invalid(format!("{field} must have one unencrypted private key in PEM"))),
    }
}

pub fn import(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let (authority, key) = (Authority::load(ctx, mount.uuid())?, private_key(ctx, request, "pem_bundle")?);
    let mut catalog = authority.edit();
    let (id, is_new) = catalog.add_key(ctx, key, &text(request, "key_name")?)?;
    let warnings = Vec::from_iter(
        (!is_new).then(|| "Key already imported, use key/ endpoint to update name.".to_owned()),
    );
    let reply = answer(&described(catalog.key(&id)?), warnings);
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}
