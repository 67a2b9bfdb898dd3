//! Google Secret Manager: REST below `/v1/projects/`, and gRPC.

mod grpc;
mod service_account;

use conclave_kernel::Reply;
use conclave_kv::gcp::Code;
use conclave_kv::gcp::wire::{self, Asked};
use conclave_proto::secret::Secret;
use conclave_proto::wire::HEADER_TOKEN;
use hyper::{Method, Request};
use serde_json::json;

use super::bearer::{self, BODY_BYTES_MAX, Refused};
use super::mounted::is_mounted;
use super::wire_api::{Exchange, Responding};
use crate::pipeline::Service;
use crate::pipeline::request_syntax::parse_query;

/// The path in the audit records of requests that name no secret yet.
const API: &str = "gcp:secretmanager";
/// A header that all of Google's SDKs send.
const SDK_HEADER: &str = "x-goog-api-client";

/// Returns whether a request is for Google's API. Its REST paths collide with a mount named `projects`. If
/// there is such a mount, only requests from Google's SDKs count.
pub fn is_requested<B>(request: &Request<B>, service: &Service) -> bool {
    let path = request.uri().path();
    let headers = request.headers();
    if wire::is_rest_path(path) {
        return headers.contains_key(SDK_HEADER)
            || !(headers.contains_key(HEADER_TOKEN) || is_mounted(path, service));
    }
    path.starts_with(wire::SERVICE) && request.method() == Method::POST
}

pub fn answer(mut exchange: Exchange) -> Responding {
    Box::pin(async move {
        let method = exchange.head.uri.path().strip_prefix(wire::SERVICE).map(str::to_owned);
        let outcome = match reply(&mut exchange, method.as_deref()).await {
            Ok(reply) => Ok(reply),
            Err(refused) => Err(Box::pin(refused.audit(&exchange, API)).await),
        };

        // Only a request by gRPC has a method.
        match (outcome, method) {
            (Ok(reply), None) => bearer::respond(&exchange, reply),
            (Ok(reply), Some(method)) => grpc::respond(&exchange, &method, &reply),
            (Err(refused), None) => {
                let Code { name, status, .. } = Code::of(&refused.refusal);
                let error = json!({ "code": status, "message": refused.refusal.message, "status": name });
                refused.respond(&exchange, status, &json!({ "error": error }))
            }
            (Err(Refused { refusal, .. }), Some(_)) => {
                grpc::refuse(&exchange, Code::of(&refusal), &refusal.message)
            }
        }
    })
}

/// Authenticates, translates and performs a request. `method` is the gRPC method, or `None` for REST.
async fn reply(exchange: &mut Exchange, method: Option<&str>) -> Result<Reply, Refused> {
    let body = exchange.body(BODY_BYTES_MAX).await?;
    let token = match bearer::token(exchange) {
        Some(jwt) if service_account::is_jwt(jwt) => service_account::verify(exchange, jwt).await?,
        Some(token) => Secret::new(token.to_owned()),
        None => {
            return Err(Refused::no_token(
                "The request has no credential: send a token of Conclave as its bearer token, or use a key file of \
                 'conclave access-key create -type=gcp'.",
            ));
        }
    };

    let head = &exchange.head;
    let Asked { project, request } = match method {
        Some(method) => wire::grpc(method, &body)?,
        None => {
            let query = parse_query(head.uri.query().unwrap_or_default())?;
            wire::rest(head.method.as_str(), head.uri.path(), &query, &body)?
        }
    };
    bearer::perform(exchange, token, &format!("{project}/"), request).await
}
