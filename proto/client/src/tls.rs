//! The TLS configuration of the client: trusted CA certificates, and the client certificate.

use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use crate::error::Error;

const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];

/// The certificates in a PEM file.
pub fn authorities_of_file(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let fault = |reason: &str| Error::Configuration(format!("the CA file {} {reason}", path.display()));
    let pem = std::fs::read(path).map_err(|error| fault(&format!("cannot be read: {error}")))?;
    authorities(&pem, fault)
}

/// The certificates in the variable `*_CACERT_BYTES`.
pub fn authorities_of_variable(pem: &str) -> Result<Vec<CertificateDer<'static>>, Error> {
    authorities(pem.as_bytes(), |reason| {
        Error::Configuration(format!("the variable *_CACERT_BYTES {reason}"))
    })
}

/// A byte order mark hides the block that follows it.
fn without_boms(pem: &[u8]) -> Vec<u8> {
    String::from_utf8_lossy(pem).replace('\u{feff}', "").into_bytes()
}

fn authorities(pem: &[u8], fault: impl Fn(&str) -> Error) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&without_boms(pem)).collect();
    let certificates = certificates.map_err(|_| fault("is not valid PEM"))?;
    if certificates.is_empty() {
        return Err(fault("contains no certificate"));
    }
    Ok(certificates)
}

/// The certificates in all files of a directory.
pub fn authorities_of_folder(path: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let fault = |error: std::io::Error| {
        Error::Configuration(format!("the CA directory {} cannot be read: {error}", path.display()))
    };
    let mut certificates = Vec::new();
    for entry in std::fs::read_dir(path).map_err(fault)? {
        let file = entry.map_err(fault)?.path();
        if file.is_file() {
            certificates.extend(authorities_of_file(&file)?);
        }
    }
    match certificates.is_empty() {
        true => Err(Error::Configuration(format!("the CA directory {} is empty", path.display()))),
        false => Ok(certificates),
    }
}

/// A client's certificate and its key, as PEM. It has no `Debug`.
pub struct Identity(Vec<u8>);

impl Identity {
    /// Reads both files. No error message quotes their contents.
    pub fn read(certificate: &Path, key: &Path) -> Result<Self, Error> {
        let read = |path: &Path| {
            let fault = |error| format!("{} cannot be read: {error}", path.display());
            std::fs::read(path).map_err(|error| Error::Configuration(fault(error)))
        };
        let identity = Self(without_boms(&[read(certificate)?, b"\n".to_vec(), read(key)?].concat()));
        identity.for_reqwest().map_err(|_| {
            let files = format!("{} and {}", certificate.display(), key.display());
            Error::Configuration(format!(
                "{files} are not a client certificate and its private key in PEM \
                format"
            ))
        })?;
        Ok(identity)
    }

    pub fn for_reqwest(&self) -> Result<reqwest::Identity, Error> {
        reqwest::Identity::from_pem(&self.0).map_err(|_| unusable())
    }

    fn for_rustls(&self) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), Error> {
        let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&self.0).collect();
        Ok((chain.map_err(|_| unusable())?, PrivateKeyDer::from_pem_slice(&self.0).map_err(|_| unusable())?))
    }
}

fn unusable() -> Error {
    Error::Configuration("the client certificate or its private key is invalid".to_owned())
}

pub fn build(builder: reqwest::ClientBuilder) -> Result<reqwest::Client, Error> {
    builder.build().map_err(|error| cannot_set_up(&crate::attempt::reason_of(error)))
}

fn cannot_set_up(why: &str) -> Error {
    Error::Configuration(format!("cannot set up TLS: {why}"))
}

/// A configuration that expects `name` in servers' certificates, whatever their address.
pub fn config(
    name: &str,
    roots: Vec<CertificateDer<'static>>,
    identity: Option<Identity>,
) -> Result<ClientConfig, Error> {
    let name = ServerName::try_from(name.to_owned()).map_err(|_| {
        Error::Configuration("the TLS server name is not a valid host name or IP address".to_owned())
    })?;
    let mut trusted = RootCertStore::empty();
    trusted.add_parsable_certificates(roots);
    let inner = WebPkiServerVerifier::builder(Arc::new(trusted)).build();
    let inner = inner.map_err(|error| cannot_set_up(&error.to_string()))?;
    let builder = ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NamedVerifier { name, inner }));
    let mut config = match identity {
        None => builder.with_no_client_auth(),
        Some(identity) => {
            let (chain, key) = identity.for_rustls()?;
            builder.with_client_auth_cert(chain, key).map_err(|_| unusable())?
        }
    };
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).to_vec();
    Ok(config)
}

/// Verifies certificates as usual, but for `name` instead of the host in the address.
#[derive(Debug)]
struct NamedVerifier {
    name: ServerName<'static>,
    inner: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for NamedVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        between: &[CertificateDer<'_>],
        _address: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.inner.verify_server_cert(certificate, between, &self.name, ocsp, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.inner.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.inner.supported_verify_schemes()
    }
}
