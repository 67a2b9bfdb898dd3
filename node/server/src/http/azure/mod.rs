//! Azure Key Vault's secrets, at `/secrets` and `/deletedsecrets`, and the endpoints from which its clients get their tokens.

mod authority;

use conclave_kernel::Reply;
use conclave_kv::azure::wire;
use conclave_proto::secret::Secret;
use hyper::header::{HeaderValue, WWW_AUTHENTICATE};
use hyper::{Request, Response};
use serde_json::json;

use super::bearer::{self, BODY_BYTES_MAX, Refused, UNAUTHORIZED};
use super::response::Payload;
use super::wire_api::{Exchange, Responding};
use crate::pipeline::request_syntax::parse_query;

/// The path in the audit records of requests that name no secret yet.
const API: &str = "azure:keyvault";

pub fn is_requested<B>(request: &Request<B>) -> bool {
    wire::is_path(request.uri().path()) || authority::is_path(request.uri().path())
}

pub fn answer(mut exchange: Exchange) -> Responding {
    Box::pin(async move {
        if authority::is_path(exchange.head.uri.path()) {
            return Box::pin(authority::answer(exchange)).await;
        }
        match reply(&mut exchange).await {
            Ok(reply) => bearer::respond(&exchange, reply),
            Err(refused) => refuse(&exchange, &Box::pin(refused.audit(&exchange, API)).await),
        }
    })
}

async fn reply(exchange: &mut Exchange) -> Result<Reply, Refused> {
    let body = exchange.body(BODY_BYTES_MAX).await?;
    let token =
        bearer::token(exchange).ok_or_else(|| Refused::no_token("Request is missing a Bearer token."))?;

    let head = &exchange.head;
    let query = parse_query(head.uri.query().unwrap_or_default())?;
    let request =
        wire::request(head.method.as_str(), head.uri.path(), &query, &authority::url(exchange)?, &body)?;

    // A change must not go to the mount of outdated settings.
    let settings = if request.operation.changes() {
        exchange.current_settings().await?
    } else {
        exchange.settings().await?
    };
    bearer::perform(exchange, Secret::new(token.to_owned()), &settings.azure_mount, request).await
}

fn refuse(exchange: &Exchange, refused: &Refused) -> Response<Payload> {
    let refusal = &refused.refusal;
    let code = match (refusal.code.as_str(), refusal.status) {
        ("", UNAUTHORIZED) => "Unauthorized",
        ("", 403) => "Forbidden",
        ("", 404) => "VaultNotFound",
        ("", 429) => "Throttled",
        ("", 503 | 504) => "ServiceUnavailable",
        ("", 500..) => "InternalError",
        ("", _) => "BadParameter",
        (code, _) => code,
    };

    // A code of the form `OUTER/INNER` has an inner error.
    let error = match code.split_once('/') {
        Some((code, inner)) => {
            json!({ "code": code, "message": refusal.message, "innererror": { "code": inner } })
        }
        None => json!({ "code": code, "message": refusal.message }),
    };

    let mut response = refused.respond(exchange, refusal.status, &json!({ "error": error }));
    if refusal.status == UNAUTHORIZED
        && let Some(Ok(challenge)) = authority::challenge(exchange).map(HeaderValue::try_from)
    {
        response.headers_mut().insert(WWW_AUTHENTICATE, challenge);
    }
    response
}
