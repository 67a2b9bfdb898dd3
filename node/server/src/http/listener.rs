//! Accepts connections, performs the TLS handshake, and serves HTTP/1.1 and HTTP/2 until the node stops.
//!
//! With many connections, all requests wait for the audit device at the same time, and what they hold must
//! stay in the processor's cache. So a request's future has only about 2 KiB. Two things double a future's
//! size: an `async` block that awaits a future passed to it, and passing values on to an `async` function. To
//! see the sizes, use `clippy::large_futures` with a low `future-size-threshold`.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Either;
use hyper::body::Incoming;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_rustls::TlsAcceptor;

use super::activity::Activity;
use super::connection::{Bounds, Server, wait_for_stop};
use super::cors::CrossOrigin;
use super::mounted::is_mounted;
use super::request::{self, MalformedRequest};
use super::socket::Socket;
use super::wire_api::{Exchange, Responding};
use super::{aws, azure, body, client, console, events, framed, gcp, login_page, response};
use crate::config::listener::ListenerSettings;
use crate::failure::StartError;
use crate::pipeline::{Answer, AnswerBody, RejectedRequest, Service};

/// How long a client may take for its TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause after a failed accept, so that a lack of descriptors causes no busy loop.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long requests under way may take to finish when the node stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A bound API listener.
pub struct Listener {
    tcp: TcpListener,
    tls: Option<TlsAcceptor>,
    settings: Arc<ListenerSettings>,
}

impl Listener {
    pub async fn bind(
        settings: &ListenerSettings,
        tls: Option<Arc<rustls::ServerConfig>>,
    ) -> Result<Self, StartError> {
        let addr = settings.address;
        let tcp =
            TcpListener::bind(addr).await.map_err(|source| StartError::Bind { port: "API", addr, source })?;
        Ok(Self { tcp, tls: tls.map(TlsAcceptor::from), settings: Arc::new(settings.clone()) })
    }

    /// Returns the bound address, with the port that the system has chosen if the settings left that open.
    pub fn address(&self) -> SocketAddr {
        self.tcp.local_addr().unwrap_or(self.settings.address)
    }

    /// Serves until `stop` turns true, then lets requests under way finish.
    pub async fn serve(self, service: Arc<Service>, mut stop: watch::Receiver<bool>) {
        let connections = &service.node().connections;
        let serving = watch::Sender::new(());
        let server = Arc::new(Server::new(Bounds::default()));
        loop {
            let descriptor = tokio::select! {
                () = wait_for_stop(&mut stop) => break,
                descriptor = connections.descriptor() => descriptor,
            };
            let (stream, client) = tokio::select! {
                () = wait_for_stop(&mut stop) => break,
                accepted = self.tcp.accept() => match accepted {
                    Ok(accepted) => accepted,
                    Err(error) => {
                        // The process may be out of descriptors, or the client may have left already. No such
                        // error may end the server.
                        tracing::warn!(%error, "accepting a connection failed");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                        continue;
                    }
                },
            };

            // Small answers must not wait for the client's delayed acknowledgement.
            if stream.set_nodelay(true).is_err() {
                continue;
            }
            let activity = Arc::new(Activity::default());
            let Some(admission) = connections.admit(client.ip(), activity.clone(), descriptor) else {
                continue;
            };
            let stream = Socket::new(stream, Arc::clone(&activity), admission);

            let connection = Connection {
                service: Arc::clone(&service),
                server: Arc::clone(&server),
                settings: Arc::clone(&self.settings),
                stop: stop.clone(),
                client,
                activity,
                _serving: serving.subscribe(),
            };
            match self.tls.clone() {
                None => tokio::spawn(connection.serve(stream, None)),
                Some(tls) => tokio::spawn(connection.handshake_and_serve(stream, tls)),
            };
        }

        drop(self.tcp);
        if tokio::time::timeout(DRAIN_TIMEOUT, serving.closed()).await.is_err() {
            tracing::warn!(
                timeout_s = DRAIN_TIMEOUT.as_secs(),
                "requests were still under way when the node stopped"
            );
        }
    }
}

struct Connection {
    service: Arc<Service>,
    server: Arc<Server>,
    settings: Arc<ListenerSettings>,
    stop: watch::Receiver<bool>,
    client: SocketAddr,
    activity: Arc<Activity>,
    /// Keeps a stopping listener waiting until this connection has ended.
    _serving: watch::Receiver<()>,
}

impl Connection {
    /// Performs the TLS handshake, and then serves the connection in a new task. Ending this task frees the
    /// handshake's memory, which a long-lived connection would otherwise keep.
    async fn handshake_and_serve(self, stream: Socket, tls: TlsAcceptor) {
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
            Ok(Ok(stream)) => {
                let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                let certificates = chain.iter().map(|der| Bytes::copy_from_slice(der)).collect();
                tokio::spawn(self.serve(stream, Some(certificates)));
            }
            Ok(Err(error)) => tracing::debug!(client = %self.client, %error, "a TLS handshake failed"),
            Err(_) => tracing::debug!(client = %self.client, "a TLS handshake took too long"),
        }
    }

    /// Serves the connection's requests. `certificates` are the client's, and are `None` without TLS.
    async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        certificates: Option<Arc<[Bytes]>>,
    ) {
        let client = self.client;
        let session =
            Arc::new(Session { service: self.service, settings: self.settings, peer: client, certificates });

        // Each branch has its own type of future. `Either` joins them without another allocation.
        let handler = move |request: hyper::Request<Incoming>| {
            let path = request.uri().path();
            if login_page::is_requested(request.method(), path)
                || (login_page::is_callback(request.method(), path) && !session.service.node().config.ui)
            {
                let settings = Arc::clone(&session.settings);
                Either::Left(Either::Left(Box::pin(async move {
                    with_custom_headers(login_page::answer(request).await, &settings)
                })))
            } else if console::is_requested(&request) && session.service.node().config.ui {
                let page = with_custom_headers(console::answer(&request), &session.settings);
                Either::Left(Either::Right(Box::pin(std::future::ready(page))))
            } else if let Some(api) = cloud_api(&request, &session.service) {
                let Session { service, settings, peer, certificates } = &*session;
                let is_tls = certificates.is_some();
                let answer = api(Exchange::new(Arc::clone(service), settings, *peer, is_tls, request));
                let settings = Arc::clone(settings);
                Either::Right(Either::Left(answer.map(move |answer| with_custom_headers(answer, &settings))))
            } else {
                Either::Right(Either::Right(handle(Arc::clone(&session), request)))
            }
        };

        if let Err(error) = self.server.serve(stream, self.activity, self.stop, handler).await {
            tracing::debug!(%client, %error, "a connection ended early");
        }
    }
}

