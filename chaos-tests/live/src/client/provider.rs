//! The server that a guarded key is for. It repeats the key in each response, as careless providers do, so that only the
//! nodes' masks keep the key from its users.

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;

use super::Shared;

/// How long a connection may last. A node that was cut off never closes its own.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
/// How many requests are remembered, in order to find one that arrives twice.
const REMEMBERED_MAX: usize = 1_000;

/// A running provider, which ends when this value is dropped.
pub struct Provider {
    pub address: SocketAddr,
    /// The certificate of the authority that has issued the provider's.
    pub authority: String,
    listener: JoinHandle<()>,
}

struct Service {
    tls: TlsAcceptor,
    key: String,
    /// The first lines of the latest requests. Each request has a path of its own.
    seen: Mutex<VecDeque<String>>,
    shared: Arc<Shared>,
}

impl Provider {
    /// Starts a provider that expects `key` in each request.
    pub async fn start(host: Ipv4Addr, key: &str, shared: Arc<Shared>) -> anyhow::Result<Self> {
        let new_key = || KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
        let mut authority = CertificateParams::default();
        authority.distinguished_name.push(DnType::CommonName, "authority of the provider");
        authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority = CertifiedIssuer::self_signed(authority, new_key()?)?;
        let own_key = new_key()?;
        let certificate = CertificateParams::new([host.to_string()])?.signed_by(&own_key, &authority)?;
        let tls =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(
                    vec![certificate.der().clone()],
                    PrivatePkcs8KeyDer::from(own_key.serialize_der()).into(),
                )?;

        let socket = TcpListener::bind((host, 0)).await?;
        let address = socket.local_addr()?;
        let service = Arc::new(Service {
            tls: Arc::new(tls).into(),
            key: key.to_owned(),
            seen: Mutex::default(),
            shared,
        });
        let listener = tokio::spawn(async move {
            while let Ok((stream, _)) = socket.accept().await {
                tokio::spawn(tokio::time::timeout(CONNECTION_MAX, service.clone().answer(stream)));
            }
        });
        Ok(Self { address, authority: authority.pem(), listener })
    }
}

impl Drop for Provider {
    fn drop(&mut self) {
        self.listener.abort();
    }
}

impl Service {
    /// Answers one request.
    async fn answer(self: Arc<Self>, stream: TcpStream) -> std::io::Result<()> {
        let mut stream = BufReader::new(self.tls.accept(stream).await?);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        self.judge(&head);

        let key = &self.key;
        let response = format!(
            "HTTP/1.1 200 OK\r\nX-Key: {key}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{key}",
            key.len()
        );
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await?;
        // A connection that is closed with unread bytes is reset, and the response may be lost.
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
    }

    fn judge(&self, head: &str) {
        let request = head.lines().next().unwrap_or_default().to_owned();
        if !head.contains(&format!("Bearer {}\r\n", self.key)) {
            self.shared
                .violations
                .lock()
                .push(format!("guarded keys: {request} has arrived without the key"));
        }

        let mut seen = self.seen.lock();
        if seen.contains(&request) {
            self.shared.violations.lock().push(format!("guarded keys: {request} has arrived twice"));
        }
        seen.push_front(request);
        seen.truncate(REMEMBERED_MAX);
    }
}
