//! A cacheable read through the proxy.

use std::time::SystemTime;

use bytes::Bytes;
use conclave_api::teams::ENVIRONMENT_PATH;
use conclave_proto::wire::{HEADER_CONSISTENCY, HEADER_MFA, HEADER_TOKEN, HEADER_WRAP_TTL};
use futures::future::BoxFuture;
use hyper::StatusCode;
use hyper::header::{ACCEPT, HeaderValue, UPGRADE};
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;

use super::{error_code, secret_header};
use crate::cache::{self, Answer, Caller, Cause, Fault, Kind, Query as _, Refresh, collect_body};

/// Where nodes answer `GetSecretValue` for a token.
pub const AWS_VALUE: &str = "/secretsmanager/get";
const HEADER_NAMESPACE: &str = "x-vault-namespace";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Query {
    is_list: bool,
    /// The path and the query, as they were sent.
    target: String,
    namespace: Option<HeaderValue>,
}

impl Query {
    /// Returns the query of a request, or `None` if the request is a write or its answer must not be cached.
    pub fn from_request(head: &Parts) -> Option<Self> {
        let is_list = head.method.as_str() == "LIST";
        let headers = &head.headers;
        let is_special = headers.contains_key(HEADER_WRAP_TTL)
            || headers.contains_key(HEADER_MFA)
            || headers.contains_key(UPGRADE)
            || headers.get(ACCEPT).is_some_and(|accepted| accepted == "text/event-stream");

        let target = head.uri.path_and_query()?.as_str();
        let query =
            Self { is_list, target: target.to_owned(), namespace: headers.get(HEADER_NAMESPACE).cloned() };
        let is_read = is_list || head.method == "GET";
        let path = query.path();
        let reads_environment =
            path == ENVIRONMENT_PATH && target.split(['?', '&']).any(|part| part == "resolve=values");
        (is_read && !is_special && (is_cacheable_path(&path) || reads_environment)).then_some(query)
    }

    /// Returns a plain read of `target`, which is a percent-encoded path and query.
    pub fn get(target: String) -> Self {
        Self { is_list: false, target, namespace: None }
    }

    /// Parses the [name](cache::Query::name) of a plain read.
    pub fn from_name(name: &[u8]) -> Option<Self> {
        let (target, namespace) = str::from_utf8(name).ok()?.strip_prefix("GET ")?.split_once('\n')?;
        let namespace = HeaderValue::from_str(namespace).ok().filter(|name| !name.is_empty());
        Some(Self { namespace, ..Self::get(target.to_owned()) })
    }

    /// Builds the request, without a token.
    pub fn request(&self) -> hyper::Request<Bytes> {
        let method = if self.is_list { "LIST" } else { "GET" };
        let mut request = hyper::Request::builder().method(method).uri(&self.target);
        if let Some(namespace) = &self.namespace {
            request = request.header(HEADER_NAMESPACE, namespace);
        }
        request.body(Bytes::new()).expect("the parts come from a valid request")
    }

    /// Builds the cached answer from a response body. `asked_at` is the time before the request, so that a
    /// late answer is not kept beyond its expiry.
    pub fn answer(&self, body: Bytes, asked_at: SystemTime, refresh: Refresh) -> Answer {
        let response: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
        // Only the server knows which secret an AWS name or ARN stands for.
        let aws_path = if self.target.starts_with(AWS_VALUE) { response["path"].as_str() } else { None };
        let answer = Answer::new(aws_path.unwrap_or(&self.path()), body, &response, asked_at, refresh);
        if aws_path.is_some() {
            Answer { kind: Kind::Watched, refresh_after: refresh.interval, ..answer }
        } else {
            answer
        }
    }
}

impl cache::Query for Query {
    fn name(&self) -> Vec<u8> {
        let namespace = self.namespace.as_ref().map_or(&[][..], HeaderValue::as_bytes);
        [if self.is_list { b"LIST ".as_slice() } else { b"GET " }, self.target.as_bytes(), b"\n", namespace]
            .concat()
    }

    /// Returns the decoded path below `/v1/`. The path of a list ends with a slash.
    fn path(&self) -> String {
        let (path, query) = self.target.split_once('?').unwrap_or((&self.target, ""));
        let path = percent_decode_str(path.trim_prefix("/v1/")).decode_utf8_lossy();
        let is_list = self.is_list || query.contains("list=true");
        if is_list { format!("{}/", path.trim_end_matches('/')) } else { path.into_owned() }
    }

    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        _: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        Box::pin(async move {
            // A refresh must not get a stale read, which could be older than the cached answer.
            let mut request = self.request();
            request.headers_mut().insert(HEADER_CONSISTENCY, HeaderValue::from_static("linearizable"));
            if let Some(token) = secret_header(caller.token.expose()) {
                request.headers_mut().insert(HEADER_TOKEN, token);
            }

            let asked_at = SystemTime::now();
            let response = caller.client.forward(request).await?;
            if response.status() != StatusCode::OK {
                let cause = error_code(&response).map_or(Cause::Refused, Cause::from_code);
                return Err(Fault::new(cause, "the cluster has refused the request"));
            }

            let body = collect_body(response).await;
            let body = body.ok_or_else(|| Fault::new(Cause::Outage, "the response was cut off"))?;
            Ok(self.answer(body, asked_at, refresh))
        })
    }
}

/// Whether reads of this path may be cached. One-time codes, signed tokens and the state of nodes are not
/// cached.
fn is_cacheable_path(path: &str) -> bool {
    let mut parts = path.splitn(3, '/');
    let first = parts.next().unwrap_or_default();
    let second = parts.next().unwrap_or_default();
    match first {
        "sys" => path.starts_with("sys/internal/ui/mounts"),
        "identity" => !path.starts_with("identity/oidc/token/"),
        _ => second != "code",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(method: &str, target: &str) -> Option<Query> {
        Query::from_request(
            &hyper::Request::builder().method(method).uri(target).body(()).unwrap().into_parts().0,
        )
    }

    #[test]
    fn only_reads_with_a_lasting_answer_are_kept() {
        for target in [
            "/v1/secret/data/a?version=2",
            "/v1/auth/token/lookup-self",
            "/v1/sys/environment?project=a&resolve=values",
            "/v1/sys/internal/ui/mounts/secret/a",
        ] {
            assert!(of("GET", target).is_some(), "{target}");
        }
        for target in
            ["/v1/sys/health", "/v1/totp/code/a", "/v1/identity/oidc/token/a", "/v1/sys/events/subscribe/*"]
        {
            assert!(of("GET", target).is_none(), "{target}");
        }
        assert!(of("LIST", "/v1/secret/metadata/").is_some() && of("POST", "/v1/secret/data/a").is_none());
    }

    #[test]
    fn different_queries_have_different_names() {
        let names = [of("GET", "/v1/a/b"), of("LIST", "/v1/a/b"), of("GET", "/v1/a/b?version=1")];
        let names: Vec<_> = names.into_iter().map(|query| query.unwrap().name()).collect();
        assert!(names[0] != names[1] && names[0] != names[2]);
        assert_eq!(of("GET", "/v1/a/b%20c?x").unwrap().path(), "a/b c");
    }
}
