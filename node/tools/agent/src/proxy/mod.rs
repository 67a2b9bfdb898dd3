//! Forwards the requests of local programs to the cluster, and caches the answers.
//!
//! ```text
//! listener -> request -> fresh cache entry --------------------------------.
//!                          `-> cluster -> cached for its token ------------+-> program
//!                                `-> no response: cached answer, as stale -'
//! ```
//!
//! A refusal by the cluster always overrides a cached answer.

mod aws;
mod caches;
mod decide;
mod listener;
mod own_api;
mod query;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use bytes::Bytes;
use conclave_client::{Client, Error, ErrorCode, Outcome, Secret};
use conclave_proto::frames;
use conclave_proto::wire::{BODY_BYTES_MAX, HEADER_ERROR, HEADER_REQUEST, HEADER_TOKEN};
use conclave_toolkit::failure::Failure;
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{
    AGE, AUTHORIZATION, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderValue, WARNING,
};
use hyper::{Request, Response, StatusCode};
use serde_json::{Value, json};

pub use self::caches::Caches;
use self::query::Query;
use crate::cache::{CacheHit, Upstream};
use crate::config::{Listener, Proxy as Settings, UseAgentToken};
use crate::undelivered::Undelivered;

const HEADER_STALE: &str = "x-conclave-stale";
const HEADER_CACHE: &str = "x-cache";

pub type Payload = Either<Full<Bytes>, conclave_client::Body>;

/// Request counts, by the source of the answer.
#[derive(Default)]
struct Counters {
    cluster: AtomicU64,
    cache: AtomicU64,
    stale: AtomicU64,
    failed: AtomicU64,
}

pub struct Proxy {
    upstream: Upstream,
    /// The client for requests that have no cached answer. It accepts responses without proof that they are
    /// from the cluster, so they may be of any format.
    lenient_client: Client,
    own_token: UseAgentToken,
    caches: Option<Caches>,
    /// Whether the agent has a token of its own, or is configured to get one.
    has_login: bool,
    undelivered: Undelivered,
    counters: Counters,
}

/// Whose token a request is sent with.
enum Identity {
    /// The request's own token, if it has one.
    Client(Option<Secret<String>>),
    Agent,
}

/// Serves all listeners, for as long as the agent runs.
pub async fn serve(
    settings: Settings,
    upstream: Upstream,
    caches: Option<Caches>,
    has_login: bool,
    undelivered: Undelivered,
) -> Result<(), Failure> {
    let lenient_client = upstream.client.requiring_proof(false);
    let proxy = Arc::new(Proxy {
        upstream,
        lenient_client,
        own_token: settings.own_token,
        caches,
        has_login,
        undelivered,
        counters: Counters::default(),
    });

    let mut serving = Vec::new();
    for listener in settings.listeners {
        serving.push(listener::open(listener, Arc::clone(&proxy)).await?);
    }
    if let Some(aws) = settings.aws {
        serving.push(aws::open(aws, Arc::clone(&proxy)).await?);
    }

    let (outcome, _, _) = futures::future::select_all(serving).await;
    outcome.map_err(|error| Failure::local(format!("a listener has ended: {error}")))
}

impl Proxy {
    async fn answer(&self, request: Request<Incoming>, listener: &Listener) -> Response<Payload> {
        let (head, body) = request.into_parts();
        let path = head.uri.path();
        if let Some(path) = path.strip_prefix("/agent/v1/").or_else(|| path.strip_prefix("/proxy/v1/")) {
            let path = path.to_owned();
            return own_api::answer(self, listener, &path, &head.method, body).await;
        }

        if listener.is_metrics_only || !path.starts_with("/v1/") {
            return refusal(
                StatusCode::NOT_FOUND,
                "the agent serves paths that begin with /v1/ or /agent/v1/",
            );
        }
        if listener.needs_header && head.headers.get(HEADER_REQUEST).is_none_or(|value| value != "true") {
            let body = json!({ "errors": ["the header X-Vault-Request: true is missing"] });
            return error_answer(StatusCode::PRECONDITION_FAILED, ErrorCode::Invalid, &body);
        }

        // Bodies are collected here, and sent again after a failure. A guarded key's request must be a stream, and arrive once.
        if frames::is_declared(&head.headers) {
            let reason =
                "an agent's proxy does not relay guarded keys. Set CONCLAVE_ADDR to the nodes' own addresses";
            return refusal(StatusCode::BAD_REQUEST, reason);
        }

        let identity = match (self.own_token, client_token(&head.headers)) {
            (UseAgentToken::Always, _) | (UseAgentToken::IfAbsent, None) => Identity::Agent,
            (_, token) => Identity::Client(token.map(Secret::new)),
        };

        let query = Query::from_request(&head);
        let body = match head.headers.get(CONTENT_LENGTH) {
            None if query.is_some() => Bytes::new(),
            _ => match Limited::new(body, BODY_BYTES_MAX).collect().await {
                Ok(body) => body.to_bytes(),
                Err(_) => {
                    return refusal(
                        StatusCode::PAYLOAD_TOO_LARGE,
                        "the request body is too large or incomplete",
                    );
                }
            },
        };

        self.decide(&identity, query.as_ref(), Request::from_parts(head, body), false).await
    }
}

