//! Connections that need no guarded key. They leave from this machine, through the user's own proxy if there is one.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_cloud::Variables as Environment;
use conclave_cloud::http::Proxies;
use conclave_tls::{Roots, Verify};
use conclave_toolkit::failure::Failure;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{HeaderValue, PROXY_AUTHORIZATION};
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode, Uri, Version};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use percent_encoding::percent_decode_str;
use tokio::io::{AsyncRead, AsyncWrite, copy_bidirectional_with_sizes};
use tokio::net::TcpStream;
use tower_service::Service;
use url::Url;

use super::message::{BoxError, Payload, describe, failure, remove_hop_headers};

/// How long a connection may take to open, with the answer of the user's proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(60);
const TUNNEL_BUFFER_BYTES: usize = 32 * 1024;

type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;

pub struct Direct {
    dialer: Dialer,
    client: Client<HttpsConnector<Dialer>, Incoming>,
}

/// Opens a stream of bytes to the host of a URI.
#[derive(Clone)]
struct Dialer {
    proxies: Arc<Proxies>,
    /// Connects to a server or a proxy. Only a proxy is ever named with `https` here.
    connector: HttpsConnector<HttpConnector>,
}

impl Direct {
    /// Fails if the user has a proxy that cannot be used, because the command's traffic must not go around it.
    pub fn new(earlier: &Environment, roots: Roots) -> Result<Self, Failure> {
        let proxies = Proxies::strict(earlier).map_err(|error| {
            Failure::local(format!(
                "{error}. With guarded keys, the command's connections pass through conclave"
            ))
        })?;
        let tls = Arc::new(conclave_tls::client_config(Verify::Full(roots), None));

        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let dialer = Dialer { proxies: Arc::new(proxies), connector: (tcp, Arc::clone(&tls)).into() };

        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .build(HttpsConnector::from((dialer.clone(), tls)));
        Ok(Self { dialer, client })
    }

    /// Opens a stream of bytes to `host`, which has a port.
    pub async fn connect(&self, host: &str) -> Result<TokioIo<Stream>, BoxError> {
        // Some clients ask for a tunnel for plain HTTP too.
        let scheme = if host.ends_with(":80") { "http" } else { "https" };
        Ok(TokioIo::new(self.dialer.clone().call(format!("{scheme}://{host}").parse()?).await?))
    }

    /// Sends a request whose URI is absolute, and returns the server's response as a stream.
    pub async fn send(&self, mut request: Request<Incoming>) -> Response<Payload> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let from_client = hyper::upgrade::on(&mut request);
        *request.version_mut() = Version::HTTP_11;
        remove_hop_headers(request.headers_mut());

        let mut response = match self.exchange(request).await {
            Ok(response) => response,
            Err(error) => return unreachable_host(&host, &error),
        };
        remove_hop_headers(response.headers_mut());
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let from_server = hyper::upgrade::on(&mut response);
            tokio::spawn(async move {
                if let Ok(server) = from_server.await {
                    join(from_client, TokioIo::new(server)).await;
                }
            });
        }
        response.map(|body| body.map_err(BoxError::from).boxed_unsync())
    }

    async fn exchange(&self, mut request: Request<Incoming>) -> Result<Response<Incoming>, BoxError> {
        let is_plain = request.uri().scheme_str() == Some("http");
        let Some(proxy) = self.dialer.proxy_for(request.uri())?.filter(|_| is_plain) else {
            return Ok(self.client.request(request).await?);
        };

        // Proxies refuse tunnels to the port of plain HTTP, and take such requests themselves.
        request.headers_mut().extend(proxy.authorization.map(|value| (PROXY_AUTHORIZATION, value)));
        let (mut sender, connection) =
            http1::handshake(self.dialer.connector.clone().call(proxy.uri).await?).await?;
        tokio::spawn(connection.with_upgrades());
        Ok(sender.send_request(request).await?)
    }
}

/// The user's own proxy.
struct OwnProxy {
    uri: Uri,
    authorization: Option<HeaderValue>,
}

impl Dialer {
    fn proxy_for(&self, target: &Uri) -> Result<Option<OwnProxy>, BoxError> {
        let Some(url) = self.proxies.select(&Url::parse(&target.to_string())?)? else { return Ok(None) };
        let mut authorization = None;
        if !url.username().is_empty() || url.password().is_some() {
            let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let login = BASE64.encode(Vec::from_iter(percent_decode_str(&login)));
            authorization = Some(format!("Basic {login}").try_into()?);
        }
        Ok(Some(OwnProxy { uri: url.origin().ascii_serialization().parse()?, authorization }))
    }

    async fn dial(mut self, target: Uri) -> Result<Stream, BoxError> {
        let Some(proxy) = self.proxy_for(&target)? else {
            let usual_port = if target.scheme_str() == Some("http") { 80 } else { 443 };
            let host = target.host().unwrap_or_default();
            let plain: Uri = format!("http://{host}:{}", target.port_u16().unwrap_or(usual_port)).parse()?;
            return self.connector.call(plain).await;
        };

        let mut tunnel = Tunnel::new(proxy.uri, self.connector);
        if let Some(authorization) = proxy.authorization {
            tunnel = tunnel.with_auth(authorization);
        }
        let opened = tokio::time::timeout(CONNECT_TIMEOUT, tunnel.call(target)).await?;
        opened.map_err(|error| format!("your own proxy has failed: {}", describe(&error)).into())
    }
}

impl Service<Uri> for Dialer {
    type Response = Stream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Stream, BoxError>>;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), BoxError>> {
        std::task::Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        self.clone().dial(target).boxed()
    }
}

/// Builds the response for a server that could not be reached.
pub fn unreachable_host(host: &str, error: &BoxError) -> Response<Payload> {
    failure(StatusCode::BAD_GATEWAY, &format!("{host} did not answer: {}", describe(error.as_ref())))
}

/// Copies bytes between the command and a server, in both directions, until both have closed or one fails.
pub async fn join(client: OnUpgrade, mut server: impl AsyncRead + AsyncWrite + Unpin) {
    let Ok(client) = client.await else { return };
    let mut client = TokioIo::new(client);
    let _ended =
        copy_bidirectional_with_sizes(&mut client, &mut server, TUNNEL_BUFFER_BYTES, TUNNEL_BUFFER_BYTES)
            .await;
}
