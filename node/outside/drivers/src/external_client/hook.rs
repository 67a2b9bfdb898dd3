//! Posts to a server that starts work when it is called, and may answer only when that work is done.
//!
//! Such a post waits for minutes, so it takes none of the permits that logins need. It is never repeated or
//! redirected here. It gets a connection of its own, because a kept one that has gone stale would leave its outcome
//! unknown.

use std::net::IpAddr;
use std::time::Duration;

use conclave_cloud::http::{Client, Method, Request, Settings, Url, is_proxied, parse_url};
use conclave_kernel::external_call::{ExternalError, ExternalRequest, ExternalResult, Task};
use conclave_kernel::outbound::{CLOSED, Outbound};
use conclave_runtime::dns;

use super::{to_external_error, to_result};

const CONNECT_LIMIT: Duration = Duration::from_secs(10);

/// Sends a [`Task::Post`], and returns the response without its body. With `outbound`, connects only to the
/// addresses that those settings allow.
pub async fn post(
    external: &ExternalRequest,
    outbound: Option<&Outbound>,
    limit: Duration,
) -> ExternalResult {
    let Task::Post(body) = &external.task else { return Err("a hook takes only posts".into()) };
    let url = parse_url(&external.url).map_err(to_external_error)?;
    let addresses = match outbound {
        Some(outbound) => checked_addresses(&url, outbound).await?,
        None => Vec::new(),
    };

    let mut request = Request::new("the server", Method::POST, url).secret_body(body.to_vec()).limit(limit);
    for (name, value) in &external.headers {
        request = request.header(name, value);
    }
    let send = async |authorities: &str| {
        let settings = Settings {
            addresses: addresses.clone(),
            connect_limit: Some(CONNECT_LIMIT),
            ..Settings::default()
        };
        Client::trusting(authorities, settings)?.trigger(&request).await
    };

    // The administrators' CAs add to those of the system. Nothing is sent to a server whose certificate is refused,
    // so the second attempt repeats nothing.
    if let Some(outbound) = outbound
        && !outbound.authorities.is_empty()
        && external.authorities.is_empty()
    {
        let outcome = send(&outbound.authorities).await;
        if !outcome.as_ref().is_err_and(conclave_cloud::Error::is_certificate_refused) {
            return to_result(external, outcome);
        }
    }
    to_result(external, send(&external.authorities).await)
}

/// Resolves the URL's host once, and returns its allowed addresses. Returns none if a proxy makes the connection,
/// because the proxy then resolves the name itself.
async fn checked_addresses(url: &Url, outbound: &Outbound) -> Result<Vec<IpAddr>, ExternalError> {
    let is_proxied = is_proxied(url).map_err(to_external_error)?;
    let host = dns::without_brackets(url.host_str().unwrap_or_default());
    let mut addresses = match dns::OTHERS.addresses(host).await {
        Ok(addresses) => addresses,
        // A node behind a proxy often has no name server for the internet.
        Err(_) if is_proxied => return Ok(Vec::new()),
        Err(error) => return Err(format!("the server's address cannot be found: {error}").into()),
    };

    addresses.retain(|address| outbound.allows(*address));
    if addresses.is_empty() {
        return Err(CLOSED.into());
    }
    Ok(if is_proxied { Vec::new() } else { addresses })
}
