//! Converts a hyper request to a [`Call`]. The body is left to `body.rs`, which checks its size before it takes
//! memory.

use std::net::SocketAddr;
use std::sync::OnceLock;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::cloud_apis::Api;
use conclave_kernel::{Operation, Query};
use conclave_proto::secret::Secret;
use conclave_proto::wire;
use conclave_system::audit;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName};
use hyper::http::uri::PathAndQuery;
use hyper::{HeaderMap, Method, Request, Uri};
use parking_lot::Mutex;

use super::client;
use crate::config::listener::Proxies;
use crate::failure::Failure;
use crate::pipeline::request_syntax::{
    self, canonical_path, help_path, idempotency_key, is_request_id, parse_query, target, wrap_ttl_s,
};
use crate::pipeline::{Body, Call, CallHeaders, Consistency, Unread};

const TOKEN: HeaderName = HeaderName::from_static(wire::HEADER_TOKEN);
const REQUEST_ID: HeaderName = HeaderName::from_static(wire::HEADER_REQUEST_ID);
const CONSISTENCY: HeaderName = HeaderName::from_static(wire::HEADER_CONSISTENCY);
const MAX_STALE: HeaderName = HeaderName::from_static(wire::HEADER_MAX_STALE);
const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static(wire::HEADER_IDEMPOTENCY_KEY);
const FORCE: HeaderName = HeaderName::from_static(wire::HEADER_FORCE);
const IMPORT: HeaderName = HeaderName::from_static(wire::HEADER_IMPORT);
const REFUSE: HeaderName = HeaderName::from_static(wire::HEADER_REFUSE);
const STRICT: HeaderName = HeaderName::from_static(wire::HEADER_STRICT);
const WARNINGS: HeaderName = HeaderName::from_static(wire::HEADER_WARNINGS);
const WRAP_TTL: HeaderName = HeaderName::from_static(wire::HEADER_WRAP_TTL);
const WRAP_FORMAT: HeaderName = HeaderName::from_static("x-vault-wrap-format");
const NAMESPACE: HeaderName = HeaderName::from_static("x-vault-namespace");
const MFA: HeaderName = HeaderName::from_static(wire::HEADER_MFA);

/// The maximum number of headers in a request, the same as hyper's limit for HTTP/1. With HTTP/2, a header
/// can be a single byte on the wire and take a hundred times as much memory here until the request ends.
const HEADERS_MAX: usize = 100;

/// A malformed request: the data for its response and its audit records.
pub struct MalformedRequest {
    pub id: String,
    pub client: SocketAddr,
    /// Whether the method is HEAD, so that the answer is sent without its body.
    pub head: bool,
    pub operation: &'static str,
    pub path: String,
    pub failure: Failure,
}

/// Parses a request that came from `peer`, except for its body, which [`super::body`] reads.
pub fn parse(
    request: Request<Incoming>,
    peer: SocketAddr,
    proxies: &Proxies,
) -> Result<Call, Box<MalformedRequest>> {
    let (head, body) = request.into_parts();
    let body = Unread::new(body, &head.headers);
    let address = client::address(peer, &head.headers, proxies);
    let client = *address.as_ref().unwrap_or(&peer);
    let id = request_id(&head.headers);

    let parsed = address.and_then(|_| {
        check_header_count(&head.headers)?;
        parse_head(&head.method, &head.uri, &head.headers, id)
    });
    let mut call = parsed.map_err(|failure| {
        let path = head.uri.path();
        Box::new(MalformedRequest {
            id: request_id(&head.headers),
            client,
            head: head.method == Method::HEAD,
            operation: request_syntax::operation(head.method.as_str())
                .map_or("unknown", audit::operation_name),
            path: path.trim_prefix("/v1/").to_owned(),
            failure,
        })
    })?;

    call.client = Some(client);
    call.headers.sent = head.headers;
    call.unread = Mutex::new(Some(body));
    Ok(call)
}

pub fn check_header_count(headers: &HeaderMap) -> Result<(), Failure> {
    if headers.len() > HEADERS_MAX {
        return Err(Failure::invalid(format!("a request has at most {HEADERS_MAX} headers")));
    }
    Ok(())
}

