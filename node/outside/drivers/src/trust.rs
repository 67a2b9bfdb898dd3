//! Turns the TLS settings of a database into a configuration.

use conclave_kernel::external_change::TlsSettings;
use conclave_tls::{Identity, Roots, Verify};
use rustls::ClientConfig;

/// How far the URL asks for the server's certificate to be checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    Nothing,
    /// Like `Authority` if the settings have CA certificates, and otherwise like `Nothing`. This is libpq's
    /// rule for `sslmode=require`.
    IfConfigured,
    /// The certificate must be issued by a trusted CA.
    Authority,
    /// Like `Authority`, and the certificate must be for the name that was connected to.
    Name,
}

/// Builds the TLS configuration for a connection to a database.
///
/// # Errors
/// Returns an error message if the CA certificates, the client certificate or its key cannot be used.
pub fn client_config(settings: &TlsSettings, check: Check) -> Result<ClientConfig, String> {
    let verify = match check {
        Check::Nothing => Verify::Nothing,
        Check::IfConfigured if settings.authorities.is_empty() => Verify::Nothing,
        Check::IfConfigured | Check::Authority => Verify::Chain(roots(settings)?),
        Check::Name => Verify::Full(roots(settings)?),
    };

    let pem = settings.certificate.as_bytes();
    if pem.is_empty() {
        return Ok(conclave_tls::client_config(verify, None));
    }
    let identity = Identity::from_pem(pem, pem);
    let identity = identity.map_err(|error| format!("the client certificate cannot be used: {error}"))?;
    Ok(conclave_tls::client_config(verify, Some(&identity)))
}

pub fn roots(settings: &TlsSettings) -> Result<Roots, String> {
    match settings.authorities.as_str() {
        "" => Ok(Roots::system()),
        pem => Roots::from_pem(pem.as_bytes()).map_err(|error| format!("tls_ca: {error}")),
    }
}

/// Returns the message for an error if its cause is TLS.
pub fn explain(error: &(dyn std::error::Error + 'static)) -> Option<String> {
    conclave_tls::explain(error).map(|reason| format!("TLS with the server failed: {reason}"))
}
