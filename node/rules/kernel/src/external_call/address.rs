//! Validation of the URLs that external requests may go to, and of the CA certificates for their servers.

use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use url::{Host, Url};

/// Longest URL, in bytes.
pub const URL_BYTES_MAX: usize = 2_048;

/// Whether `text` is a URL that requests can go to.
pub fn is_url(text: &str) -> bool {
    let host = text.strip_prefix("https://").or_else(|| text.strip_prefix("http://"));
    let is_plain = text.len() <= URL_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_plain && host.is_some_and(|host| !host.is_empty() && !host.starts_with('/'))
}

/// Whether a request to `url` is safe from being read or changed on the network: it uses TLS, or stays within
/// this machine.
pub fn is_secret(url: &Url) -> bool {
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    url.scheme() == "https" || (url.scheme() == "http" && is_loopback)
}

/// Whether `pem` holds at least one certificate, and only well-formed ones. An empty text is also accepted:
/// it selects the system's CAs.
pub fn holds_authorities(pem: &str) -> bool {
    let mut certificates = CertificateDer::pem_slice_iter(pem.as_bytes()).peekable();
    pem.is_empty() || (certificates.peek().is_some() && certificates.all(|certificate| certificate.is_ok()))
}
