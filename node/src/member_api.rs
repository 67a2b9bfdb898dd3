//! Requests to a member's API, for what the cluster port cannot serve yet: joining, and finding the address
//! of that port.
//!
//! The member presents a certificate of the cluster's own authority, which is pinned, even if its API has
//! another certificate for other clients: see [`tls::pinned_client`].

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use serde_json::Value;

use crate::config::{ApiTls, Config};
use crate::identity::{CaFingerprint, IdentityError, tls};

/// How TLS says that a port does not speak HTTP: so does the cluster port.
const OTHER_PROTOCOL: &str = "NoApplicationProtocol";

/// A member gave no answer that can be used.
#[derive(Debug, thiserror::Error)]
pub enum MemberApiError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("{0} must begin with https://: the connection must be encrypted")]
    Plain(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("({status}) {message}")]
    Refused { status: u16, message: String },
}

/// Sends `body`, or asks with a GET if there is none.
pub async fn ask(
    config: &Config,
    address: &str,
    path: &str,
    pin: CaFingerprint,
    body: Option<Value>,
    timeout: Duration,
) -> Result<Value, MemberApiError> {
    #[derive(Deserialize)]
    struct Refusal {
        errors: Vec<String>,
    }
    let address = url(address);
    // Plain HTTP is allowed only if this node's own API uses it.
    if !address.starts_with("https://") && !matches!(config.tls, ApiTls::Disabled) {
        return Err(MemberApiError::Plain(address));
    }
    let unreachable = |error: reqwest::Error| {
        let cause = root_cause(&error);
        MemberApiError::Unreachable(match cause.contains(OTHER_PROTOCOL) {
            true => "that is the cluster port: use the API port, such as https://node1:8200".to_owned(),
            false => cause,
        })
    };
    let client = reqwest::Client::builder()
        .use_preconfigured_tls(tls::pinned_client(pin)?)
        .timeout(timeout)
        .redirect(reqwest::redirect::Policy::none())
        .build()
        .map_err(unreachable)?;
    let method = if body.is_some() { Method::POST } else { Method::GET };
    let mut request = client.request(method, format!("{address}/v1/{path}"));
    if let Some(body) = &body {
        request = request.json(body);
    }
    let response = request.send().await.map_err(unreachable)?;
    let status = response.status();
    let body = response.bytes().await.map_err(unreachable)?;
    if !status.is_success() {
        let errors = serde_json::from_slice::<Refusal>(&body).map(|refusal| refusal.errors.join("; "));
        let message = errors.unwrap_or_else(|_| status.to_string());
        return Err(MemberApiError::Refused { status: status.as_u16(), message });
    }
    serde_json::from_slice(&body)
        .map_err(|_| MemberApiError::Unreachable("its response is not that of a cluster member".to_owned()))
}

/// Adds `https://` to an address without a scheme.
fn url(address: &str) -> String {
    let address = address.trim().trim_end_matches('/');
    if address.contains("://") { address.to_owned() } else { format!("https://{address}") }
}

/// The innermost error says what happened ("connection refused"); the outer ones only where.
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_taken_as_people_write_it() {
        for written in ["https://n1:8200", "https://n1:8200/", " n1:8200\n", "n1:8200"] {
            assert_eq!(url(written), "https://n1:8200");
        }
        assert_eq!(url("http://n1:8200"), "http://n1:8200");
    }
}
