//! The keys of a mount: `keys` and `key/`.

use std::collections::BTreeMap;

use conclave_api::pki::{KeyAlgorithm, KeyEncoding, KeyName, NewKey};
use conclave_kernel::{Context, Error, Mount, Plan, PlanOutcome, Reply, Request, paging};
use conclave_keys::pem;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::{OneOf, Payload, Request, Response};
use zeroize::Zeroizing;

use super::output::Output;
use super::request::{key_type, reply_with_warnings, save, warning_reply, with_new_key};
use crate::catalog::{Authority, Key};
use crate::x509::serial::with_colons;
use crate::x509::signature::{PrivateKey, key_algorithm};

#[derive(Request)]
pub struct GenerateRequest {
    #[api(flatten)]
    key: NewKey,
    #[api(flatten)]
    name: KeyName,
    #[api(flatten)]
    encoding: KeyEncoding,
}

#[derive(Request)]
pub struct ImportRequest {
    /// One unencrypted private key, in PEM.
    #[api(required)]
    pem_bundle: Zeroizing<String>,
    #[api(flatten)]
    name: KeyName,
}

#[derive(Response)]
pub struct KeyDetails {
    key_id: String,
    key_name: String,
    key_type: OneOf<KeyAlgorithm>,
    /// Only in the response to a read.
    #[api(omit_empty)]
    subject_key_id: Option<String>,
    /// Only from `keys/generate/exported`.
    #[api(omit_empty)]
    private_key: Option<Zeroizing<String>>,
}

#[derive(Response)]
pub struct KeyInfo {
    key_name: String,
    is_default: bool,
}

pub fn describe(key: &Key) -> KeyDetails {
    KeyDetails {
        key_id: key.id.clone(),
        key_name: key.name.clone(),
        key_type: key_algorithm(key.private.key_type.family()).into(),
        subject_key_id: None,
        private_key: None,
    }
}

pub fn list(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<KeysWithInfo<KeyInfo>>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let ids = BTreeMap::from_iter(authority.keys.iter().map(|key| (key.id.clone(), key)));
    let page = paging::page(ids.keys().cloned().collect(), request.query)?;
    let entries = page.into_iter().map(|id| {
        let info = KeyInfo { key_name: ids[&id].name.clone(), is_default: id == authority.default_key };
        (id, info)
    });
    Ok(Reply::of(&KeysWithInfo::from_iter(entries)))
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<KeyDetails>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let key = authority.key(request.param("key_ref"))?;
    let subject_key_id = Some(with_colons(&key.private.public()?.id()));
    Ok(Reply::of(&KeyDetails { subject_key_id, ..describe(key) }))
}

pub fn rename(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, KeyName>,
) -> Result<Plan<KeyDetails>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let name = payload.parse()?.key_name.get()?;
    let renamed = Key { name, ..authority.key(request.param("key_ref"))?.clone() };
    authority.check_key_name(&renamed.name, &renamed.id)?;

    let mut catalog = authority.edit();
    for key in catalog.keys.iter_mut().filter(|key| key.id == renamed.id) {
        key.name.clone_from(&renamed.name);
    }
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply: Reply::of(&describe(&renamed)) })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let Ok(key) = authority.key(request.param("key_ref")) else { return Ok(Reply::no_content().into()) };
    if let Some(issuer) = authority.issuers.iter().find(|issuer| issuer.key_id == key.id) {
        return Err(Error::invalid(format!("Failed to Delete Key.  Key in Use by Issuer: {}", issuer.id)));
    }

    let mut catalog = authority.edit();
    catalog.remove_key(&key.id);
    let reply = if key.id == authority.default_key {
        warning_reply(
            200,
            "The deleted key was the default. Operations without an explicit key need a new default.",
        )
    } else {
        Reply::no_content()
    };
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}

pub fn generate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, GenerateRequest>,
) -> Result<PlanOutcome<KeyDetails>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = payload.parse()?;
    let name = given.name.key_name.get()?;
    let output = Output::with_key(&given.encoding)?;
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

    with_new_key(ctx, request, key_type(&given.key)?, |ctx, key| {
        let private_key = if is_exported { Some(output.private_key(&key)?) } else { None };
        let mut catalog = authority.edit();
        let (id, _) = catalog.add_key(ctx, key, &name)?;
        let reply = Reply::of(&KeyDetails { private_key, ..describe(catalog.key(&id)?) });
        Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
    })
}

/// Parses a request's field that must have exactly one private key in PEM.
pub fn parse_private_key(ctx: &Context<'_>, text: &str, field: &str) -> Result<PrivateKey, Error> {
    match &pem::private_keys(text)[..] {
        [der] => PrivateKey::parse(ctx, der),
        _ => Err(Error::invalid(format!("{field} must have one unencrypted private key in PEM"))),
    }
}

pub fn import(
    ctx: &mut Context<'_>,
    mount: &Mount,
    _: &Request<'_>,
    payload: Payload<'_, ImportRequest>,
) -> Result<Plan<KeyDetails>, Error> {
    let authority = Authority::load(ctx, mount.uuid())?;
    let given = payload.parse()?;
    let key = parse_private_key(ctx, &given.pem_bundle, "pem_bundle")?;

    let mut catalog = authority.edit();
    let (id, is_new) = catalog.add_key(ctx, key, &given.name.key_name.get()?)?;
    let mut warnings = Vec::new();
    if !is_new {
        warnings.push("Key already imported, use key/ endpoint to update name.".to_owned());
    }

    let reply = reply_with_warnings(&describe(catalog.key(&id)?), warnings);
    Ok(Plan { txn: save(ctx, mount, &authority, catalog)?, reply })
}
