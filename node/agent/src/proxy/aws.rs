//! The interface of AWS's agent for Secrets Manager: `GET /secretsmanager/get?secretId=...`.
//!
//! To prevent request forgery by a web page or a server that fetches URLs, each request needs the token from a file,
//! and must not have passed a proxy.

use std::sync::Arc;

use conclave_client::Secret;
use conclave_toolkit::failure::Failure;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Request, Response, StatusCode};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::listener::{BoundSocket, Serving, serve};
use super::{Identity, Payload, Proxy, Query, json_answer};
use crate::config::Aws;

const HEADERS: [&str; 2] = ["x-aws-parameters-secrets-token", "x-vault-token"];
const HEADER_FORWARDED: &str = "x-forwarded-for";
/// AWS's version ids are UUIDs. Ours end with the number of the version.
const VERSION_PREFIX: &str = "00000000-0000-4000-8000-";

pub async fn open(settings: Aws, proxy: Arc<Proxy>) -> Result<Serving, Failure> {
    let path = settings.token_file.display();
    let token = std::fs::read_to_string(&settings.token_file)
        .map_err(|error| Failure::local(format!("aws_secretsmanager.token_file: {path}: {error}")))?;
    if token.trim().is_empty() {
        return Err(Failure::local(format!("aws_secretsmanager.token_file: {path} is empty")));
    }
    let bound = BoundSocket::tcp(&settings.address).await?;
    let shared = Arc::new((settings, Secret::new(token.trim().to_owned()), proxy));
    Ok(serve(bound, None, move |request| {
        let shared = Arc::clone(&shared);
        async move { answer(&shared.0, &shared.1, &shared.2, request).await }
    }))
}

async fn answer(
    settings: &Aws,
    token: &Secret<String>,
    proxy: &Proxy,
    request: Request<Incoming>,
) -> Response<Payload> {
    let refused = |status, reason: &str| json_answer(status, &json!({ "message": reason }));
    let (head, _) = request.into_parts();
    if head.method != "GET" {
        return refused(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed");
    }
    if head.headers.contains_key(HEADER_FORWARDED) {
        return refused(StatusCode::BAD_REQUEST, "Forwarded requests are not allowed");
    }
    if head.uri.path() == "/ping" {
        return json_answer(StatusCode::OK, &"healthy".into());
    }
    let given =
        HEADERS.iter().find_map(|name| head.headers.get(*name)).map_or(&[][..], HeaderValue::as_bytes);
    if !token.matches(given) {
        return refused(StatusCode::FORBIDDEN, "Bad Token");
    }
    let query = url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
    let query: std::collections::HashMap<String, String> = query.into_owned().collect();
    let by_path = head.uri.path().strip_prefix("/v1/");
    let by_path =
        by_path.map(|name| percent_encoding::percent_decode_str(name).decode_utf8_lossy().into_owned());
    let Some(name) =
        query.get("secretId").cloned().filter(|_| head.uri.path() == "/secretsmanager/get").or(by_path)
    else {
        return refused(
            StatusCode::BAD_REQUEST,
            "secretId is missing: GET /secretsmanager/get?secretId=NAME",
        );
    };
    let name = name.strip_prefix(&arn(settings, "")).unwrap_or(&name);
    let wants_newest = match query.get("refreshNow").map(|text| text.to_ascii_lowercase()).as_deref() {
        None | Some("false" | "0") => false,
        Some("true" | "1") => true,
        Some(_) => return refused(StatusCode::BAD_REQUEST, "refreshNow must be true or false"),
    };
    let (version, stage) =
        (query.get("versionId"), query.get("versionStage").map_or("AWSCURRENT", String::as_str));
    let number = match version {
        None => None,
        Some(id) => match id.strip_prefix(VERSION_PREFIX).and_then(|number| number.parse::<u64>().ok()) {
            Some(number) => Some(number),
            None => return not_found(),
        },
    };
    let read = async |number: Option<u64>| secret(settings, proxy, name, number, wants_newest).await;
    let current = match read(number).await {
        Ok(found) => found,
        Err(response) => return response,
    };
    let found = match stage {
        "AWSCURRENT" => current,
        "AWSPREVIOUS" if version.is_none() => {
            match read(Some(version_of(&current).saturating_sub(1).max(1))).await {
                Ok(found) if version_of(&current) > 1 => found,
                Ok(_) => return not_found(),
                Err(response) => return response,
            }
        }
        _ => return not_found(),
    };
    json_answer(StatusCode::OK, &as_secret(settings, name, stage, &found))
}

fn not_found() -> Response<Payload> {
    let reason = json!({ "__type": "ResourceNotFoundException", "message": "Secrets Manager can't find the specified secret." });
    json_answer(StatusCode::BAD_REQUEST, &reason)
}

/// The `data` of a secret, through the cache as any other read.
async fn secret(
    settings: &Aws,
    proxy: &Proxy,
    name: &str,
    version: Option<u64>,
    wants_newest: bool,
) -> Result<Value, Response<Payload>> {
    let name = percent_encoding::utf8_percent_encode(name, PATH).to_string();
    let version = version.map(|number| format!("?version={number}")).unwrap_or_default();
    let query = Query::read(&format!("{}/data/{name}{version}", settings.mount));
    let response = proxy.decide(&Identity::Agent, Some(&query), query.request(), wants_newest).await;
    match response.status() {
        StatusCode::OK => {}
        StatusCode::NOT_FOUND => return Err(not_found()),
        _ => return Err(response),
    }
    let body = response.into_body().collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    serde_json::from_slice::<Value>(&body).map(|mut body| body["data"].take()).map_err(|_| not_found())
}

/// The characters that are percent-encoded in a path.
const PATH: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.').remove(b'~');

fn version_of(secret: &Value) -> u64 {
    secret["metadata"]["version"].as_u64().unwrap_or(1)
}

fn arn(settings: &Aws, name: &str) -> String {
    format!("arn:aws:secretsmanager:conclave:{}:secret:{name}", settings.mount)
}

/// The time format of AWS's agent: Unix seconds with a fraction, as a string.
fn unix_time(time: &str) -> Option<String> {
    let time: Timestamp = time.parse().ok()?;
    Some(format!("{}.{:03}", time.as_second(), time.subsec_millisecond()))
}

fn as_secret(settings: &Aws, name: &str, stage: &str, secret: &Value) -> Value {
    json!({
        "ARN": arn(settings, name),
        "Name": name,
        "VersionId": format!("{VERSION_PREFIX}{:012}", version_of(secret)),
        "SecretString": secret["data"].to_string(),
        "VersionStages": [stage],
        "CreatedDate": secret["metadata"]["created_time"].as_str().and_then(unix_time),
    })
}
