//! What an API listener requires in the TLS handshake: protocol versions, and client certificates.

use std::path::PathBuf;
use std::sync::Arc;

use conclave_tls::{Roots, client_verifier};
use rustls::ServerConfig;
use rustls::server::NoClientAuth;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Handshake {
    pub tls12: bool,
    pub tls13: bool,
    pub clients: ClientCertificates,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientCertificates {
    /// A client may present any certificate or none. Only a login verifies it.
    Optional,
    NotAsked,
    /// Only clients with a certificate from the authorities in `ca_file` (PEM) may connect. Without a file,
    /// the operating system's authorities are used.
    Required {
        ca_file: Option<PathBuf>,
    },
}

impl Default for Handshake {
    fn default() -> Self {
        Self { tls12: true, tls13: true, clients: ClientCertificates::Optional }
    }
}

impl Handshake {
    pub fn requires_certificate(&self) -> bool {
        matches!(self.clients, ClientCertificates::Required { .. })
    }

    /// Returns a copy of the configuration `open` that presents the same certificates, and enforces these
    /// requirements.
    pub fn restrict(&self, open: Arc<ServerConfig>) -> Result<Arc<ServerConfig>, String> {
        if *self == Self::default() {
            return Ok(open);
        }

        let mut versions = Vec::new();
        if self.tls13 {
            versions.push(&TLS13);
        }
        if self.tls12 {
            versions.push(&TLS12);
        }

        let mut config = ServerConfig::builder_with_provider(Arc::clone(open.crypto_provider()))
            .with_protocol_versions(&versions)
            .map_err(|error| error.to_string())?
            .with_client_cert_verifier(self.verifier()?)
            .with_cert_resolver(Arc::clone(&open.cert_resolver));
        config.alpn_protocols.clone_from(&open.alpn_protocols);
        Ok(Arc::new(config))
    }

    /// Builds the verifier of client certificates. Reads the file of the authorities, if there is one.
    pub fn verifier(&self) -> Result<Arc<dyn ClientCertVerifier>, String> {
        let roots = match &self.clients {
            ClientCertificates::Optional => return Ok(client_verifier(None)),
            ClientCertificates::NotAsked => return Ok(Arc::new(NoClientAuth)),
            ClientCertificates::Required { ca_file: Some(file) } => Roots::read(file),
            // Fail now if the system has no authorities, because no client could connect.
            ClientCertificates::Required { ca_file: None } => {
                Roots::system().certificates().map(|_| Roots::system())
            }
        };
        Ok(client_verifier(Some(roots.map_err(|error| error.to_string())?)))
    }
}