/// Parses the method, the URI and the headers of a request.
pub fn parse_head(
    method: &Method,
    uri: &Uri,
    headers: &HeaderMap,
    request_id: String,
) -> Result<Call, Failure> {
    let path = canonical_path(uri.path())?;
    let mut query = parse_query(uri.query().unwrap_or_default())?;

    let cloud = Call::take_cloud(&mut query)?;
    // At Vault's API, only the actions of `conclave import` are accepted, because that command has no API of
    // its own. The actions of the clouds must be refused and not just ignored, because the leader would read
    // them from the forwarded URI.
    if let Some(cloud) = cloud.filter(|cloud| cloud.api != Api::Import) {
        return Err(Failure::invalid(format!(
            "{cloud} is not served at Vault's API: remove the parameter action, or use that cloud's client"
        )));
    }

    let (operation, path) = match help_path(&path, &query) {
        Some(help) => (Operation::Read, help),
        None => {
            let operation = operation(method, &query)?;
            (operation, target(operation, path)?)
        }
    };

    Ok(Call {
        operation,
        cloud,
        head: method == Method::HEAD,
        path,
        uri: uri.path_and_query().map_or_else(|| uri.path(), PathAndQuery::as_str).to_owned(),
        query,
        headers: parse_headers(headers)?,
        body: Body::default(),
        unread: Mutex::default(),
        client: None,
        certificates: None,
        opens_metrics: false,
        relayed: false.into(),
        request_id,
        attempt: OnceLock::new(),
        results: Default::default(),
        trace: None,
    })
}

/// Returns the client's request ID if it is well-formed, and else a new one.
pub fn request_id(headers: &HeaderMap) -> String {
    let given = headers.get(REQUEST_ID).and_then(|id| id.to_str().ok());
    match given.filter(|id| is_request_id(id)) {
        Some(id) => id.to_owned(),
        None => uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string(),
    }
}

/// Returns the operation that the method asks for. A GET may ask for a list or a scan in its query.
fn operation(method: &Method, query: &Query) -> Result<Operation, Failure> {
    match request_syntax::operation(method.as_str())? {
        Operation::Read if flag(query, "list")? => Ok(Operation::List),
        Operation::Read if flag(query, "scan")? => Ok(Operation::Scan),
        operation => Ok(operation),
    }
}

