//! How far the certificate of another system is checked: as the settings of databases have it, which know more than "fully".

use std::sync::{Arc, OnceLock};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::external_change::TlsSettings;
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use crate::outbound::{Trust, roots};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Check {
    /// The connection is encrypted, and any server is accepted, unless there are authorities to trust.
    Nothing,
    /// The certificate comes from an authority that is trusted.
    Authority,
    /// As `Authority`, and the certificate is for the name that was connected to.
    Name,
}

/// The TLS settings of connections to a system.
///
/// # Errors
/// An error message: authorities, certificate or key cannot be read.
pub fn client_config(settings: &TlsSettings, check: Check) -> Result<ClientConfig, String> {
    let provider = Arc::new(conclave_tls::provider());
    let has_own = !settings.authorities.is_empty();
    let check = if has_own && check == Check::Nothing { Check::Authority } else { check };
    let trust = if has_own { Trust::Authorities(settings.authorities.as_bytes()) } else { Trust::System };
    let verifier = match check {
        Check::Nothing => None,
        _ => {
            let roots = roots(trust).map_err(|error| format!("tls_ca: {error}"))?;
            let verifier =
                WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider)).build();
            Some(verifier.map_err(|error| format!("tls_ca: {error}"))?)
        }
    };
    let schemes = provider.signature_verification_algorithms.supported_schemes();
    let verifier = Arc::new(Verifier { verifier, check, provider: Arc::clone(&provider), schemes });
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])
        .map_err(|error| error.to_string())?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    if settings.certificate.is_empty() {
        return Ok(builder.with_no_client_auth());
    }
    let pem = settings.certificate.as_bytes();
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|_| "tls_certificate is no PEM".to_owned())?;
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| "private_key is no key as PEM".to_owned())?;
    builder
        .with_client_auth_cert(chain, key)
        .map_err(|_| "private_key does not belong to tls_certificate".to_owned())
}

/// The authorities of this node's system as PEM, for drivers that otherwise know only a list of their own. Empty: it has none.
pub fn system_authorities() -> &'static str {
    static PEM: OnceLock<String> = OnceLock::new();
    PEM.get_or_init(|| {
        let all = rustls_native_certs::load_native_certs().certs.into_iter();
        let usable = all.filter(|certificate| RootCertStore::empty().add(certificate.clone()).is_ok());
        usable
            .map(|der| {
                format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
            })
            .collect()
    })
}

#[derive(Debug)]
struct Verifier {
    /// `None`: every certificate will do.
    verifier: Option<Arc<WebPkiServerVerifier>>,
    check: Check,
    provider: Arc<rustls::crypto::CryptoProvider>,
    schemes: Vec<SignatureScheme>,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let Some(verifier) = &self.verifier else { return Ok(ServerCertVerified::assertion()) };
        match verifier.verify_server_cert(certificate, between, name, ocsp, now) {
            // The chain is checked before the name.
            Err(rustls::Error::InvalidCertificate(
                CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
            )) if self.check == Check::Authority => Ok(ServerCertVerified::assertion()),
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls12_signature(message, certificate, signature, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        rustls::crypto::verify_tls13_signature(message, certificate, signature, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes.clone()
    }
}
