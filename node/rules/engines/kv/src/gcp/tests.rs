//! How requests of REST and gRPC are read. `node/tests/wire/gcp_secrets.py` tests the handlers, with Google's SDK.

use conclave_kernel::{Error, Query};

use super::wire::{self, Asked};
use crate::cloud::Refusal;

/// The project, the path and the query; or the code of the refusal.
fn shown(asked: Result<Asked, Error>) -> String {
    match asked {
        Ok(Asked { project, request }) => {
            let mut query = vec![request.cloud.to_string()];
            query.extend(request.query.0.into_iter().map(|(_, value)| value));
            format!("{project}/{} {}", request.path, query.join(" "))
        }
        Err(error) => Refusal::parse(&error.to_string()).unwrap().code,
    }
}

#[test]
fn a_secret_may_have_the_name_of_a_collection() {
    for (method, path, expected) in [
        ("GET", "kv/secrets", "kv/metadata/ gcp:ListSecrets 0"),
        ("GET", "kv/secrets/secrets", "kv/metadata/secrets gcp:GetSecret"),
        ("GET", "kv/secrets/versions", "kv/metadata/versions gcp:GetSecret"),
        ("GET", "kv/secrets/versions/versions", "kv/metadata/versions gcp:ListSecretVersions 0"),
        ("GET", "kv/locations/eu/secrets/a/versions/2%3Aaccess", "kv/data/a gcp:AccessSecretVersion eu 2"),
        ("POST", "kv/secrets/a/versions/2:destroy", "kv/destroy/a gcp:DestroySecretVersion 2"),
        ("DELETE", "kv/secrets/a/versions/2", "INVALID_ARGUMENT"),
        ("GET", "kv/secrets/a:access", "INVALID_ARGUMENT"),
        ("GET", "kv/secrets/..", "INVALID_ARGUMENT"),
        ("GET", "kv/secrets/", "INVALID_ARGUMENT"),
        ("GET", "sys/secrets/a", "INVALID_ARGUMENT"),
        ("PUT", "kv/secrets/a", "UNIMPLEMENTED"),
    ] {
        let path = format!("/v1/projects/{path}");
        assert!(wire::is_rest_path(&path), "{path}");
        assert_eq!(shown(wire::rest(method, &path, &Query::default(), b"")), expected, "{method} {path}");
    }
    assert!(!wire::is_rest_path("/v1/projects/data/shop") && !wire::is_rest_path("/v1/projects/secrets"));
}

#[test]
fn a_request_of_grpc_is_one_plain_message() {
    let message = b"\x0a\x15projects/kv/secrets/a";
    let frame = |head: [u8; 5]| shown(wire::grpc("GetSecret", &[&head, &message[..]].concat()));
    assert_eq!(frame([0, 0, 0, 0, 23]), "kv/metadata/a gcp:GetSecret");
    assert_eq!(frame([1, 0, 0, 0, 23]), "UNIMPLEMENTED");
    assert_eq!(frame([0, 0, 0, 0, 22]), "INVALID_ARGUMENT");
    assert_eq!(frame([0, 255, 255, 255, 255]), "INVALID_ARGUMENT");
}

#[test]
fn a_checksum_never_reaches_the_audit_log_as_a_number() {
    let body = br#"{"payload": {"data": "YQ", "data_crc32c": 3251651376}}"#;
    let asked = wire::rest("POST", "/v1/projects/kv/secrets/a:addVersion", &Query::default(), body).unwrap();
    assert_eq!(asked.request.body, br#"{"payload":{"data":"YQ==","dataCrc32c":"3251651376"}}"#);
}
