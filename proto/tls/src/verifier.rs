//! Verifies servers and clients in a handshake. In every mode, the peer must prove that it has the key of its certificate.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, SignatureScheme};

use crate::certificate::Certificate;
use crate::chain;
use crate::explain::UNTRUSTED;
use crate::limits::Usage;
use crate::pem::{Error, Identity, Roots};
use crate::provider;

/// Certificates of an unverified client at most, and their bytes: they are kept as long as the connection.
const PRESENTED_MAX: usize = 8;
const PRESENTED_BYTES_MAX: usize = 8 * 1024;

static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| provider().signature_verification_algorithms);

/// What is demanded of a server's certificate.
#[derive(Debug, Clone)]
pub enum Verify {
    /// It is trusted, and names the host that was connected to.
    Full(Roots),
    /// The same, at the time when it was new.
    Undated(Roots),
    /// It is trusted, and has this name, whatever the host.
    Named(Roots, ServerName<'static>),
    /// It is trusted, and has any name.
    Chain(Roots),
    /// The connection is encrypted, and anybody may be at its end.
    Nothing,
}

impl Verify {
    /// # Errors
    /// No certificate can have such a name.
    pub fn named(roots: Roots, name: &str) -> Result<Self, Error> {
        let invalid = |_| Error("the TLS server name is not a valid host name or IP address".to_owned());
        Ok(Self::Named(roots, ServerName::try_from(name.to_owned()).map_err(invalid)?))
    }
}

/// For connections to a server: TLS 1.2 and 1.3, without ALPN.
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
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let (roots, name) = match self {
            Self::Full(roots) | Self::Undated(roots) => (roots, Some(host)),
            Self::Named(roots, name) => (roots, Some(name)),
            Self::Chain(roots) => (roots, None),
            Self::Nothing => return Ok(ServerCertVerified::assertion()),
        };
        let now =
            if matches!(self, Self::Undated(_)) { Certificate::parse(leaf)?.not_before()? } else { now };
        chain::verify(leaf, intermediates, trusted(roots)?, Usage::Server, now)?;
        if let Some(name) = name {
            chain::verify_name(leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(
            message,
            &Certificate::parse(leaf)?.without_extensions(),
            signature,
            &ALGORITHMS,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            &Certificate::parse(leaf)?.without_extensions(),
            signature,
            &ALGORITHMS,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

/// For a listener. With `required`, only clients that these certificates vouch for get in. Without, a client may present any
/// certificate or none: the roles of the cert login method judge it later, by the replicated state.
pub fn client_verifier(required: Option<Roots>) -> Arc<dyn ClientCertVerifier> {
    let trusted = required.iter().flat_map(|roots| roots.certificates().unwrap_or_default());
    // Clients choose their certificate by the name of its issuer.
    let hint =
        |one: Certificate<'_>| if one.is_authority() { one.subject } else { one.issuer }.to_vec().into();
    let hints = trusted.flat_map(|der| Certificate::parse(der)).map(hint).collect::<Vec<DistinguishedName>>();
    Arc::new(Clients { required, hints })
}

#[derive(Debug)]
struct Clients {
    required: Option<Roots>,
    /// Never the authorities of roles: these change, and strangers must not learn them.
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for Clients {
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
        let bytes = leaf.len() + intermediates.iter().map(|one| one.len()).sum::<usize>();
        if let Some(roots) = &self.required {
            chain::verify(leaf, intermediates, trusted(roots)?, Usage::Client, now)?;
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
        verify_tls12_signature(
            message,
            &Certificate::parse(leaf)?.without_extensions(),
            signature,
            &ALGORITHMS,
        )
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(
            message,
            &Certificate::parse(leaf)?.without_extensions(),
            signature,
            &ALGORITHMS,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ALGORITHMS.supported_schemes()
    }
}

fn trusted(roots: &Roots) -> Result<&[CertificateDer<'static>], rustls::Error> {
    roots.certificates().map_err(|error| rustls::Error::General(format!("{UNTRUSTED}: {error}")))
}
