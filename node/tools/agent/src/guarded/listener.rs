//! Accepts the command's connections, and decides which way each request takes.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conclave_api::guarded::normalize_host;
use conclave_runtime::dns::without_brackets;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHENTICATE};
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};

use super::advice::Notices;
use super::authority::Authority;
use super::direct::{self, Direct};
use super::keys::Key;
use super::message::{Payload, failure, join_cookies, payload};
use super::relay::Relay;
use super::routing::{Entrance, LOOPBACK};
use super::trust::BUNDLE_VARIABLE;

const CONNECTIONS_MAX: usize = 4_096;
/// How long a connection may take for its first byte, and for its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a connection may wait for its next request. Clients close idle connections sooner, so that none of their
/// requests meets a connection that is being closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The most bytes that a connection of HTTP/1.1 or a stream of HTTP/2 holds while its reader is slow.
const BUFFER_BYTES_MAX: usize = 256 * 1024;
/// The pause after a failed accept, which usually means that file descriptors have run out.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

pub struct Router {
    pub keys: Vec<Key>,
    pub entrance: Entrance,
    pub authority: Authority,
    pub direct: Direct,
    pub relay: Relay,
    pub notices: Arc<Notices>,
}

/// One connection of the command.
#[derive(Clone)]
struct Connection {
    router: Arc<Router>,
    /// The guarded host with its port, inside a tunnel that the command has opened to it.
    guarded_host: Option<String>,
    _permit: Arc<OwnedSemaphorePermit>,
}

