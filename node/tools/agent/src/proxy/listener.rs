//! Accepts programs' connections, on TCP or a Unix socket.

use std::convert::Infallible;
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_toolkit::failure::Failure;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;

use super::{Listener, Payload, Proxy};
use crate::config::Socket;
use crate::file;

const CONNECTIONS_MAX: usize = 4_096;
const HEADER_BYTES_MAX: usize = 64 * 1024;
const HEADER_TIMEOUT: Duration = Duration::from_secs(60);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listener that serves for as long as it is polled.
pub type Serving = Pin<Box<dyn Future<Output = io::Result<()>> + Send>>;

pub enum BoundSocket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

/// A connection of either kind, before TLS.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Stream for S {}

impl BoundSocket {
    pub async fn tcp(address: &str) -> Result<Self, Failure> {
        let fault = |error| Failure::local(format!("cannot listen on {address}: {error}"));
        Ok(Self::Tcp(TcpListener::bind(address).await.map_err(fault)?))
    }

    async fn accept(&self) -> io::Result<Box<dyn Stream>> {
        match self {
            Self::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Ok(Box::new(stream))
            }
            Self::Unix(listener) => Ok(Box::new(listener.accept().await?.0)),
        }
    }
}

pub async fn open(listener: Listener, proxy: Arc<Proxy>) -> Result<Serving, Failure> {
    let bound = match &listener.socket {
        Socket::Tcp(address) => BoundSocket::tcp(address).await?,
        Socket::Unix { path, mode, user, group } => {
            let fault =
                |error: io::Error| Failure::local(format!("cannot listen on {}: {error}", path.display()));
            let bound = file::listen(path).map_err(fault)?;
            let (user, group) = file::owner(user.as_deref(), group.as_deref()).map_err(fault)?;
            std::os::unix::fs::chown(path, user, group).map_err(fault)?;
            std::fs::set_permissions(path, Permissions::from_mode(*mode)).map_err(fault)?;
            BoundSocket::Unix(bound)
        }
    };

    let tls =
        listener.tls.clone().map(|(certificate, key)| reloading_acceptor(certificate, key)).transpose()?;
    let listener = Arc::new(listener);
    Ok(serve(bound, tls, move |request| {
        let proxy = Arc::clone(&proxy);
        let listener = Arc::clone(&listener);
        async move { proxy.answer(request, &listener).await }
    }))
}

/// Returns a TLS acceptor whose certificate and key are read again on each SIGHUP.
fn reloading_acceptor(certificate: PathBuf, key: PathBuf) -> Result<watch::Receiver<TlsAcceptor>, Failure> {
    let (sender, receiver) = watch::channel(acceptor(&certificate, &key)?);
    let mut hangups =
        signal(SignalKind::hangup()).map_err(|error| Failure::local(format!("cannot start: {error}")))?;
    tokio::spawn(async move {
        while hangups.recv().await.is_some() {
            match acceptor(&certificate, &key) {
                Ok(acceptor) => drop(sender.send_replace(acceptor)),
                Err(failure) => warn!("{failure}\n  The listener keeps the certificate that it has"),
            }
        }
    });
    Ok(receiver)
}

fn acceptor(certificate: &Path, key: &Path) -> Result<TlsAcceptor, Failure> {
    let identity =
        conclave_tls::Identity::read(certificate, key).map_err(|error| Failure::local(error.to_string()))?;
    let config = rustls::ServerConfig::builder_with_provider(conclave_tls::provider().into())
        .with_safe_default_protocol_versions()
        .map_err(|error| Failure::local(error.to_string()))?
        .with_no_client_auth()
        .with_cert_resolver(identity.resolver());
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Accepts connections, and passes each request to `answer`.
pub fn serve<F>(
    bound: BoundSocket,
    tls: Option<watch::Receiver<TlsAcceptor>>,
    answer: impl Fn(Request<Incoming>) -> F + Clone + Send + Sync + 'static,
) -> Serving
where
    F: Future<Output = Response<Payload>> + Send + 'static,
{
    Box::pin(async move {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            // The permit is taken before the accept, so that further connections wait in the backlog and use
            // no descriptor.
            let permit = Arc::clone(&permits).acquire_owned().await.expect("it is never closed");
            let Ok(stream) = bound.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };

            let tls = tls.as_ref().map(|tls| tls.borrow().clone());
            let answer = answer.clone();
            tokio::spawn(async move {
                match tls {
                    None => connection(stream, answer).await,
                    Some(tls) => {
                        let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await;
                        if let Ok(Ok(stream)) = handshake {
                            connection(stream, answer).await;
                        }
                    }
                }
                drop(permit);
            });
        }
    })
}

async fn connection<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send,
    answer: impl Fn(Request<Incoming>) -> F,
) where
    F: Future<Output = Response<Payload>>,
{
    let service = service_fn(|request| {
        let answer = answer(request);
        async { Ok::<_, Infallible>(answer.await) }
    });

    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT).max_buf_size(HEADER_BYTES_MAX);
    // An error concerns only this connection, and usually means that the client has disconnected.
    let _ended = http.serve_connection(TokioIo::new(stream), service).await;
}
