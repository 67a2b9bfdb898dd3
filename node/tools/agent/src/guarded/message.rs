//! The requests and responses that pass through the proxy, and its own errors.

use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::header::{
    CONNECTION, CONTENT_TYPE, COOKIE, HeaderMap, HeaderName, HeaderValue, PROXY_AUTHORIZATION, TE,
    TRANSFER_ENCODING, UPGRADE,
};
use hyper::{Response, StatusCode};
use serde_json::json;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// The body of a response. If it ends with an error, hyper resets the stream or cuts the connection.
pub type Payload = UnsyncBoxBody<Bytes, BoxError>;

/// The headers that concern only one connection.
const HOP_HEADERS: [HeaderName; 7] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    PROXY_AUTHORIZATION,
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
];

pub fn payload(bytes: impl Into<Bytes>) -> Payload {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Builds an error of the proxy. SDKs show the field `error.message`, and GitHub's clients the field `message`.
pub fn failure(status: StatusCode, reason: &str) -> Response<Payload> {
    let message = format!("conclave: {reason}");
    let body = json!({ "error": { "type": "conclave_error", "message": message }, "message": message });
    let mut response = Response::new(payload(body.to_string()));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

/// Whether the headers are those of a WebSocket's handshake.
pub fn is_websocket(headers: &HeaderMap) -> bool {
    headers.get(UPGRADE).is_some_and(|name| name.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Makes one header of all cookies. HTTP/2 may split that header, and servers get HTTP/1.1, which must not.
pub fn join_cookies(headers: &mut HeaderMap) {
    let cookies = Vec::from_iter(headers.get_all(COOKIE).iter().map(HeaderValue::as_bytes));
    if cookies.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&cookies.join(&b"; "[..]))
    {
        headers.insert(COOKIE, joined);
    }
}

/// Removes the headers that concern only one connection. A WebSocket's handshake keeps those that it needs.
pub fn remove_hop_headers(headers: &mut HeaderMap) {
    let is_websocket = is_websocket(headers);
    for name in HOP_HEADERS {
        headers.remove(name);
    }
    if is_websocket {
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    }
}

/// Says why a connection has failed. The innermost error says what has happened, and the outer ones only where.
pub fn describe(error: &(dyn std::error::Error + 'static)) -> String {
    conclave_tls::explain(error).unwrap_or_else(|| {
        let causes = std::iter::successors(Some(error), |&error| error.source());
        causes.last().unwrap_or(error).to_string()
    })
}
