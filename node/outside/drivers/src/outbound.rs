//! Connects to servers that a member of a project has chosen, under the settings of `sys/config/outbound`.
//!
//! The host is resolved once, and only its allowed addresses are connected to. So a name server cannot give one
//! address for the check and another for the connection.

use std::net::IpAddr;
use std::time::Duration;

use conclave_cloud::http::{Client, Settings, Url, is_proxied};
use conclave_kernel::external_call::ExternalError;
use conclave_kernel::outbound::{CLOSED, Outbound};
use conclave_runtime::dns;
use conclave_tls::{Roots, Verify};

pub(crate) const CONNECT_LIMIT: Duration = Duration::from_secs(10);
/// The most connections that a client keeps for later requests.
const IDLE_CONNECTIONS_MAX: usize = 8;

/// Returns a client for the origin of `url`, which refuses all other origins and follows no redirect. It trusts the
/// CAs of the system and of the settings.
pub async fn client(url: &Url, outbound: &Outbound) -> Result<Client, ExternalError> {
    let roots = match outbound.authorities.as_str() {
        "" => Roots::system(),
        pem => parse_roots(pem)?.with_system(),
    };
    client_trusting(url, outbound, roots).await
}

/// Like [`client`], but trusts only `roots`.
pub(crate) async fn client_trusting(
    url: &Url,
    outbound: &Outbound,
    roots: Roots,
) -> Result<Client, ExternalError> {
    let settings = Settings {
        origin: Some(url.origin()),
        addresses: checked_addresses(url, outbound).await?,
        connect_limit: Some(CONNECT_LIMIT),
        idle_connections_max: Some(IDLE_CONNECTIONS_MAX),
        ..Settings::default()
    };
    let tls = conclave_tls::client_config(Verify::Full(roots), None);
    Client::new(tls, settings).map_err(|error| error.to_string().into())
}

pub(crate) fn parse_roots(pem: &str) -> Result<Roots, ExternalError> {
    Roots::from_pem(pem.as_bytes()).map_err(|error| format!("the CA certificate is unusable: {error}").into())
}

/// Resolves the URL's host, and returns its allowed addresses. Returns none if a proxy makes the connection,
/// because the proxy then resolves the name itself.
async fn checked_addresses(url: &Url, outbound: &Outbound) -> Result<Vec<IpAddr>, ExternalError> {
    let is_proxied = is_proxied(url).map_err(|error| error.to_string())?;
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