/// Returns the token that a request carries, in Vault's header or as a bearer token.
fn client_token(headers: &HeaderMap) -> Option<String> {
    let text = |value: &HeaderValue| Some(value.to_str().ok()?.to_owned()).filter(|token| !token.is_empty());
    let bearer = || text(headers.get(AUTHORIZATION)?)?.strip_prefix("Bearer ").map(str::to_owned);
    headers.get(HEADER_TOKEN).and_then(text).or_else(bearer)
}

/// Returns a header value that is marked as sensitive, or `None` if the token cannot be sent in a header.
fn secret_header(token: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(token).ok()?;
    value.set_sensitive(true);
    Some(value)
}

/// Builds the response for a cached answer. `cache_status` is the value of the header `X-Cache`.
fn from_cache(found: CacheHit, cache_status: &'static str) -> Response<Payload> {
    let mut response = Response::new(Either::Left(Full::new(found.body)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(HEADER_CACHE, HeaderValue::from_static(cache_status));
    // Clients subtract the age from `lease_duration` to learn how long the secret lasts.
    headers.insert(AGE, found.age.max(found.lease_age).as_secs().into());
    response
}

/// Builds the response for a cached answer, and marks it as stale in its headers and its warnings.
fn stale_answer(found: CacheHit) -> Response<Payload> {
    let age_s = found.age.as_secs();
    let body = match serde_json::from_slice::<Value>(&found.body) {
        Ok(mut body) if body.is_object() => {
            let warning = format!("the cluster does not respond: this answer is {age_s} s old");
            match &mut body["warnings"] {
                Value::Array(warnings) => warnings.push(warning.into()),
                none => *none = json!([warning]),
            }
            body.to_string().into()
        }
        _ => found.body.clone(),
    };

    let mut response = from_cache(CacheHit { body, ..found }, "STALE");
    response
        .headers_mut()
        .insert(WARNING, HeaderValue::from_static("110 conclave-agent \"Response is Stale\""));
    response.headers_mut().insert(HEADER_STALE, HeaderValue::from_static("true"));
    response
}

/// Builds the response for a request that could not be forwarded: the cluster's last error, or 503.
fn forwarding_failure(error: Option<Error>) -> Response<Payload> {
    let Some(error) = error else { return refusal(StatusCode::SERVICE_UNAVAILABLE, "no node responds") };
    if let Some(sent) = error.refusal()
        && sent.caveat().is_none()
        && let Ok(status) = StatusCode::from_u16(sent.status())
    {
        let own = json!({ "errors": [error.to_string()] });
        let body = sent.answer().body();
        return error_answer(status, sent.code(), if body.is_object() { body } else { &own });
    }

    let status = match error.outcome() {
        Outcome::Local | Outcome::Refused(_) => StatusCode::BAD_REQUEST,
        Outcome::NotCarriedOut => StatusCode::SERVICE_UNAVAILABLE,
        Outcome::Unknown => StatusCode::GATEWAY_TIMEOUT,
    };
    refusal(status, &error.to_string())
}

/// Builds an error of the agent itself, with the general code of its status.
fn refusal(status: StatusCode, reason: &str) -> Response<Payload> {
    let code = if status == StatusCode::NOT_FOUND {
        ErrorCode::NoRoute
    } else {
        ErrorCode::from_status(status.as_u16())
    };
    error_answer(status, code, &json!({ "errors": [reason] }))
}

fn error_answer(status: StatusCode, code: ErrorCode, body: &Value) -> Response<Payload> {
    let mut response = json_answer(status, body);
    response.headers_mut().insert(HEADER_ERROR, HeaderValue::from_static(code.name()));
    response
}

/// Returns the error code of a response, whether forwarded or the agent's own, or `None` if it is not an error.
fn error_code<B>(response: &Response<B>) -> Option<ErrorCode> {
    let name = response.headers().get(HEADER_ERROR)?.to_str().ok()?;
    Some(ErrorCode::parse(name).unwrap_or_else(|| ErrorCode::from_status(response.status().as_u16())))
}

fn json_answer(status: StatusCode, body: &Value) -> Response<Payload> {
    let mut response = Response::new(Either::Left(Full::new(body.to_string().into())));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
