//! TLS for connections to PostgreSQL. The login is bound to the server's certificate (SCRAM-SHA-256-PLUS), so
//! that a man in the middle cannot relay it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use sha2::{Digest as _, Sha256, Sha384, Sha512};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsConnect};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use x509_parser::oid_registry::{
    OID_PKCS1_SHA384WITHRSA, OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA384, OID_SIG_ECDSA_WITH_SHA512,
    OID_SIG_ED25519,
};
use x509_parser::parse_x509_certificate;

use crate::bounded::Bounded;

/// Makes the TLS sessions to the servers of one database connection.
pub struct Channels(Arc<ClientConfig>);

pub struct Handshake {
    config: Arc<ClientConfig>,
    name: ServerName<'static>,
}

pub struct Channel(TlsStream<Bounded>);

impl Channels {
    pub fn new(config: ClientConfig) -> Self {
        Self(Arc::new(config))
    }

    /// Prepares a handshake with the server `host`.
    ///
    /// # Errors
    /// `host` is not a name that a certificate can have.
    pub fn to(&self, host: &str) -> io::Result<Handshake> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Handshake { config: Arc::clone(&self.0), name })
    }
}

impl TlsConnect<Bounded> for Handshake {
    type Stream = Channel;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Channel>>;

    fn connect(self, socket: Bounded) -> Self::Future {
        Box::pin(async move { TlsConnector::from(self.config).connect(self.name, socket).await.map(Channel) })
    }
}

impl tokio_postgres::tls::TlsStream for Channel {
    fn channel_binding(&self) -> ChannelBinding {
        let (_, session) = self.0.get_ref();
        let certificate = session.peer_certificates().and_then(|certificates| certificates.first());
        certificate
            .and_then(|certificate| binding_hash(certificate))
            .map_or_else(ChannelBinding::none, ChannelBinding::tls_server_end_point)
    }
}

/// Returns the hash of a server's certificate for channel binding (RFC 5929, section 4.1), or `None` if its
/// signature algorithm has no separate hash.
fn binding_hash(certificate: &[u8]) -> Option<Vec<u8>> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let signed_by = &parsed.signature_algorithm.algorithm;
    if *signed_by == OID_SIG_ED25519 {
        return None;
    }

    let hash = if *signed_by == OID_PKCS1_SHA384WITHRSA || *signed_by == OID_SIG_ECDSA_WITH_SHA384 {
        Sha384::digest(certificate).to_vec()
    } else if *signed_by == OID_PKCS1_SHA512WITHRSA || *signed_by == OID_SIG_ECDSA_WITH_SHA512 {
        Sha512::digest(certificate).to_vec()
    } else {
        // SHA-256 is also used where the signature has an older hash.
        Sha256::digest(certificate).to_vec()
    };
    Some(hash)
}

impl AsyncRead for Channel {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Channel {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
