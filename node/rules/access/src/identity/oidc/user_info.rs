//! The UserInfo endpoint: returns the user's claims for an access token.

use conclave_kernel::crypto::Carried;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::Response;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::assignment::is_assigned;
use super::authorize::open;
use super::refusal::{Code, Refusal};
use super::table::Loaded;
use super::{OidcCall, claims, scope};
use crate::identity::ResolvedEntity;

const MS_PER_S: u64 = 1_000;

/// The data in an access token. It is only valid at this endpoint.
#[derive(Serialize, Deserialize)]
pub struct AccessToken {
    pub provider: String,
    pub client_id: String,
    pub entity_id: String,
    pub scopes: Vec<String>,
    #[serde(default)]
    pub issued_ms: u64,
    pub expires_at_ms: u64,
}

#[derive(Response)]
pub struct UserInfo {
    /// The ID of the user's entity.
    sub: String,
    /// The claims of the access token's scopes.
    #[api(flatten)]
    claims: Value,
}

/// Handles `provider/NAME/userinfo`.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`]. Errors in the request are returned as OAuth error responses instead.
pub fn user_info(ctx: &mut Context<'_>, asked: &OidcCall<'_>) -> Result<Plan<UserInfo>, Error> {
    let refuse = |code, message: &str| Ok(Refusal::new(code, message).answer());
    let loaded = Loaded::load(ctx)?;
    let table = &loaded.table;
    let Some(provider) = table.providers.get(asked.captured) else {
        return refuse(Code::InvalidRequest, "provider not found");
    };

    let Some(bearer) = asked.bearer else {
        return refuse(Code::InvalidToken, "access token must be sent as a Bearer token");
    };
    let token = open::<AccessToken>(ctx.barrier, Carried::AccessToken, bearer);
    let Some(token) = token.filter(|token| token.provider == asked.captured) else {
        return refuse(Code::InvalidToken, "access token is malformed or invalid");
    };
    if token.expires_at_ms <= ctx.now_ms {
        return refuse(Code::InvalidToken, "access token is expired");
    }

    // Check again that the client and the user are allowed, since that may have changed after the token was issued.
    let Some(client) = table.client(&token.client_id) else {
        return refuse(Code::AccessDenied, "client not found");
    };
    let who = ResolvedEntity::load(ctx.view, ctx.barrier, &token.entity_id)?;
    let Some(who) = who.filter(|who| who.entity.admits(token.issued_ms)) else {
        return refuse(Code::AccessDenied, "identity entity associated with the request not found");
    };
    if !is_assigned(table, &client.assignments, &who) {
        return refuse(Code::AccessDenied, "identity entity not authorized by client assignment");
    }
    if !provider.allows(&token.client_id) {
        return refuse(Code::AccessDenied, "client is not authorized to use the provider");
    }

    let scopes: Vec<String> =
        token.scopes.into_iter().filter(|scope| provider.scopes_supported.contains(scope)).collect();
    let mut data = UserInfo { sub: who.entity.id.clone(), claims: json!({}) };
    match scope::collect_claims(table, &scopes, &who.subject, ctx.agreed_ms / MS_PER_S) {
        Ok(found) => claims::merge(&mut data.claims, found),
        Err(refusal) => return Ok(refusal.answer()),
    }
    Ok(Reply::of(&data).into())
}
