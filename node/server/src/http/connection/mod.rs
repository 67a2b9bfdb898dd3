//! One client's connection, from its first byte to its end. The number of connections is limited, so every
//! wait for a client has a timeout.

use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::watch;
use tokio::time::timeout;

use super::activity::{Activity, RunningRequest};
use super::opening::Opened;
use super::response::Payload;

/// The maximum size of a request's head.
const HEADER_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of concurrent requests on one HTTP/2 connection.
const STREAMS_MAX: u32 = 256;
/// How much of an unread body HTTP/2 accepts. The connection's window has room for all streams, because
/// otherwise bodies that wait for their turn would block those that have it.
const STREAM_WINDOW_BYTES: u32 = 256 * 1024;

/// How long a client may take.
pub struct Bounds {
    /// The time for a connection's first bytes, and then for each request's head from its first byte on.
    pub head: Duration,
    /// How often an HTTP/2 client is pinged. `ping_timeout` is how long it may take to respond.
    pub ping_interval: Duration,
    pub ping_timeout: Duration,
    /// How long a client may take to send its next request, or to take the next part of an answer. Pings do
    /// not count as activity. The time is long because load balancers keep idle connections for a minute or
    /// more, and could send a request just as this node closes the connection.
    pub idle: Duration,
    /// The time for closing the connection, once it has been idle for too long.
    pub close: Duration,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            head: Duration::from_secs(10),
            ping_interval: Duration::from_secs(30),
            ping_timeout: Duration::from_secs(20),
            idle: Duration::from_secs(300),
            close: Duration::from_secs(10),
        }
    }
}

/// Why a connection ended before its client closed it.
#[derive(Debug, thiserror::Error)]
pub enum Ended {
    #[error("it sent nothing")]
    Silent,
    #[error("it did not close when it was idle")]
    Idle,
    #[error("it began a request and did not finish its headers")]
    Stalled,
    #[error(transparent)]
    Broken(Box<dyn Error + Send + Sync>),
}

/// Serves HTTP/1.1 and HTTP/2.
pub struct Server {
    http: auto::Builder<TokioExecutor>,
    bounds: Bounds,
}

impl Server {
    pub fn new(bounds: Bounds) -> Self {
        let mut http = auto::Builder::new(TokioExecutor::new());
        // Turn off hyper's own timeout for heads, because it counts from the end of the last request.
        http.http1().timer(TokioTimer::new()).header_read_timeout(None).max_buf_size(HEADER_BYTES_MAX);
        http.http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(2 * STREAMS_MAX * STREAM_WINDOW_BYTES)
            .max_header_list_size(HEADER_BYTES_MAX as u32)
            .keep_alive_interval(Some(bounds.ping_interval))
            .keep_alive_timeout(bounds.ping_timeout);
        Self { http, bounds }
    }

    /// Serves one connection until it ends. When `stop` turns true, requests under way are finished.
    pub async fn serve<H, F>(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        activity: Arc<Activity>,
        mut stop: watch::Receiver<bool>,
        handler: H,
    ) -> Result<(), Ended>
    where
        H: Fn(Request<Incoming>) -> F + Send + 'static,
        F: Future<Output = Response<Payload>> + Send + 'static,
    {
        let opened = tokio::select! {
            () = wait_for_stop(&mut stop) => return Ok(()),
            opened = timeout(self.bounds.head, Opened::read(stream)) => opened.map_err(|_| Ended::Silent)?,
        };
        let opened = opened.map_err(|error| Ended::Broken(error.into()))?;
        let is_http1 = !opened.is_http2();
        let stream = TokioIo::new(opened.reporting_to(&activity));

        let service = service_fn({
            let activity = Arc::clone(&activity);
            move |request| {
                let under_way = RunningRequest::begin(&activity);
                // `map` keeps the future small: an `async` block would reserve room for the answer's future
                // twice.
                handler(request).map(move |mut response| {
                    under_way.dismiss_if_removed(&mut response, is_http1);
                    Ok::<_, Infallible>(under_way.watch(response))
                })
            }
        });
        let mut connection = pin!(self.http.serve_connection_with_upgrades(stream, service));

        // Inside a `FuturesUnordered`, the watchdog is polled only when it is woken itself, and not at each
        // step of each request. It yields how long closing the connection may take, or `None` for no limit.
        let mut watchdog = FuturesUnordered::from_iter([async {
            tokio::select! {
                () = wait_for_stop(&mut stop) => Ok(None),
                () = activity.wait_until_stalled(self.bounds.head), if is_http1 => Err(Ended::Stalled),
                () = activity.dismissed.notified() => Ok(Some(self.bounds.close)),
                () = activity.wait_until_idle(self.bounds.idle) => Ok(Some(self.bounds.close)),
            }
        }]);
        let close_within = tokio::select! {
            // Poll the connection first, because its progress may end the wait that the watchdog times.
            biased;
            ended = connection.as_mut() => return ended.map_err(Ended::Broken),
            Some(limit) = watchdog.next() => limit?,
        };

        connection.as_mut().graceful_shutdown();
        let closed = match close_within {
            Some(limit) => timeout(limit, connection).await.map_err(|_| Ended::Idle)?,
            None => connection.await,
        };
        closed.map_err(Ended::Broken)
    }
}

/// Resolves when the node is told to stop. The guard of `wait_for` is not `Send`, so it must end here.
pub async fn wait_for_stop(stop: &mut watch::Receiver<bool>) {
    let _ = stop.wait_for(|stop| *stop).await;
}

#[cfg(test)]
mod tests;
