//! Verifies servers and clients in a handshake. In every mode, the peer must prove that it has the key of its certificate.
//!
//! A connection that names a CA is verified against it, whatever turns that off: PostgreSQL's `sslmode`, MySQL's `tls=`
//! and `tls_skip_verify`, Redis' `insecure_tls` or missing `tls`, and MongoDB's `tlsInsecure` and
//! `tlsAllowInvalidCertificates`. For MySQL, `tls_server_name` does the same. The Kubernetes login accepts a CA with
//! plain HTTP on loopback, because it requires the setting. Stored settings that break this rule keep working, and
//! their other fields can be changed. The rule applies once the address, the CA or the setting that turns it off
//! changes.

use std::net::IpAddr;
use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use crate::certificate::Certificate;
use crate::chain;
use crate::explain::UNTRUSTED;
use crate::host::{is_host_name, verify_name};
use crate::limits::Usage;
use crate::pem::{Error, Identity, Roots};
use crate::provider;

/// Maximum number and total size of the certificates that an unverified client may present. They are limited
/// because they stay in memory as long as the connection.
const PRESENTED_MAX: usize = 8;
const PRESENTED_BYTES_MAX: usize = 8 * 1024;

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| provider().signature_verification_algorithms);

/// How a server's certificate is verified.
#[derive(Debug, Clone)]
pub enum Verify {
    /// The certificate must be trusted, and name the host that was connected to.
    Full(Roots),
    /// As `Full`, but the chain is verified as of the certificate's `notBefore` time, so it may have expired.
    Undated(Roots),
    /// The certificate must be trusted, and have this name, whichever host was connected to.
    Named(Roots, String),
    /// The certificate must be trusted, and may have any name.
    Chain(Roots),
    /// The certificate is not verified: the connection is encrypted, but the server may be anybody.
    Nothing,
}

impl Verify {
    /// Creates `Verify::Named` for a host name or an IP address.
    ///
    /// # Errors
    /// `name` is neither of these, so no certificate can have it.
    pub fn named(roots: Roots, name: &str) -> Result<Self, Error> {
        if !is_host_name(name) && name.parse::<IpAddr>().is_err() {
            return Err(Error("the TLS server name is not a valid host name or IP address".to_owned()));
        }
        Ok(Self::Named(roots, name.to_owned()))
    }
}

/// Returns the configuration for connections to a server: TLS 1.2 and 1.3, without ALPN.
pub fn client_config(verify: Verify, identity: Option<&Identity>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions()
        .expect("the provider has ciphers for both versions")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verify));
    match identity {
        Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
        None => builder.with_no_client_auth(),
    }
}

impl ServerCertVerifier for Verify {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        // Windows fetches most of its authorities only when its own verifier needs them, so their list is incomplete.
        if cfg!(any(windows, target_os = "macos"))
            && let Self::Full(roots) | Self::Named(roots, _) = self
            && roots.is_systems_own()
        {
            let name = match self {
                Self::Named(_, name) => {
                    ServerName::try_from(name.as_str()).map_err(|_| CertificateError::NotValidForName)?
                }
                _ => host.to_owned(),
            };
            let system = rustls_platform_verifier::Verifier::new(Arc::new(provider()))?;
            return system.verify_server_cert(leaf, intermediates, &name, ocsp, now);
        }

        let (roots, name) = match self {
            Self::Full(roots) | Self::Undated(roots) => (roots, Some(host.to_str())),
            Self::Named(roots, name) => (roots, Some(name.as_str().into())),
            Self::Chain(roots) => (roots, None),
            Self::Nothing => return Ok(ServerCertVerified::assertion()),
        };
        let now =
            if matches!(self, Self::Undated(_)) { Certificate::parse(leaf)?.not_before()? } else { now };

        chain::verify(leaf, intermediates, trusted_certificates(roots)?, Usage::Server, now)?;
        if let Some(name) = name {
            verify_name(leaf, &name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, &for_webpki(leaf)?, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, &for_webpki(leaf)?, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Returns the verifier of client certificates for a listener. With `required`, only clients that these
/// certificates vouch for may connect. Without it, a client may present any certificate or none: the cert
/// login method checks it later, against the roles in the replicated state.
pub fn client_verifier(required: Option<Roots>) -> Arc<dyn ClientCertVerifier> {
    let trusted = required.iter().flat_map(|roots| roots.certificates().unwrap_or_default());
    // Clients choose their certificate by the name of its issuer.
    let hint = |certificate: Certificate<'_>| {
        let issuer = if certificate.is_authority() { certificate.subject } else { certificate.issuer };
        DistinguishedName::from(issuer.to_vec())
    };
    let hints = trusted.flat_map(|der| Certificate::parse(der)).map(hint).collect();
    Arc::new(ClientVerifier { required, hints })
}

#[derive(Debug)]
struct ClientVerifier {
    required: Option<Roots>,
    /// The names of authorities that are sent to clients in the handshake. They never include the authorities
    /// of login roles, because these change, and strangers must not learn them.
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.required.is_some()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let bytes = leaf.len() + intermediates.iter().map(|certificate| certificate.len()).sum::<usize>();
        if let Some(roots) = &self.required {
            chain::verify(leaf, intermediates, trusted_certificates(roots)?, Usage::Client, now)?;
        } else if intermediates.len() >= PRESENTED_MAX || bytes > PRESENTED_BYTES_MAX {
            return Err(CertificateError::ApplicationVerificationFailure.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, &for_webpki(leaf)?, signature, &ALGORITHMS)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, &for_webpki(leaf)?, signature, &ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// Returns a copy of a certificate from which webpki can read the public key. webpki refuses some certificates
/// that are accepted here, such as those of version 1.
fn for_webpki(leaf: &CertificateDer<'_>) -> Result<CertificateDer<'static>, CertificateError> {
    Ok(Certificate::parse(leaf)?.without_extensions())
}

fn trusted_certificates(roots: &Roots) -> Result<&[CertificateDer<'static>], rustls::Error> {
    roots.certificates().map_err(|error| rustls::Error::General(format!("{UNTRUSTED}: {error}")))
}
