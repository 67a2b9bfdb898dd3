//! Roles, and the identity tokens that they issue.

use conclave_kernel::{Context, Error, Plan, Reply, base62};
use conclave_schema::list::Keys;
use conclave_schema::{Payload, Request, Response};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::key::ANY;
use super::settings::{self, issuer_warnings};
use super::table::Loaded;
use super::{OidcCall, check_name, claims, names, seconds};
use crate::identity::ResolvedEntity;

const MS_PER_S: u64 = 1_000;
const TTL_S_DEFAULT: u64 = 24 * 60 * 60;
const CLIENT_ID_CHARACTERS: usize = 26;
/// A claim with the time of issue in milliseconds, for entities that were restored or reset. Their earlier
/// tokens are invalid, and the whole seconds of `iat` are too coarse to tell those from new ones.
pub const ISSUED_MS: &str = "iat_ms";
/// There is one namespace.
pub const NAMESPACE: &str = "root";

#[derive(Request)]
#[api(ignored = "name")]
pub struct RoleRequest {
    /// The name of the signing key. A new role needs it.
    key: Option<String>,
    /// The audience of the tokens. Default: a random ID.
    client_id: Option<String>,
    /// Further claims, as JSON with identity templates.
    template: Option<String>,
    /// The lifetime of the tokens. Default: 24h.
    #[api(duration, with = seconds)]
    ttl: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize, Response)]
pub struct Role {
    pub key: String,
    template: String,
    /// In seconds.
    #[api(rename = "ttl")]
    pub ttl_s: u64,
    /// The audience of its tokens.
    client_id: String,
}

#[derive(Response)]
pub struct IdentityToken {
    token: String,
    client_id: String,
    /// In seconds.
    ttl: u64,
}

pub fn list(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    names(Loaded::load(ctx)?.table.roles.keys())
}

pub fn read(ctx: &Context<'_>, asked: &OidcCall<'_>) -> Result<Reply<Role>, Error> {
    let loaded = Loaded::load(ctx)?;
    let role = loaded.table.roles.get(asked.captured).ok_or(Error::NotFound)?;
    Ok(Reply::of(role))
}

/// Creates a role, or updates the fields that are in the body.
pub fn write(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, RoleRequest>,
) -> Result<Plan, Error> {
    check_name(asked.captured)?;
    let loaded = Loaded::load(ctx)?;
    let given = payload.parse()?;
    let mut table = loaded.table.clone();
    let mut role = table.roles.get(asked.captured).cloned().unwrap_or_else(|| Role {
        key: String::new(),
        template: String::new(),
        ttl_s: TTL_S_DEFAULT,
        client_id: String::new(),
    });

    if let Some(key) = given.key {
        role.key = key;
    }
    if role.key.is_empty() {
        return Err(Error::invalid("the key parameter is required"));
    }
    if let Some(template) = given.template {
        role.template = claims::checked(&template)?;
    }
    role.ttl_s = given.ttl.unwrap_or(role.ttl_s);

    let missing = || Error::invalid(format!("cannot find key {:?}", role.key));
    let key = table.keys.get_mut(&role.key).ok_or_else(missing)?;
    if role.ttl_s > key.verification_ttl_s {
        return Err(Error::invalid(
            "a role's token ttl cannot be longer than the verification_ttl of the key it references",
        ));
    }
    key.prepare(ctx)?;

    if let Some(client_id) = given.client_id {
        role.client_id = client_id;
    }
    if role.client_id.is_empty() {
        role.client_id = base62::random(CLIENT_ID_CHARACTERS, ctx.rng);
    }
    table.roles.insert(asked.captured.to_owned(), role);
    loaded.plan_write(ctx, &table, Vec::new())
}

pub fn delete(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    Loaded::load(ctx)?.delete(ctx, |table| table.roles.remove(asked.captured).is_some())
}

/// `token/NAME`: issues an identity token for the caller.
///
/// # Errors
/// [`Error::Invalid`]: there is no such role, the role may not use its key, or the caller has no entity.
pub fn token(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Reply<IdentityToken>, Error> {
    let loaded = Loaded::load(ctx)?;
    let role = loaded.table.roles.get(asked.captured);
    let role = role.ok_or_else(|| Error::unknown_item(format!("role {:?} not found", asked.captured)))?;
    let key = loaded.table.keys.get(&role.key);
    let key = key.ok_or_else(|| Error::unknown_item(format!("key {:?} not found", role.key)))?;
    if !key.allows(&role.client_id) {
        return Err(Error::invalid(format!(
            "the key {:?} does not list the client ID of the role {:?} as an allowed client ID: add it, or \
             {ANY:?} for all, to the key's allowed_client_ids",
            role.key, asked.captured
        )));
    }

    if asked.entity_id.is_empty() {
        return Err(Error::invalid("no entity associated with the request's token"));
    }
    let who = ResolvedEntity::load(ctx.view, ctx.barrier, asked.entity_id)?;
    let who = who.ok_or_else(|| Error::invalid("the entity of the request's token no longer exists"))?;

    let now_s = ctx.agreed_ms / MS_PER_S;
    let mut payload = json!({
        "iss": settings::issuer(&loaded.table.issuer, asked.address),
        "namespace": NAMESPACE,
        "sub": who.entity.id,
        "aud": role.client_id,
        "exp": now_s + role.ttl_s,
        "iat": now_s,
    });
    if !who.entity.admits(0) {
        payload[ISSUED_MS] = ctx.now_ms.into();
    }
    // The template was checked when it was stored.
    claims::merge(&mut payload, claims::fill(&role.template, &who.subject, now_s).map_err(Error::invalid)?);

    let token = key.sign(ctx, &loaded, &payload)?;
    let issued = IdentityToken { token, client_id: role.client_id.clone(), ttl: role.ttl_s };
    Ok(Reply { warnings: issuer_warnings(&loaded.table.issuer), ..Reply::of(&issued) })
}
