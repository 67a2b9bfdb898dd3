//! Requests to a member's API, for what the cluster port cannot serve yet: joining, and finding the address
//! of that port.
//!
//! The member presents a certificate of the cluster's own authority, which is pinned, even if its API has
//! another certificate for other clients: see [`crate::certificates::tls::pinned_client`].

use std::time::Duration;

use conclave_cloud::http::{Client, DOCUMENT_BYTES_MAX, Request, Settings, parse_url};
use serde::Deserialize;
use serde_json::Value;

use crate::certificates::IdentityError;
use crate::config::{ApiTls, Config};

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

/// Sends `body` to `/v1/PATH` at a member's `address`, or a GET if there is no body, and returns the JSON
/// response.
pub async fn ask(
    config: &Config,
    address: &str,
    path: &str,
    tls: rustls::ClientConfig,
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

    let unreachable = |error: conclave_cloud::Error| {
        let cause = error.to_string();
        MemberApiError::Unreachable(match cause.contains(conclave_tls::OTHER_PROTOCOL) {
            true => "that is the cluster port: use the API port, such as https://node1:8200".to_owned(),
            false => cause,
        })
    };
    let settings = Settings { is_direct: true, ..Settings::default() };
    let client = Client::new(tls, settings).map_err(unreachable)?;

    let url = parse_url(&format!("{address}/v1/{path}")).map_err(unreachable)?;
    let request = match &body {
        Some(body) => Request::json("it", url, body),
        None => Request::get("it", url),
    };
    let request = request.limit(timeout).answer_bytes_max(DOCUMENT_BYTES_MAX);
    let answer = client.send(&request).await.map_err(unreachable)?;

    if !answer.is_success() {
        let errors = serde_json::from_slice::<Refusal>(&answer.body).map(|refusal| refusal.errors.join("; "));
        let message = errors.unwrap_or_else(|_| "it gives no reason".to_owned());
        return Err(MemberApiError::Refused { status: answer.status, message });
    }
    serde_json::from_slice(&answer.body)
        .map_err(|_| MemberApiError::Unreachable("its response is not that of a cluster member".to_owned()))
}

/// Adds `https://` to an address without a scheme.
fn url(address: &str) -> String {
    let address = address.trim().trim_end_matches('/');
    if address.contains("://") { address.to_owned() } else { format!("https://{address}") }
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
