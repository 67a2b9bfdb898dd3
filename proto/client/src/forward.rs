//! Forwards requests of other clients unchanged to any node, as a proxy does.

use std::time::Duration;

use bytes::Bytes;
use conclave_proto::wire::{
    HEADER_CONSISTENCY, HEADER_ERROR, HEADER_IDEMPOTENCY_KEY, HEADER_REQUEST, HEADER_STALE_FOR,
};
use http::StatusCode;
use reqwest::header::{
    CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderName, HeaderValue, TE, TRAILER, TRANSFER_ENCODING,
    UPGRADE,
};
use tokio::time::timeout;

use crate::attempt::{Attempt, Failure};
use crate::client::Client;
use crate::error::Error;
use crate::origin;
use crate::retry::Ending;

/// How long an answer may take once it has begun: it may be a stream of events.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(24 * 60 * 60);
/// Headers that concern one connection, and which a proxy must not forward.
const HOP_HEADERS: [HeaderName; 7] =
    [CONNECTION, CONTENT_LENGTH, HOST, TE, TRAILER, TRANSFER_ENCODING, UPGRADE];

/// The streamed body of a response.
pub type Body = reqwest::Body;

impl Client {
    /// Sends another client's request, with that client's headers and token instead of this client's, and
    /// returns the API's response, even a refusal. A refusal gets the header `X-Conclave-Error` if the server
    /// has not sent it. Retries as [`Client::send`] does.
    ///
    /// # Errors
    /// As [`Client::send`]. [`Error::Refused`]: no node could serve the request (5xx).
    pub async fn forward(&self, request: http::Request<Bytes>) -> Result<http::Response<Body>, Error> {
        let (head, body) = request.into_parts();
        let changes = !matches!(head.method.as_str(), "GET" | "HEAD" | "LIST" | "SCAN" | "OPTIONS");

        let mut headers = head.headers;
        for name in &HOP_HEADERS {
            headers.remove(name);
        }
        // No key keeps a provider from getting a request with a guarded key twice.
        let takes_key = changes && self.idempotency && !conclave_proto::frames::is_declared(&headers);
        if takes_key && !headers.contains_key(HEADER_IDEMPOTENCY_KEY) {
            let key = HeaderValue::from_str(&uuid::Uuid::new_v4().to_string()).expect("a UUID is ASCII");
            headers.insert(HeaderName::from_static(HEADER_IDEMPOTENCY_KEY), key);
        }
        headers.insert(HeaderName::from_static(HEADER_REQUEST), HeaderValue::from_static("true"));

        let key = headers.get(HEADER_IDEMPOTENCY_KEY).and_then(|key| key.to_str().ok()).map(str::to_owned);
        let repeatable = !changes || key.is_some();
        let target = head.uri.path_and_query().map_or("", |target| target.as_str());

        // `send` may be called several times, so it captures only references.
        let method = &head.method;
        let headers = &headers;
        let key = key.as_deref();
        let body = &body;
        let send = move || async move {
            // The client whose request is forwarded has its own time limit, and its own retries.
            let mut round_robin = self.round_robin(repeatable).impatient();
            loop {
                let (node, left) = round_robin.next().await?;
                let attempt = Attempt {
                    address: self.addresses[node].as_str(),
                    changes,
                    any_status: false,
                    requires_proof: self.requires_proof,
                    idempotency_key: key,
                    timeout: left,
                };
                match self.forward_to(node, &attempt, method.clone(), target, headers, body.clone()).await {
                    Ok(answer) => {
                        round_robin.record_success(node);
                        // If an earlier attempt may have made the change, the client whose request is forwarded
                        // must not be told that it was refused.
                        return match round_robin.into_unknown() {
                            Some(unknown) if answer.status().is_client_error() => Err(unknown),
                            _ => Ok(answer),
                        };
                    }
                    Err(failure) => round_robin.record_failure(node, failure)?,
                }
            }
        };

        let answer = self.send_hedged(changes, key, send).await?;

        // If the answer is stale although the forwarded request did not ask for that, try a node that is not
        // cut off.
        let is_fallback =
            answer.headers().contains_key(HEADER_STALE_FOR) && !headers.contains_key(HEADER_CONSISTENCY);
        if self.leave_cut_off_node(is_fallback).await {
            return Box::pin(self.send_hedged(changes, key, send)).await;
        }
        Ok(answer)
    }