impl Router {
    pub async fn serve(self: Arc<Self>, socket: TcpListener) {
        let permits = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        while let Ok(permit) = Arc::clone(&permits).acquire_owned().await {
            let connection =
                Connection { router: Arc::clone(&self), guarded_host: None, _permit: permit.into() };
            match socket.accept().await {
                Ok((stream, _)) => drop(tokio::spawn(connection.accept(stream))),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    fn is_guarded(&self, host: &str) -> bool {
        self.keys.iter().any(|key| key.destination.has_host(host))
    }

    /// Sends a request to a guarded host: through the cluster if it has a placeholder, and else directly. `target` is
    /// its path and query.
    async fn send(&self, host: &str, target: &str, mut request: Request<Incoming>) -> Response<Payload> {
        match format!("https://{host}{target}").parse() {
            Ok(uri) if target.starts_with('/') => *request.uri_mut() = uri,
            _ => return failure(StatusCode::BAD_REQUEST, "the request has no valid path"),
        }

        join_cookies(request.headers_mut());
        match self.key_of(host, &request) {
            Some(key) => self.relay.send(key, host, request).await,
            None => self.direct.send(request).await,
        }
    }

    /// Returns the key whose placeholder the request has in one of the key's headers.
    fn key_of(&self, host: &str, request: &Request<Incoming>) -> Option<&Key> {
        let headers =
            Vec::from_iter(request.headers().iter().map(|(name, value)| (name.as_str(), value.as_bytes())));
        let mut candidates = self.keys.iter().filter(|key| key.destination.has_host(host));
        candidates.find(|key| key.destination.find_carrier(&key.placeholder, &headers).is_some())
    }
}

impl Connection {
    async fn accept(self, stream: TcpStream) {
        let _is_only_slower = stream.set_nodelay(true);
        let mut first = [0];
        let Ok(Ok(_)) = timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first)).await else { return };

        // SDKs turn a base URL into that of a WebSocket with TLS, even if it has none itself.
        if first == [TLS_HANDSHAKE] {
            self.serve_tls(LOOPBACK, stream).await;
        } else {
            self.serve_http(stream).await;
        }
    }

    /// Serves a connection as the server with this name.
    async fn serve_tls(&self, name: &str, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let Some(acceptor) = self.router.authority.acceptor(name) else { return };
        match timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream)).await {
            Ok(Ok(stream)) => self.serve_http(stream).await,
            // A client that has merely changed its mind sends no alert.
            Ok(Err(error)) if error.kind() == std::io::ErrorKind::InvalidData => {
                let message = format!(
                    "a client does not trust the proxy for {name}. Make it trust the file that {BUNDLE_VARIABLE} names{}",
                    self.example_of_trust()
                );
                self.router.notices.print_once(name, &message);
            }
            Ok(Err(_)) | Err(_) => {}
        }
    }

    fn example_of_trust(&self) -> String {
        let host = self.guarded_host.as_deref().unwrap_or_default();
        let is_stripe = |key: &Key| key.destination.preset == "stripe" && key.destination.has_host(host);
        if self.router.keys.iter().any(is_stripe) {
            return format!(". In Python: stripe.ca_bundle_path = os.environ[\"{BUNDLE_VARIABLE}\"]");
        }
        String::new()
    }

    /// Serves HTTP/1.1 or HTTP/2. The future is boxed, because a request can open a tunnel that is served in turn.
    fn serve_http(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    ) -> BoxFuture<'static, ()> {
        let connection = self.clone();
        let service =
            service_fn(move |request| connection.clone().answer(request).map(Ok::<_, Infallible>).boxed());

        let mut http = auto::Builder::new(TokioExecutor::new());
        http.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(IDLE_TIMEOUT)
            .max_buf_size(BUFFER_BYTES_MAX);
        http.http2().max_send_buf_size(BUFFER_BYTES_MAX);
        // An error concerns only this connection, and usually means that the client has disconnected.
        http.serve_connection_with_upgrades(TokioIo::new(stream), service).into_owned().map(drop).boxed()
    }

    async fn answer(self, mut request: Request<Incoming>) -> Response<Payload> {
        let router = &self.router;
        let target = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
        let authority = request.uri().authority().map(ToString::to_string);

        if let Some(host) = &self.guarded_host {
            // HTTP/2 has no such header, and the node must see which host the client has meant.
            if let Some(Ok(named)) = authority.map(HeaderValue::try_from) {
                request.headers_mut().entry(HOST).or_insert(named);
            }
            return router.send(host, &target, request).await;
        }

        if let Some((host, target)) = router.entrance.split_target(&target)
            && router.is_guarded(&host)
            && let Ok(named) = HeaderValue::from_str(host.trim_suffix(":443"))
        {
            request.headers_mut().insert(HOST, named);
            return router.send(&host, &target, request).await;
        }

        match authority {
            None => {
                failure(StatusCode::FORBIDDEN, "this proxy serves only the command that it was started for")
            }
            Some(_) if !router.entrance.admits(request.headers()) => {
                let mut refusal = failure(
                    StatusCode::PROXY_AUTHENTICATION_REQUIRED,
                    "the proxy's password is in HTTPS_PROXY",
                );
                refusal
                    .headers_mut()
                    .insert(PROXY_AUTHENTICATE, HeaderValue::from_static("Basic realm=\"conclave\""));
                refusal
            }
            Some(host) if request.method() == Method::CONNECT => self.open_tunnel(host, request).await,
            // Some libraries ask a proxy for an `https` URL without a tunnel.
            Some(host) if request.uri().scheme_str() == Some("https") => {
                router.send(&normalize_host(&host).unwrap_or(host), &target, request).await
            }
            Some(_) => router.direct.send(request).await,
        }
    }

    /// Answers a CONNECT. TLS ends here for a guarded host, and passes untouched for all others.
    async fn open_tunnel(&self, host: String, request: Request<Incoming>) -> Response<Payload> {
        let client = hyper::upgrade::on(request);
        let guarded_host = normalize_host(&host).filter(|host| self.router.is_guarded(host));
        let tunnel = Self { guarded_host: guarded_host.clone(), ..self.clone() };

        if let Some(host) = guarded_host {
            tokio::spawn(async move {
                let name =
                    without_brackets(host.rsplit_once(':').map_or(host.as_str(), |(name, _port)| name));
                if let Ok(stream) = client.await {
                    tunnel.serve_tls(name, TokioIo::new(stream)).await;
                }
            });
            return Response::new(payload(""));
        }

        match self.router.direct.connect(&host).await {
            Ok(server) => {
                tokio::spawn(async move {
                    direct::join(client, server).await;
                    // The tunnel counts as a connection until here.
                    drop(tunnel);
                });
                Response::new(payload(""))
            }
            Err(error) => direct::unreachable_host(&host, &error),
        }
    }
}