/// Parses a boolean query parameter as Go's `ParseBool` does, since Vault's clients send any of these
/// spellings.
fn flag(query: &Query, name: &str) -> Result<bool, Failure> {
    match query.first(name) {
        None | Some("" | "0" | "f" | "F" | "false" | "FALSE" | "False") => Ok(false),
        Some("1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(true),
        Some(_) => Err(Failure::invalid(format!("the query parameter '{name}' must be true or false"))),
    }
}

fn parse_headers(headers: &HeaderMap) -> Result<CallHeaders, Failure> {
    let text = |name: HeaderName| -> Result<Option<&str>, Failure> {
        let Some(value) = headers.get(&name) else { return Ok(None) };
        value.to_str().map(Some).map_err(|_| Failure::invalid(format!("the header {name} is not plain text")))
    };
    refuse_unsupported_headers(text(NAMESPACE)?, text(WRAP_FORMAT)?)?;

    let authorization = text(AUTHORIZATION)?;
    let bearer = authorization.and_then(|value| value.strip_prefix("Bearer "));
    let token = text(TOKEN)?.filter(|token| !token.is_empty()).or(bearer);

    let is_dry_run = request_syntax::asks_to_refuse_change(headers);
    let refuse = if is_dry_run { Some(wire::REFUSE_CHANGE) } else { text(REFUSE)? };

    Ok(CallHeaders {
        token: token.map(|token| Secret::new(token.to_owned())),
        consistency: consistency(text(CONSISTENCY)?, text(MAX_STALE)?)?,
        idempotency_key: text(IDEMPOTENCY_KEY)?.map(idempotency_key).transpose()?,
        merge_patch: text(CONTENT_TYPE)?.is_some_and(is_merge_patch),
        refuse: refuse.map(request_syntax::refused_warning).transpose()?,
        is_forced: is_forced(text(FORCE)?)?,
        is_import: headers.contains_key(IMPORT),
        is_strict: boolean_header("X-Conclave-Strict", text(STRICT)?)?,
        all_warnings: text(WARNINGS)? == Some(wire::WARNINGS_ALL),
        wrap_ttl_s: text(WRAP_TTL)?.map(wrap_ttl_s).transpose()?.flatten(),
        codes: codes(headers)?,
        client: authorization.and_then(oauth_client),
        sent: HeaderMap::new(),
    })
}

/// Parses `X-Conclave-Force`.
pub fn is_forced(header: Option<&str>) -> Result<bool, Failure> {
    boolean_header("X-Conclave-Force", header)
}

/// Parses the value of the header `name`, which is false if it is absent.
fn boolean_header(name: &str, value: Option<&str>) -> Result<bool, Failure> {
    let parsed = value.map_or(Ok(false), |text| text.to_ascii_lowercase().parse());
    parsed.map_err(|_| Failure::invalid(format!("{name} must be true or false")))
}

fn is_merge_patch(content_type: &str) -> bool {
    let mime = content_type.split(';').next().unwrap_or_default();
    mime.trim().eq_ignore_ascii_case("application/merge-patch+json")
}

/// Decodes Basic authorization into the ID and the secret of an OAuth client, with a colon between them.
fn oauth_client(authorization: &str) -> Option<Secret<String>> {
    let decoded = BASE64.decode(authorization.strip_prefix("Basic ")?.trim()).ok()?;
    String::from_utf8(decoded).ok().filter(|text| text.contains(':')).map(Secret::new)
}

/// Collects the MFA codes, each of which has a header of its own.
fn codes(headers: &HeaderMap) -> Result<Codes, Failure> {
    let mut codes = Codes::default();
    for value in headers.get_all(MFA) {
        let value =
            value.to_str().map_err(|_| Failure::invalid("the header x-vault-mfa is not plain text"))?;
        codes.add_header(value)?;
    }
    Ok(codes)
}

/// Turns a request for the namespace `alias` into one for the root. The namespace may be named in the header,
/// or else in the URL, as in the URLs of CRLs.
pub fn remove_namespace<B>(request: &mut Request<B>, alias: &str, is_mounted: impl FnOnce(&str) -> bool) {
    let alias = alias.trim_matches('/');
    let named = request.headers().get(NAMESPACE).and_then(|name| name.to_str().ok());
    if named.is_some_and(|name| name.trim_matches('/') == alias) {
        request.headers_mut().remove(NAMESPACE);
    } else if let Some(uri) = without_folder(request.uri(), alias)
        && !is_mounted(request.uri().path())
    {
        *request.uri_mut() = uri;
    }
}

/// Returns `/v1/REST` for the URI `/v1/FOLDER/REST`, and `None` for any other URI.
fn without_folder(uri: &Uri, folder: &str) -> Option<Uri> {
    let rest =
        uri.path_and_query()?.as_str().strip_prefix("/v1/")?.strip_prefix(folder)?.strip_prefix('/')?;
    format!("/v1/{rest}").parse().ok()
}

/// Refuses a request for a namespace or for another format of wrapping tokens, because ignoring either header
/// would do something other than the client asked for.
fn refuse_unsupported_headers(namespace: Option<&str>, wrap_format: Option<&str>) -> Result<(), Failure> {
    if namespace.is_some_and(|name| !matches!(name.trim_matches('/'), "" | "root")) {
        return Err(Failure::invalid(
            "namespaces are not supported: remove the header X-Vault-Namespace, or set the servers' namespace_alias to it",
        ));
    }
    if wrap_format.is_some_and(|format| !format.is_empty()) {
        return Err(Failure::invalid(
            "wrapping tokens have only one format: remove the header \
                                     X-Vault-Wrap-Format",
        ));
    }
    Ok(())
}

/// Parses the headers `X-Conclave-Consistency` and `X-Conclave-Max-Stale`.
pub(super) fn consistency(mode: Option<&str>, bound: Option<&str>) -> Result<Consistency, Failure> {
    match mode {
        None | Some("") => Ok(Consistency::Unspecified),
        Some("linearizable") => Ok(Consistency::Linearizable),
        Some("stale") => Ok(Consistency::Stale { bound: max_stale(bound)? }),
        Some(_) => Err(Failure::invalid("X-Conclave-Consistency must be 'linearizable' or 'stale'")),
    }
}

fn max_stale(header: Option<&str>) -> Result<Duration, Failure> {
    // Without the header, only the node's own limit applies.
    let Some(text) = header else { return Ok(Duration::MAX) };

    let seconds =
        conclave_proto::duration::parse_s(text).ok().and_then(|seconds| u64::try_from(seconds).ok());
    seconds
        .map(Duration::from_secs)
        .ok_or_else(|| Failure::invalid("X-Conclave-Max-Stale must be a duration such as 30s"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_asked_for_as_go_spells_booleans() {
        let ask = |query: &str| operation(&Method::GET, &parse_query(query).unwrap());
        assert_eq!(ask("list=True").unwrap(), Operation::List);
        assert_eq!(ask("list=1").unwrap(), Operation::List);
        assert_eq!(ask("list=false").unwrap(), Operation::Read);
        assert_eq!(ask("scan=true").unwrap(), Operation::Scan);
        assert_eq!(ask("list=yes").unwrap_err().status(), 400);
    }

    #[test]
    fn who_asks_for_help_at_a_path_does_nothing_there() {
        for method in [Method::GET, Method::PUT, Method::DELETE] {
            let uri = Uri::from_static("/v1/secret/data/a?help=1");
            let call = parse_head(&method, &uri, &HeaderMap::new(), String::new()).unwrap();
            assert_eq!(
                (call.operation, call.path.as_str()),
                (Operation::Read, "sys/internal/path-help/secret/data/a")
            );
        }
    }

    #[test]
    fn only_the_alias_stands_for_the_root_namespace() {
        for (name, is_root) in
            [("team/shop", true), ("/team/shop/", true), ("team", false), ("team/shop/a", false)]
        {
            let mut request = Request::get("/v1/a").header(NAMESPACE, name).body(()).unwrap();
            remove_namespace(&mut request, "team/shop/", |_| false);
            assert_eq!(parse_headers(request.headers()).is_ok(), is_root, "{name}");
        }
        for (uri, is_mounted, meant) in [
            ("/v1/shop/a?b", false, "/v1/a?b"),
            ("/v1/shop/a", true, "/v1/shop/a"),
            ("/v1/shops/a", false, "/v1/shops/a"),
        ] {
            let mut request = Request::get(uri).body(()).unwrap();
            remove_namespace(&mut request, "shop", |_| is_mounted);
            assert_eq!(request.uri(), meant);
        }
    }

    #[test]
    fn what_is_not_built_is_refused_rather_than_ignored() {
        let headers = |name: &'static str, value: &str| {
            let mut map = HeaderMap::new();
            map.insert(name, value.parse().unwrap());
            parse_headers(&map).map(|_| ())
        };
        assert!(headers("x-vault-namespace", "team/").is_err());
        assert!(headers("x-vault-namespace", "root").is_ok());
        assert!(headers("x-vault-wrap-format", "jwt").is_err());
        for ttl in ["abc", "-5", "500ms", "3162240001"] {
            assert!(headers("x-vault-wrap-ttl", ttl).is_err(), "{ttl}");
        }
        for (ttl, expect) in
            [("", None), ("0", None), ("60", Some(60)), ("1m30s", Some(90)), ("1500ms", Some(1))]
        {
            assert_eq!(wrap_ttl_s(ttl), Ok(expect));
        }
        assert!(headers("x-conclave-consistency", "eventual").is_err());
        assert!(headers("x-conclave-idempotency-key", &"k".repeat(257)).is_err());
    }

    #[test]
    fn what_is_listed_with_a_slash_is_deleted_with_one() {
        let path = |method: Method, uri: &'static str| {
            parse_head(&method, &Uri::from_static(uri), &HeaderMap::new(), String::new())
                .map(|call| call.path)
        };
        assert_eq!(path(Method::DELETE, "/v1/sys/mounts/kv/").unwrap(), "sys/mounts/kv/");
        assert!(path(Method::PUT, "/v1/sys/mounts/kv/").is_err());
        assert!(path(Method::DELETE, "/v1/secret/data/a/").is_err());
    }
}
