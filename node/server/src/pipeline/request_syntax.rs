//! The syntax of a request's method, path, query and headers.
//!
//! The HTTP listener uses these functions to parse a client's request. The leader uses them again on a forwarded request.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_access::wrapping::WRAP_S_MAX;
use conclave_kernel::{Operation, Query};
use conclave_proto::path::{PathError, SecretPath, decode_percent};
use conclave_proto::wire;

use crate::failure::Failure;

/// Longest query string, in bytes.
const QUERY_BYTES_MAX: usize = 8 * 1024;
/// Longest request id taken from a client.
const REQUEST_ID_BYTES_MAX: usize = 64;
/// The prefix of the API's help route, which describes the path that follows it.
const PATH_HELP: &str = "sys/internal/path-help/";

/// Returns the operation that an HTTP method asks for.
///
/// # Errors
/// [`Failure::Unsupported`]: the method stands for no operation.
pub fn operation(method: &str) -> Result<Operation, Failure> {
    Ok(match method {
        "GET" | "HEAD" => Operation::Read,
        "LIST" => Operation::List,
        "SCAN" => Operation::Scan,
        "POST" | "PUT" => Operation::Write,
        "PATCH" => Operation::Patch,
        "DELETE" => Operation::Delete,
        _ => return Err(Failure::Unsupported),
    })
}

/// Returns an HTTP method that asks for `operation`.
pub fn method(operation: Operation) -> &'static str {
    match operation {
        Operation::Read => "GET",
        Operation::List => "LIST",
        Operation::Scan => "SCAN",
        Operation::Write => "POST",
        Operation::Patch => "PATCH",
        Operation::Delete => "DELETE",
    }
}

/// Returns the path below `/v1/`, decoded and validated. The trailing slash of a list request is kept.
pub fn canonical_path(raw: &str) -> Result<String, Failure> {
    let Some(below) = raw.strip_prefix("/v1/") else {
        return Err(Failure::NoRoute { path: raw.trim_start_matches('/').to_owned() });
    };
    let path = with_whole_ocsp_request(decode_percent(below).map_err(bad_path)?);
    match SecretPath::parse_prefix(&path).map_err(bad_path)? {
        Some(_) => Ok(path),
        None => Err(Failure::NoRoute { path: String::new() }),
    }
}

/// Makes an OCSP request by GET acceptable as a path. Such a request is base64, and a few in a hundred have
/// two slashes in a row or one at the end, which no path may have. These are converted to the URL-safe
/// alphabet, which the PKI engine reads too.
fn with_whole_ocsp_request(path: String) -> String {
    let Some((mount, request)) = path.split_once("/ocsp/") else { return path };

    // An OCSP request is a DER sequence that begins with another sequence, and whose length covers all bytes.
    let is_request = |der: Vec<u8>| match der[..] {
        [0x30, length, 0x30, ..] => usize::from(length) + 2 == der.len(),
        [0x30, 0x81, length, 0x30, ..] => usize::from(length) + 3 == der.len(),
        _ => false,
    };
    if (request.contains("//") || request.ends_with('/')) && BASE64.decode(request).is_ok_and(is_request) {
        return format!("{mount}/ocsp/{}", request.replace('/', "_"));
    }
    path
}

fn bad_path(error: PathError) -> Failure {
    Failure::invalid(error.to_string())
}

/// Refuses a write to a path that ends in a slash. Otherwise returns the path unchanged, because policies may
/// name it with or without a trailing slash.
pub fn target(operation: Operation, path: String) -> Result<String, Failure> {
    // Mounts and devices are listed with their slash, and deleted as they are listed.
    let is_as_listed = operation == Operation::Delete && path.starts_with("sys/");
    if path.ends_with('/') && operation.changes() && !is_as_listed {
        return Err(Failure::invalid("cannot write to a path ending in '/'"));
    }
    Ok(path)
}

/// Returns the path of the help for `path`, if the query asks for help. The caller must then read the returned
/// path whatever the method is, because a client that asks for help on a request must not make that request.
pub fn help_path(path: &str, query: &Query) -> Option<String> {
    match query.first("help") {
        Some(help) if !help.is_empty() => Some(format!("{PATH_HELP}{path}")),
        _ => None,
    }
}

pub fn parse_query(raw: &str) -> Result<Query, Failure> {
    if raw.len() > QUERY_BYTES_MAX {
        return Err(Failure::invalid(format!("the query is longer than {QUERY_BYTES_MAX} bytes")));
    }

    let mut pairs = Vec::new();
    for pair in raw.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        pairs.push((decode_form(name)?, decode_form(value)?));
    }
    Ok(Query(pairs))
}

/// Decodes a name or value of a query. Unlike in a path, `+` is a space and an encoded slash is just a
/// character.
pub fn decode_form(text: &str) -> Result<String, Failure> {
    let spaced = text.replace('+', " ");
    percent_encoding::percent_decode_str(&spaced)
        .decode_utf8()
        .map(std::borrow::Cow::into_owned)
        .map_err(|_| Failure::invalid("a parameter is not valid UTF-8"))
}