    /// Forwards the request once to `node`.
    async fn forward_to(
        &self,
        node: usize,
        attempt: &Attempt<'_>,
        method: http::Method,
        target: &str,
        headers: &HeaderMap,
        body: Bytes,
    ) -> Result<http::Response<Body>, Failure> {
        let Some(url) = self.addresses[node].target(target) else {
            let error =
                Error::Configuration("the path has parts that URLs do not keep, such as ..".to_owned());
            return Err(Failure { ending: Ending::Status { status: 400, retry_after: None }, error });
        };

        let mut request = self.http.request(method, url).headers(headers.clone()).timeout(ANSWER_TIMEOUT);
        if !body.is_empty() {
            request = request.body(body);
        }
        let response = match timeout(attempt.timeout, request.send()).await {
            Ok(sent) => sent.map_err(|error| attempt.transport_failure(error))?,
            Err(_) => return Err(attempt.timeout_failure()),
        };

        if can_stream(&response, attempt) {
            return Ok(response.into());
        }
        timeout(attempt.timeout, read_whole(response, attempt))
            .await
            .unwrap_or_else(|_| Err(attempt.timeout_failure()))
    }
}

/// Whether the response is a success that can be passed on without a look at its body.
fn can_stream(response: &reqwest::Response, attempt: &Attempt<'_>) -> bool {
    let status = response.status();
    if origin::is_marked(response.headers()) {
        return !status.is_client_error() && !status.is_server_error();
    }

    let is_success = status.is_success() || status == StatusCode::NOT_MODIFIED;
    is_success && !attempt.requires_proof && !origin::is_foreign_page(response.headers())
}

/// Reads a response, and returns it if it is an answer or a refusal of the API. A server error is a failure, so that it
/// can be retried.
async fn read_whole(
    mut response: reqwest::Response,
    attempt: &Attempt<'_>,
) -> Result<http::Response<Body>, Failure> {
    let body = attempt.body(&mut response).await;
    let status = response.status();
    let mut headers = std::mem::take(response.headers_mut());
    let body = match body {
        // A node's refusal counts even if its body is cut off. Otherwise a cache would take it for an outage.
        Err(_) if status.is_client_error() && origin::is_marked(&headers) => {
            headers.remove(http::header::CONTENT_LENGTH);
            Bytes::new()
        }
        body => body?,
    };

    if let Err(failure) = attempt.classify(status.as_u16(), &headers, &body) {
        match failure.error.code() {
            Some(code) if status.is_client_error() => {
                headers.entry(HEADER_ERROR).or_insert(HeaderValue::from_static(code.name()));
            }
            _ => return Err(failure),
        }
    }

    let mut whole = http::Response::new(body.into());
    *whole.status_mut() = status;
    *whole.headers_mut() = headers;
    Ok(whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Reply, Server};

    fn request(method: &str, target: &str) -> http::Request<Bytes> {
        let request = http::Request::builder().method(method).uri(target).header("x-vault-token", "s.other");
        request.header("x-vault-namespace", "team").header("connection", "close").body(Bytes::new()).unwrap()
    }

    #[tokio::test]
    async fn a_request_arrives_as_it_was_made_and_so_does_the_answer() {
        let sealed = Server::start([Reply::json(503, r#"{"errors":["Vault is sealed"]}"#)]).await;
        let server = Server::start([Reply::json(404, r#"{"errors":[]}"#)]).await;
        let client =
            Client::builder().address(sealed.address()).address(server.address()).token("s.own").build();
        let answer = client.unwrap().forward(request("LIST", "/v1/a%2Fb/?x=%20y")).await.unwrap();
        assert_eq!(answer.status(), 404);
        let seen = &server.seen()[0];
        assert_eq!(seen.line, "LIST /v1/a%2Fb/?x=%20y HTTP/1.1");
        assert_eq!(seen.header("x-vault-token").as_deref(), Some("s.other"));
        assert_eq!(seen.header("x-vault-namespace").as_deref(), Some("team"));
    }

    #[tokio::test]
    async fn a_change_is_repeated_with_the_same_key() {
        let server = Server::start([Reply::Drop, Reply::json(200, "{}")]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        client.forward(request("POST", "/v1/a")).await.unwrap();
        let keys: Vec<_> =
            server.seen().iter().map(|seen| seen.header(HEADER_IDEMPOTENCY_KEY).unwrap()).collect();
        assert_eq!(keys[0], keys[1]);
    }

    #[tokio::test]
    async fn a_path_that_would_become_another_is_refused() {
        let server = Server::start([]).await;
        let client = Client::builder().address(server.address()).build().unwrap();
        for target in ["/v1/a/../b", "/v1/a/%2e%2E/b"] {
            assert!(matches!(client.forward(request("GET", target)).await, Err(Error::Configuration(_))));
        }
        assert_eq!(server.seen().len(), 0);
    }
}
