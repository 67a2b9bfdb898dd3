//! One attempt to send a request to one node: reads a response of limited size, and classifies failures.

use std::error::Error as _;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use conclave_proto::error_code::{ErrorCode, ErrorKind};
use conclave_proto::wire::{HEADER_INDEX, HEADER_NODE, HEADER_STALE_FOR};
use reqwest::header::{HeaderMap, RETRY_AFTER};
use reqwest::{RequestBuilder, Response};
use serde_json::Value;

use crate::answer::Answer;
use crate::error::{Error, NodeFailure, Refusal};
use crate::origin;
use crate::retry::Ending;

/// Maximum size of a response, in bytes.
const ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;

/// A failed attempt. `ending` decides whether the request is retried, and `error` is returned if it is not.
pub(crate) struct Failure {
    pub ending: Ending,
    pub error: Error,
}

/// The properties of a request that an attempt depends on.
pub(crate) struct Attempt<'a> {
    pub address: &'a str,
    /// Whether the request may change something.
    pub changes: bool,
    /// Whether every status counts as an answer. See [`Request::any_status`](crate::Request::any_status).
    pub any_status: bool,
    /// See [`Client::requiring_proof`](crate::Client::requiring_proof).
    pub requires_proof: bool,
    pub idempotency_key: Option<&'a str>,
    pub timeout: Duration,
}

impl Attempt<'_> {
    pub async fn run(&self, request: RequestBuilder) -> Result<Answer, Failure> {
        let response =
            request.timeout(self.timeout).send().await.map_err(|error| self.transport_failure(error))?;
        self.read(response).await
    }

    /// Reads a whole response. An error status becomes a failure.
    pub async fn read(&self, mut response: Response) -> Result<Answer, Failure> {
        let body = self.body(&mut response).await?;
        self.classify(response.status().as_u16(), response.headers(), &body)
    }

    /// Reads the body of a response, up to [`ANSWER_BYTES_MAX`].
    pub async fn body(&self, response: &mut Response) -> Result<Bytes, Failure> {
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(|error| self.transport_failure(error))? {
            if body.len() + chunk.len() > ANSWER_BYTES_MAX {
                let reason = format!("it is larger than {ANSWER_BYTES_MAX} bytes");
                return Err(self.invalid_answer(response.status().as_u16(), &reason));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(body.into())
    }

    /// Classifies a whole response: as an answer, as an error of the API, or as not from the API.
    pub fn classify(&self, status: u16, headers: &HeaderMap, body: &[u8]) -> Result<Answer, Failure> {
        let is_answer = self.any_status || (200..300).contains(&status);
        let body = parse(body);

        let is_from_api = origin::is_marked(headers)
            || body.as_ref().is_some_and(|body| self.is_api_body(is_answer, status, body));
        if !is_from_api {
            return Err(self.proxy_failure(status, headers));
        }
        if is_answer && body.is_none() {
            return Err(self.invalid_answer(status, "it is not JSON"));
        }

        let answer = Answer {
            status,
            index: header(headers, HEADER_INDEX).and_then(|text| text.parse().ok()),
            node: header(headers, HEADER_NODE),
            stale_for: header(headers, HEADER_STALE_FOR),
            offline_for: None,
            body: body.unwrap_or_default(),
        };
        if is_answer { Ok(answer) } else { Err(self.api_failure(answer, headers)) }
    }

    /// Whether the body shows that a response comes from the API. It is used for responses without any of a
    /// node's headers.
    fn is_api_body(&self, is_answer: bool, status: u16, body: &Value) -> bool {
        if !is_answer {
            origin::is_api_error(status, body)
        } else if self.requires_proof {
            origin::is_envelope(body)
        } else {
            origin::is_plausible(status, body)
        }
    }

    /// Returns the failure for an error that the API has sent.
    fn api_failure(&self, answer: Answer, headers: &HeaderMap) -> Failure {
        let status = answer.status;
        let errors = answer.errors();
        let code = origin::error_code(status, headers, &errors);

        // A read can act on another system too, as when it creates a database user.
        let has_failed_midway =
            matches!(code.kind(), ErrorKind::Internal | ErrorKind::Upstream | ErrorKind::Unknown);
        let uncertain = (self.changes && has_failed_midway) || code == ErrorCode::UpstreamUnknown;

        let address = self.address.to_owned();
        let refusal = Refusal { address, code, errors, answer, uncertain, follows_unknown: false };
        let ending = Ending::Status { status, retry_after: retry_after(headers) };
        Failure { ending, error: Error::Refused(Box::new(refusal)) }
    }

    /// Returns the failure for a response that the API has not sent.
    pub fn proxy_failure(&self, status: u16, headers: &HeaderMap) -> Failure {
        let retry_after = retry_after(headers);
        let ending = match status {
            503 => Ending::NoNodeReady { retry_after },
            // A gateway may reach a node at the next attempt.
            502 | 504 => Ending::Status { status, retry_after },
            429 if retry_after.is_some() => Ending::Status { status, retry_after },
            _ => Ending::Blocked,
        };
        let address = self.address.to_owned();
        Failure { ending, error: Error::Intercepted { address, status, may_have_been_done: self.changes } }
    }

    /// Returns the failure for a response whose body cannot be used.
    pub fn invalid_answer(&self, status: u16, reason: &str) -> Failure {
        Failure {
            // The node has processed the request: a retry would return the same.
            ending: Ending::Status { status, retry_after: None },
            error: Error::Answer { address: self.address.to_owned(), reason: reason.to_owned() },
        }
    }

    /// Classifies an error of the connection. The outcome is unknown only for a change that may have been
    /// sent.
    pub fn transport_failure(&self, error: reqwest::Error) -> Failure {
        let was_sent = !error.is_connect() && !error.is_builder();
        let reason = transport_reason(error);
        if was_sent {
            return self.lost_response(reason);
        }
        Failure { ending: Ending::NotSent, error: self.unreachable(reason) }
    }

    /// Returns the failure for a request whose response has not arrived within its time limit.
    pub fn timeout_failure(&self) -> Failure {
        self.lost_response("the response took too long".to_owned())
    }

    /// Returns the failure for a request that the node may have received, and has not answered.
    pub fn lost_response(&self, reason: String) -> Failure {
        let error = if self.changes {
            let idempotency_key = self.idempotency_key.map(str::to_owned);
            Error::Unknown { address: self.address.to_owned(), reason, idempotency_key }
        } else {
            self.unreachable(reason)
        };
        Failure { ending: Ending::Lost, error }
    }

    fn unreachable(&self, reason: String) -> Error {
        Error::Unreachable { failures: vec![NodeFailure { address: self.address.to_owned(), reason }] }
    }
}

/// Returns the root cause of a transport error. The URL is left out, because it contains the path.
pub(crate) fn transport_reason(error: reqwest::Error) -> String {
    if error.is_timeout() {
        let step = if error.is_connect() { "the connection" } else { "the response" };
        return format!("{step} took too long");
    }
    if let Some(reason) = conclave_tls::explain(&error) {
        return reason;
    }

    let error = error.without_url();
    let mut reason = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        reason = inner.to_string();
        source = inner.source();
    }
    reason
}

fn parse(body: &[u8]) -> Option<Value> {
    if body.is_empty() { Some(Value::Null) } else { serde_json::from_slice(body).ok() }
}

fn header(headers: &HeaderMap, name: &str) -> Option<String> {
    Some(headers.get(name)?.to_str().ok()?.to_owned())
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    conclave_proto::retry_after::parse(&header(headers, RETRY_AFTER.as_str())?, SystemTime::now())
}