/// Whether a request's id is harmless in a log, in a header and in JSON.
pub fn is_request_id(id: &str) -> bool {
    (1..=REQUEST_ID_BYTES_MAX).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Validates an idempotency key, which must be neither empty nor too long to be remembered.
pub fn idempotency_key(key: &str) -> Result<String, Failure> {
    let max = wire::IDEMPOTENCY_KEY_BYTES_MAX;
    if key.is_empty() || key.len() > max {
        return Err(Failure::invalid(format!("X-Conclave-Idempotency-Key must have 1 to {max} bytes")));
    }
    Ok(key.to_owned())
}

/// Parses `X-Vault-Wrap-TTL` into the wrapping token's lifetime. Returns `None` if the response is not to be
/// wrapped.
pub fn wrap_ttl_s(text: &str) -> Result<Option<u64>, Failure> {
    if matches!(text, "" | "0" | "0s") {
        return Ok(None);
    }

    let refuse = |why: &str| Failure::invalid(format!("error parsing X-Vault-Wrap-TTL header: {why}"));
    let seconds = conclave_proto::duration::parse_s(text).map_err(|error| refuse(&error.to_string()))?;
    match u64::try_from(seconds) {
        Err(_) => Err(refuse("requested wrap ttl cannot be negative")),
        // A client that requests a wrapped response must not get an unwrapped one.
        Ok(0) => Err(refuse("it is less than a second")),
        Ok(seconds) if seconds > WRAP_S_MAX => Err(refuse(&format!("it is more than {WRAP_S_MAX} s"))),
        Ok(seconds) => Ok(Some(seconds)),
    }
}

/// The inverse of [`canonical_path`] and [`parse_query`].
pub fn uri(path: &str, query: &Query) -> String {
    let encode = |text| percent_encoding::utf8_percent_encode(text, percent_encoding::NON_ALPHANUMERIC);
    let mut uri = String::with_capacity(128);
    uri.push_str("/v1");
    for segment in path.split('/') {
        uri.push('/');
        uri.extend(encode(segment));
    }

    uri.push('?');
    for (number, (name, value)) in query.0.iter().enumerate() {
        if number > 0 {
            uri.push('&');
        }
        uri.extend(encode(name).chain(["="]).chain(encode(value)));
    }
    uri
}

/// Parses `X-Conclave-Refuse`, with which a client asks for a refusal in place of a warning, or of the whole change.
pub fn refused_warning(text: &str) -> Result<&'static str, Failure> {
    let kinds = [wire::REFUSE_CHANGE, wire::REFUSE_LOCK_OUT, wire::REFUSE_UNKNOWN_FIELDS];
    let unknown = || Failure::invalid(format!("X-Conclave-Refuse must be one of {}", kinds.join(", ")));
    kinds.into_iter().find(|kind| *kind == text).ok_or_else(unknown)
}

/// Whether any `X-Conclave-Refuse` among `headers` asks for a dry run. Of other headers, only the first counts.
pub fn asks_to_refuse_change(headers: &hyper::HeaderMap) -> bool {
    headers.get_all(wire::HEADER_REFUSE).iter().any(|value| *value == *wire::REFUSE_CHANGE)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_an_ocsp_request_may_have_two_slashes_in_a_row() {
        assert_eq!(canonical_path("/v1/pki/ocsp/MAQw////").unwrap(), "pki/ocsp/MAQw____");
        assert!(canonical_path("/v1/pki/ocsp/AAAA////").is_err());
        assert_eq!(canonical_path("/v1/kv/ocsp/abc/").unwrap(), "kv/ocsp/abc/");
    }

    #[test]
    fn an_operation_survives_the_way_to_another_node() {
        for name in ["GET", "LIST", "SCAN", "POST", "PUT", "PATCH", "DELETE"] {
            let asked = operation(name).unwrap();
            assert_eq!(operation(method(asked)).unwrap(), asked, "{name}");
        }
        assert!(operation("get").is_err() && operation("BREW").is_err());
    }

    proptest! {
        #[test]
        fn any_path_is_taken_as_one_canonical_path_or_refused(raw in "/v1/([a-z./%0-9A-F \\\\\u{0}\u{e9}-]|%2[eEfF]){0,40}") {
            if let Ok(path) = canonical_path(&raw) {
                prop_assert!(!path.contains("//") && !path.contains('\0'), "{path}");
                prop_assert!(path.split('/').all(|segment| segment != "." && segment != ".."), "{path}");
            }
        }

        #[test]
        fn any_query_is_parsed_or_refused(raw in "[a-z=&%+0-9A-F]{0,60}") {
            if let Ok(query) = parse_query(&raw) {
                prop_assert!(query.0.len() <= raw.matches('&').count() + 1);
            }
        }
    }

    #[test]
    fn paths_are_below_v1_and_canonical() {
        assert_eq!(canonical_path("/v1/secret/data/a%20b").unwrap(), "secret/data/a b");
        assert_eq!(canonical_path("/v1/secret/metadata/").unwrap(), "secret/metadata/");
        assert_eq!(canonical_path("/v1/secret%2Fdata/team%2Fapp").unwrap(), "secret/data/team/app");
        for (raw, status) in [
            ("/", 404),
            ("/v1", 404),
            ("/v1/", 404),
            ("/v2/x", 404),
            ("/v1/a//b", 400),
            ("/v1/a/../b", 400),
            ("/v1/a/%2e%2e/b", 400),
            ("/v1/a%2f%2fb", 400),
            ("/v1/a%2f..%2fb", 400),
            ("/v1/a%5cb", 400),
            ("/v1/a%00b", 400),
            ("/v1/%ff", 400),
        ] {
            assert_eq!(canonical_path(raw).unwrap_err().status(), status, "{raw}");
        }
    }
}
