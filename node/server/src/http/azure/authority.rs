//! Stands in for Microsoft's login service: client credentials are the role ID and a secret ID of an AppRole.
//!
//! The tenant is `adfs`, as in Azure Stack. The SDKs treat that as the customer's own server. With any other
//! tenant they would first ask Microsoft whether it knows this host.

use conclave_kernel::{Operation, Query};
use conclave_kv::cloud::Refusal;
use hyper::{Method, Response};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::http::bearer::{self, JSON, Refused, UNAUTHORIZED};
use crate::http::response::Payload;
use crate::http::wire_api::Exchange;
use crate::pipeline::request_syntax::parse_query;

const DISCOVERY: &str = "/adfs/.well-known/openid-configuration";
const TOKEN: &str = "/adfs/oauth2/token";
/// The path in the audit records of requests that do not become a login.
const API: &str = "azure:token";
const UNSUPPORTED_GRANT: &str = "UnsupportedGrantType";
const FORM_BYTES_MAX: usize = 8 * 1024;
/// The lifetime that is reported for a token that does not expire.
const EXPIRES_IN_S: u64 = 24 * 3_600;

pub fn is_path(path: &str) -> bool {
    path == DISCOVERY || path == TOKEN
}

/// Returns this node's URL as the client has named it. The SDKs speak only HTTPS, so if this connection has
/// no TLS, a proxy has terminated it.
pub fn url(exchange: &Exchange) -> Result<String, Failure> {
    let authority =
        bearer::authority(exchange).ok_or_else(|| Failure::invalid("the header Host is not valid"))?;
    Ok(format!("https://{authority}"))
}

/// Returns the `WWW-Authenticate` challenge, which tells a client where to get a token. The SDKs demand that
/// the vault is a subdomain of the resource.
pub fn challenge(exchange: &Exchange) -> Option<String> {
    let authority = bearer::authority(exchange)?;
    let resource = authority.split_once('.').map_or(authority, |(_, parent)| parent);
    Some(format!("Bearer authorization=\"https://{authority}/adfs\", resource=\"https://{resource}\""))
}

pub async fn answer(mut exchange: Exchange) -> Response<Payload> {
    let outcome = match (&exchange.head.method, exchange.head.uri.path()) {
        (&Method::GET, DISCOVERY) => discovery(&exchange),
        (&Method::POST, TOKEN) => issue_token(&mut exchange).await,
        _ => Err(Failure::Unsupported.into()),
    };
    let refused = match outcome {
        Ok(json) => return exchange.respond(200, JSON, json.to_string().into()),
        Err(refused) => refused.audit(&exchange, API).await,
    };

    let refusal = &refused.refusal;
    let error = match refusal.status {
        UNAUTHORIZED => "invalid_client",
        429 | 500.. => "temporarily_unavailable",
        _ if refusal.code == UNSUPPORTED_GRANT => "unsupported_grant_type",
        _ => "invalid_request",
    };
    refused.respond(
        &exchange,
        refusal.status,
        &json!({ "error": error, "error_description": refusal.message }),
    )
}

fn discovery(exchange: &Exchange) -> Result<Value, Refused> {
    let url = url(exchange)?;
    Ok(json!({
        "issuer": format!("{url}/adfs"),
        "token_endpoint": format!("{url}{TOKEN}"),
        // The SDKs require these two fields, but use them only for the logins of people.
        "authorization_endpoint": format!("{url}/adfs/oauth2/authorize"),
        "jwks_uri": format!("{url}/adfs/discovery/keys"),
        "grant_types_supported": ["client_credentials"],
        "token_endpoint_auth_methods_supported": ["client_secret_post"],
    }))
}

/// Exchanges client credentials for a token, by a login at the AppRole mount.
async fn issue_token(exchange: &mut Exchange) -> Result<Value, Refused> {
    let body = exchange.body(FORM_BYTES_MAX).await?;
    let text = str::from_utf8(&body).map_err(|_| Failure::invalid("the form is not valid UTF-8"))?;
    let form = parse_query(text)?;

    if form.first("grant_type") != Some("client_credentials") {
        return Err(Refusal::error(400, UNSUPPORTED_GRANT, "grant_type must be client_credentials").into());
    }
    let (Some(role_id), Some(secret_id)) = (form.first("client_id"), form.first("client_secret")) else {
        let help = "send the role ID of an AppRole as client_id, and a secret ID as client_secret";
        return Err(Failure::invalid(help).into());
    };

    let path = format!("auth/{}login", exchange.current_settings().await?.azure_approle_mount);
    let mut call = exchange.call(Operation::Write, path, Query::default())?;
    let login = json!({ "role_id": role_id, "secret_id": secret_id }).to_string();
    let reply = bearer::answer(exchange, &mut call, login.into_bytes()).await.map_err(|mut refused| {
        if matches!(refused.refusal.status, 400 | 403) {
            refused.refusal.status = UNAUTHORIZED;
        }
        refused
    })?;

    let auth: Value = reply.auth.and_then(|auth| serde_json::from_slice(&auth).ok()).unwrap_or_default();
    let Some(token) = auth["client_token"].as_str().filter(|token| !token.is_empty()) else {
        return Err(Refused::unauthorized(
            "this login needs a second factor, which client credentials cannot give",
        ));
    };
    let expires_in = auth["lease_duration"].as_u64().filter(|seconds| *seconds > 0).unwrap_or(EXPIRES_IN_S);
    Ok(json!({ "token_type": "Bearer", "access_token": token, "expires_in": expires_in }))
}
