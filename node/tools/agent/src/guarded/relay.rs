//! Sends the requests that have a placeholder to a node, which adds the key and masks it in the response.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use conclave_client::{Client, Error, Outcome, RelayedBody};
use conclave_proto::key_name;
use futures::stream::{self, StreamExt as _};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::advice::Notices;
use super::keys::Key;
use super::message::{BoxError, Payload, failure, is_websocket};
use crate::cache::{Access, Upstream};

/// How long a request waits for a login in progress.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long the last messages may take to reach the provider after the command has closed a WebSocket.
const CLOSE_WAIT: Duration = Duration::from_millis(500);
/// How much is read from a WebSocket at a time.
const READ_BYTES: usize = 16 * 1024;
/// The kind of all notices that the cluster cannot serve, whose reasons change from request to request.
const OUTAGE: &str = "outage";
/// The headers with which a response tells the SDKs of OpenAI, Anthropic and Stripe whether to repeat the request.
const RETRY_HEADERS: [&str; 2] = ["x-should-retry", "stripe-should-retry"];

pub struct Relay {
    upstream: Mutex<Upstream>,
    notices: Arc<Notices>,
}

/// Why the provider's response is missing.
struct Problem {
    status: StatusCode,
    reason: String,
    is_outage: bool,
    may_have_arrived: bool,
}

impl From<Error> for Problem {
    fn from(error: Error) -> Self {
        let status = match (error.status().map(StatusCode::from_u16), error.outcome()) {
            (Some(Ok(status)), _) => status,
            (_, Outcome::Local) => StatusCode::BAD_REQUEST,
            (_, Outcome::Unknown) => StatusCode::BAD_GATEWAY,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        let is_unanswered = error.status().is_none() && status.is_server_error();
        Self {
            status,
            reason: match &error {
                Error::Unknown { address, reason, .. } => {
                    format!("the provider may have got the request, but {address} did not respond ({reason})")
                }
                other => other.to_string(),
            },
            is_outage: is_unanswered || status == StatusCode::SERVICE_UNAVAILABLE,
            may_have_arrived: error.may_have_been_done(),
        }
    }
}

impl Relay {
    pub fn new(upstream: Upstream, notices: Arc<Notices>) -> Self {
        Self { upstream: Mutex::new(upstream), notices }
    }

    pub fn switch_to(&self, upstream: Upstream) {
        *self.upstream.lock() = upstream;
    }

    /// Sends a request to `host` with `key`. The response is the provider's, or else says what has failed.
    pub async fn send(&self, key: &Key, host: &str, request: Request<Incoming>) -> Response<Payload> {
        let problem = match self.exchange(key, host, request).await {
            Ok(response) => {
                self.notices.forget(OUTAGE);
                return response;
            }
            Err(problem) => problem,
        };

        let message = format!("{} cannot be used: {}", key_name::shown(&key.name), problem.reason);
        self.notices.print_once(if problem.is_outage { OUTAGE } else { &message }, &message);
        let mut response = failure(problem.status, &message);
        if problem.may_have_arrived {
            for name in RETRY_HEADERS {
                response.headers_mut().insert(name, HeaderValue::from_static("false"));
            }
        }
        response
    }

    async fn exchange(
        &self,
        key: &Key,
        host: &str,
        request: Request<Incoming>,
    ) -> Result<Response<Payload>, Problem> {
        let upstream = self.upstream.lock().clone();
        let client = client_with_token(&upstream).await?;

        let sent = if request.method() == Method::GET && is_websocket(request.headers()) {
            self.open_websocket(&client, key, host, request).await
        } else {
            let response = client.relay(&key.use_path, &key.placeholder, host, request).await;
            response.map(|response| response.map(|body| self.reporting_breaks(body)))
        };

        // A service logs in again if its token has ended.
        if sent.as_ref().is_err_and(Error::is_denied) {
            upstream.token.recheck();
        }
        Ok(sent?)
    }

    /// Sends a WebSocket's handshake. If the provider accepts it, the two bodies carry the connection's bytes.
    async fn open_websocket(
        &self,
        client: &Client,
        key: &Key,
        host: &str,
        mut request: Request<Incoming>,
    ) -> Result<Response<Payload>, Error> {
        let upgraded = hyper::upgrade::on(&mut request);
        let (to_provider, mut from_command) = mpsc::channel(1);
        let chunks = stream::poll_fn(move |context| from_command.poll_recv(context));
        let body = StreamBody::new(chunks.map(|chunk: Bytes| Ok::<_, Infallible>(Frame::data(chunk))));

        let response = client.relay(&key.use_path, &key.placeholder, host, request.map(|_| body)).await?;
        let mut response = response.map(|body| self.reporting_breaks(body));
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let from_provider = std::mem::take(response.body_mut());
            tokio::spawn(async move {
                if let Ok(command) = upgraded.await {
                    carry(TokioIo::new(command), to_provider, from_provider).await;
                }
            });
        }
        Ok(response)
    }

    /// Returns a body that tells the user why it breaks, because the command sees only a reset.
    fn reporting_breaks(&self, body: RelayedBody) -> Payload {
        let notices = Arc::clone(&self.notices);
        body.map_err(move |error| {
            let message = format!("a response was cut off: {error}");
            notices.print_once(&message, &message);
            BoxError::from(error)
        })
        .boxed_unsync()
    }
}

/// Returns a client with the present token, after waiting for a login in progress.
async fn client_with_token(upstream: &Upstream) -> Result<Client, Problem> {
    let state = &upstream.token;
    if state.token().is_none() {
        let mut access = state.access.subscribe();
        let is_decided = |access: &Access| !matches!(access, Access::Pending | Access::Revoked);
        let _in_time = tokio::time::timeout(LOGIN_WAIT_MAX, access.wait_for(is_decided)).await.is_ok();
    }
    if let Some(token) = state.token() {
        return Ok(upstream.client.with_token(&token)?);
    }

    let (status, unexplained) = if state.is_refused() {
        (StatusCode::FORBIDDEN, "the token has ended. Log in again, and restart the command")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "no node has answered the login yet")
    };
    let reason = state.login_failure().unwrap_or_else(|| unexplained.to_owned());
    Err(Problem { status, reason, is_outage: !state.is_refused(), may_have_arrived: false })
}

/// Copies a WebSocket's bytes in both directions, until one side has closed it. After a failure, the command's
/// connection is dropped without the end of its TLS.
async fn carry(
    command: impl AsyncRead + AsyncWrite,
    to_provider: mpsc::Sender<Bytes>,
    mut from_provider: Payload,
) {
    let (mut reader, mut writer) = tokio::io::split(command);
    let sending = async move {
        loop {
            let mut chunk = BytesMut::with_capacity(READ_BYTES);
            if reader.read_buf(&mut chunk).await? == 0 {
                return Ok::<_, BoxError>(());
            }
            // If the node takes no more, the provider's last messages are still to be delivered.
            if to_provider.send(chunk.freeze()).await.is_err() {
                return std::future::pending().await;
            }
        }
    };
    let receiving = async {
        while let Some(frame) = from_provider.frame().await {
            writer.write_all(&frame?.into_data().unwrap_or_default()).await?;
            writer.flush().await?;
        }
        Ok::<_, BoxError>(writer.shutdown().await?)
    };

    tokio::select! {
        () = async { drop(sending.await); tokio::time::sleep(CLOSE_WAIT).await } => {}
        _ = receiving => {}
    }
}
