//! Carries one request to the API of another node, of which nothing is known yet.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use conclave_runtime::blocking::run_blocking;
use conclave_runtime::dns;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, HOST, USER_AGENT};
use http::{Method, Request};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

use super::patience;
use super::proof::MESSAGE_BYTES_MAX;
use crate::membership::config::Target;

/// A status and a body, or why there is none.
pub type Exchanged = Result<(u16, Bytes), String>;

/// Sends requests to other nodes. The caller is responsible for timeouts.
pub trait Transport: Send + Sync {
    /// Sends a POST of `body` to `/v1/PATH`, or a GET if there is no body.
    fn send<'a>(&'a self, to: &'a Target, path: &'a str, body: Option<Bytes>) -> BoxFuture<'a, Exchanged>;

    /// Checks that a connection to this cluster port can be made. The default always succeeds, because a
    /// simulation has no ports.
    fn reach<'a>(&'a self, _cluster_addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

/// The real transport. It opens a connection for each request, and uses no proxy and follows no redirect,
/// because only the listed address itself counts.
pub struct Http;

impl Transport for Http {
    fn reach<'a>(&'a self, cluster_addr: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(
            async move { dns::OTHERS.connect(cluster_addr, patience::ANSWER, |_| async { Ok(()) }).await },
        )
    }

    fn send<'a>(&'a self, to: &'a Target, path: &'a str, body: Option<Bytes>) -> BoxFuture<'a, Exchanged> {
        Box::pin(async move {
            let authority = to.authority();
            let request = Request::builder()
                .method(if body.is_some() { Method::POST } else { Method::GET })
                .uri(format!("/v1/{path}"))
                .header(HOST, &authority)
                .header(USER_AGENT, conclave_cloud::http::USER_AGENT)
                .header(CONTENT_TYPE, "application/json")
                .body(Full::new(body.unwrap_or_default()))
                .map_err(|error| error.to_string())?;

            let tls = run_blocking(|| to.tls_client())?;
            let exchanged = async {
                let Some((config, name)) = tls else {
                    let stream =
                        dns::OTHERS.connect(&authority, patience::ANSWER, |stream| async { Ok(stream) });
                    return exchange(stream.await?, request).await;
                };
                let connector = TlsConnector::from(Arc::new(config));
                let handshake = |stream| connector.connect(name.clone(), stream);
                exchange(dns::OTHERS.connect(&authority, patience::ANSWER, handshake).await?, request).await
            };
            exchanged
                .await
                .map_err(|error| conclave_tls::explain(&error).unwrap_or_else(|| error.to_string()))
        })
    }
}

async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    request: Request<Full<Bytes>>,
) -> io::Result<(u16, Bytes)> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
    // Dropping this set aborts the task that drives the connection.
    let mut driver = tokio::task::JoinSet::new();
    driver.spawn(connection);

    let (head, body) = sender.send_request(request).await.map_err(io::Error::other)?.into_parts();
    let body = Limited::new(body, MESSAGE_BYTES_MAX).collect().await.map_err(io::Error::other)?;
    Ok((head.status.as_u16(), body.to_bytes()))
}
