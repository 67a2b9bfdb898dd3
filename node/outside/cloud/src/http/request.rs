//! A request, with its bounds and whether it may be repeated.

use std::time::Duration;

use bytes::Bytes;
use reqwest::Method;
use reqwest::header::{CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue};
use serde_json::Value;
use url::Url;
use zeroize::Zeroizing;

use super::tls::Tls;
use crate::Error;

/// How often a request is repeated, by default.
pub const RETRIES: u32 = 3;
/// A size limit for responses that are larger than a token or a key, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 1024 * 1024;
const ANSWER_BYTES_MAX: usize = 64 * 1024;
const LIMIT: Duration = Duration::from_secs(8);
/// The time to connect to a metadata service. It is short, because nothing answers on a machine without one.
pub(super) const METADATA_CONNECT_LIMIT: Duration = Duration::from_secs(2);

/// An HTTP request. It has no `Debug`, because its headers and body are secret.
#[derive(Clone)]
#[must_use]
pub struct Request {
    /// The server, as errors name it.
    pub(super) server: &'static str,
    /// The server's address, if errors may name that too.
    pub(super) origin: Option<String>,
    pub(crate) method: Method,
    pub(crate) url: Url,
    pub(crate) headers: Vec<(String, Zeroizing<String>)>,
    pub(crate) body: Bytes,
    pub(super) tls: Tls,
    pub(super) is_for_metadata: bool,
    pub(super) is_idempotent: bool,
    pub(super) is_probe: bool,
    /// Statuses that are transient for this server, though not for others.
    pub(crate) transient_statuses: &'static [u16],
    pub(super) retries: u32,
    pub(super) limit: Duration,
    pub(super) answer_bytes_max: usize,
}

impl Request {
    pub fn new(server: &'static str, method: Method, url: Url) -> Self {
        Self {
            server,
            origin: None,
            // PUT does not count as idempotent, because an attempt that arrives late could bring back what was
            // revoked since.
            is_idempotent: method.is_safe() || method == Method::DELETE,
            method,
            url,
            headers: Vec::new(),
            body: Bytes::new(),
            tls: Tls::default(),
            is_for_metadata: false,
            is_probe: false,
            transient_statuses: &[],
            retries: RETRIES,
            limit: LIMIT,
            answer_bytes_max: ANSWER_BYTES_MAX,
        }
    }

    pub fn get(server: &'static str, url: Url) -> Self {
        Self::new(server, Method::GET, url)
    }

    pub fn post(server: &'static str, url: Url, content_type: &str, body: String) -> Self {
        Self::new(server, Method::POST, url).header("content-type", content_type).secret_body(body.into())
    }

    pub fn json(server: &'static str, url: Url, body: &Value) -> Self {
        Self::post(server, url, "application/json", body.to_string())
    }

    pub fn form(server: &'static str, url: Url, fields: &[(&str, &str)]) -> Self {
        let body = url::form_urlencoded::Serializer::new(String::new()).extend_pairs(fields).finish();
        Self::post(server, url, "application/x-www-form-urlencoded", body)
    }

    /// Adds a header. `name` must be in lower case.
    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned().into()));
        self
    }

    pub fn bearer(self, token: &str) -> Self {
        self.header("authorization", &Zeroizing::new(format!("Bearer {token}")))
    }

    pub fn body(self, body: Vec<u8>) -> Self {
        Self { body: body.into(), ..self }
    }

    /// Sets a body that is wiped after the last attempt.
    pub fn secret_body(self, body: Vec<u8>) -> Self {
        Self { body: Bytes::from_owner(Zeroizing::new(body)), ..self }
    }

    /// Sets the TLS settings for [`Request::send`]. A `Client` ignores them, and uses its own.
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls, ..self }
    }

    /// Marks the request as harmless if it takes effect twice, so that it may be repeated.
    pub fn idempotent(self) -> Self {
        Self { is_idempotent: true, ..self }
    }

    /// Marks the request as only testing whether the server is reachable. It is not repeated after a
    /// response, whatever the status.
    pub fn probe(self) -> Self {
        Self { is_probe: true, ..self }
    }

    pub fn retries(self, retries: u32) -> Self {
        Self { retries, ..self }
    }

    /// Sets how long all attempts may take together, from the DNS lookup to the last byte of the response.
    pub fn limit(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    pub fn answer_bytes_max(self, answer_bytes_max: usize) -> Self {
        Self { answer_bytes_max, ..self }
    }

    /// Marks the request as one for a metadata service of this machine's host, which no proxy can reach.
    pub(crate) fn for_metadata(self) -> Self {
        Self { is_for_metadata: true, ..self }
    }

    /// Makes this the PUT that opens a session with AWS's metadata service. Its time limit is short, because no
    /// response arrives if the caller is beyond the instance's hop limit, as a container may be.
    pub(crate) fn for_metadata_session(self) -> Self {
        Self { method: Method::PUT, limit: METADATA_CONNECT_LIMIT, ..self.for_metadata() }
    }

    pub(super) fn header_map(&self) -> Result<HeaderMap, Error> {
        let mut headers = HeaderMap::new();
        for (name, value) in &self.headers {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_str(value).ok());
            let (name, mut value) = header.ok_or_else(|| {
                Error::failed(format!(
                    "the header {name} for {} has characters that cannot be sent",
                    self.server
                ))
            })?;
            value.set_sensitive(true);
            headers.append(name, value);
        }

        if self.body.is_empty() && [Method::POST, Method::PUT].contains(&self.method) {
            // hyper sends no length for an empty body, and some servers, Google's among them, answer that
            // with 411.
            headers.insert(CONTENT_LENGTH, 0.into());
        }
        Ok(headers)
    }
}
