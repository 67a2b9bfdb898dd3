//! Token introspection: whether an identity token was issued by this cluster and is still valid.

use conclave_kernel::{Context, Error, Reply};
use conclave_keys::jose::Compact;
use conclave_schema::{Payload, Request, Response, lenient};
use serde_json::Value;
use zeroize::Zeroizing;

use super::table::{Loaded, Table};
use super::{OidcCall, role, settings};
use crate::identity::ResolvedEntity;

const MS_PER_S: u64 = 1_000;

#[derive(Request)]
pub struct IntrospectionRequest {
    /// The identity token to check.
    #[api(required, with = lenient::jwt)]
    token: Option<Zeroizing<String>>,
    /// Also require this audience.
    client_id: String,
}

#[derive(Response)]
pub struct Introspection {
    active: bool,
    /// Why the token is not active.
    #[api(omit_empty)]
    error: Option<String>,
}

/// Handles `introspect`.
pub fn introspect(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    payload: Payload<'_, IntrospectionRequest>,
) -> Result<Reply<Introspection>, Error> {
    let IntrospectionRequest { token, client_id } = payload.parse()?;
    let error = verdict(ctx, asked, &token.unwrap_or_default(), &client_id)?.err().map(str::to_owned);
    Ok(Reply::of(&Introspection { active: error.is_none(), error }))
}

/// Checks an identity token. The inner error says why the token is not active.
fn verdict(
    ctx: &mut Context<'_>,
    asked: &OidcCall<'_>,
    token: &str,
    client_id: &str,
) -> Result<Result<(), &'static str>, Error> {
    let loaded = Loaded::load(ctx)?;
    let Ok(token) = Compact::parse_unbounded(token) else {
        return Ok(Err("error parsing token: it is not a signed token"));
    };
    if !is_signed(ctx, &loaded.table, &token)? {
        return Ok(Err("unable to validate the token signature"));
    }

    let claims = token.unproven_claims();
    let text = |name: &str| claims.get(name).and_then(Value::as_str).unwrap_or_default();
    if text("iss") != settings::issuer(&loaded.table.issuer, asked.address) {
        return Ok(Err("error validating claims: invalid issuer claim (iss)"));
    }
    if !client_id.is_empty() && text("aud") != client_id {
        return Ok(Err("error validating claims: invalid audience claim (aud)"));
    }
    if claims.get("exp").and_then(Value::as_u64).unwrap_or_default() < ctx.agreed_ms / MS_PER_S {
        return Ok(Err("error validating claims: token is expired (exp)"));
    }

    let issued_ms = claims.get(role::ISSUED_MS).and_then(Value::as_u64).unwrap_or_default();
    Ok(match ResolvedEntity::load(ctx.view, ctx.barrier, text("sub"))? {
        None => Err("entity was not found"),
        Some(who) if who.entity.disabled => Err("entity is disabled"),
        Some(who) if !who.entity.admits(issued_ms) => {
            Err("entity was deleted or reset after the token was issued")
        }
        Some(_) => Ok(()),
    })
}

/// Whether one of the cluster's keys has signed the token, with the key's own algorithm.
fn is_signed(ctx: &Context<'_>, table: &Table, token: &Compact<'_>) -> Result<bool, Error> {
    let mut published = table.keys.values().flat_map(|key| key.public(ctx.now_ms));
    let signer =
        published.find(|key| token.key_id.as_ref() == Some(&key.id) && key.algorithm == token.algorithm);
    let Some(signer) = signer else { return Ok(false) };
    ctx.view.spend(signer.algorithm.key_type().public_steps())?;
    Ok(signer.key().verifies(signer.algorithm, token.signed, &token.signature))
}
