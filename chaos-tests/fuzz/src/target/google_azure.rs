//! Requests to Google's and Azure's APIs, as far as they are parsed before their caller is known.

use conclave_kernel::Error;
use conclave_kv::cloud::Translated;
use conclave_kv::{azure, gcp};
use conclave_proto::path::SecretPath;
use conclave_server::pipeline::request_syntax::parse_query;

use super::{check_refusal, first_line};

/// Fuzzes both APIs. The input is `METHOD PATH?QUERY` and the body, or `GRPC METHOD` and the message without
/// its frame.
pub fn request(input: &[u8]) {
    let (line, body) = first_line(input);
    let Some((method, target)) = str::from_utf8(line).ok().and_then(|line| line.split_once(' ')) else {
        return;
    };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let Ok(query) = parse_query(query) else { return };

    if let Some(filter) = query.first("filter") {
        gcp::try_filter(filter);
    }
    if method == "GRPC" {
        let frame = [&[0][..], &u32::try_from(body.len()).unwrap_or(0).to_be_bytes(), body].concat();
        check(gcp::wire::grpc(path, &frame).map(|asked| asked.request));
    } else if gcp::wire::is_rest_path(path) {
        check(gcp::wire::rest(method, path, &query, body).map(|asked| asked.request));
    } else if azure::wire::is_path(path) {
        check(azure::wire::request(method, path, &query, "https://vault", body));
    }
}

/// Asserts that no name leads out of its folder, and that only changes have a body.
fn check(parsed: Result<Translated, Error>) {
    match parsed {
        Ok(request) => {
            assert!(
                request.path.matches('/').count() == 1 && SecretPath::parse_prefix(&request.path).is_ok()
            );
            assert!(request.operation.changes() || request.body.is_empty());
        }
        Err(error) => check_refusal(&error.into()),
    }
}