/// Returns the handler of the cloud's API that a request is for, or `None` if it is for Vault's API.
fn cloud_api(request: &hyper::Request<Incoming>, service: &Service) -> Option<fn(Exchange) -> Responding> {
    if aws::is_requested(request) {
        return Some(aws::answer);
    }
    if gcp::is_requested(request, service) {
        return Some(gcp::answer);
    }
    if azure::is_requested(request) {
        return Some(azure::answer);
    }
    None
}

/// What the requests of one connection have in common.
struct Session {
    service: Arc<Service>,
    settings: Arc<ListenerSettings>,
    peer: SocketAddr,
    /// The client's certificates, if there was a handshake.
    certificates: Option<Arc<[Bytes]>>,
}

/// Answers a request to Vault's API. The head is parsed before the future is created, to keep the future
/// small. The future is boxed because hyper moves it several times.
fn handle(
    session: Arc<Session>,
    mut request: hyper::Request<Incoming>,
) -> Pin<Box<impl Future<Output = hyper::Response<response::Payload>>>> {
    let peer = session.peer;
    let cross_origin = CrossOrigin::classify(&request, &session.service);
    let websocket = events::WebSocketRequest::parse(&mut request);
    let proxies = &session.settings.proxies;
    if let Some(alias) = &session.service.node().config.namespace_alias {
        request::remove_namespace(&mut request, alias, |path| is_mounted(path, &session.service));
    }

    let mut parsed = request::parse(request, peer, proxies);
    if let Ok(call) = &mut parsed {
        call.opens_metrics = session.settings.unauthenticated_metrics_access;
        // A trusted proxy speaks for others: its client certificate must not authenticate the clients behind it.
        let is_from_proxy = client::is_proxy(peer.ip(), proxies);
        call.certificates =
            session.certificates.clone().map(|chain| if is_from_proxy { Arc::default() } else { chain });
    }

    Box::pin(async move {
        let service = &session.service;
        let (mut answer, is_head, id) = match (&mut parsed, cross_origin.as_deref()) {
            (Ok(call), Some(CrossOrigin::Refused(failure))) => {
                let answer = Box::pin(service.refuse(&RejectedRequest::from(&*call), failure)).await;
                (answer, call.head, &call.request_id)
            }
            // A preflight counts as malformed, because no route takes the method OPTIONS. Only `?help=1` is
            // accepted with any method.
            (Err(malformed), Some(CrossOrigin::Preflight(_))) => (Answer::new(200, ""), true, &malformed.id),
            (Ok(call), _) if call.is_framed() => {
                (Box::pin(framed::answer(service, call)).await, false, &call.request_id)
            }
            (Ok(call), _) => {
                let answer = match body::receive(call, session.settings.body_bytes_max, service).await {
                    Ok(()) => service.answer(call).await,
                    Err(failure) => Box::pin(service.refuse(&RejectedRequest::from(&*call), &failure)).await,
                };
                (answer, call.head, &call.request_id)
            }
            (Err(malformed), cross_origin) => {
                let MalformedRequest { id, client, head, operation, path, failure } = &**malformed;
                let failure =
                    if let Some(CrossOrigin::Refused(refusal)) = cross_origin { refusal } else { failure };
                let rejected = RejectedRequest { id, client: Some(*client), operation, path };
                (Box::pin(service.refuse(&rejected, failure)).await, *head, id)
            }
        };

        // Take out a stream of events, because `events::send` sends it and `response::write` does not.
        let events = match &mut answer.body {
            AnswerBody::Events(events) if !is_head => Some(std::mem::replace(events, mpsc::channel(1).1)),
            _ => None,
        };

        let mut response = response::write(answer, is_head, id, service.node_name());
        if let Some(CrossOrigin::Preflight(headers) | CrossOrigin::Allowed(headers)) =
            cross_origin.map(|found| *found)
        {
            response.headers_mut().extend(headers);
        }
        let response = match events {
            Some(events) => events::send(response, events, websocket),
            None => response,
        };
        with_custom_headers(response, &session.settings)
    })
}

/// Adds the operator's headers. They never replace a header of the response itself, such as a page's content
/// security policy.
fn with_custom_headers<B>(
    mut response: hyper::Response<B>,
    settings: &ListenerSettings,
) -> hyper::Response<B> {
    let status = response.status().as_u16();
    for (statuses, name, value) in &settings.response_headers {
        if statuses.contains(&status) {
            response.headers_mut().entry(name).or_insert_with(|| value.clone());
        }
    }
    response
}
