//! Sends a program's request to a provider through a node, which adds a guarded key.
//!
//! A provider must never get a request twice. So another node is tried only if the first has certainly sent nothing: it
//! could not be connected to, or has itself said that it cannot serve. That needs the whole body in memory. A larger or
//! slower body goes once, to a node that has just shown that it serves.

use std::io;
use std::num::NonZeroUsize;
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::frames::{self, Frame, KEEPALIVE_INTERVAL, Reader, RequestHead};
use conclave_proto::wire::{HEADER_ERROR, HEADER_WRAP_TTL, STATUS_REMOVED};
use futures::{Stream, StreamExt as _, stream};
use http::header::{CONTENT_TYPE, UPGRADE};
use http::{HeaderMap, HeaderValue, StatusCode};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::address::EncodedPath;
use crate::attempt::{Attempt, Failure};
use crate::client::Client;
use crate::error::Error;
use crate::retry::Ending;
use crate::round_robin::RoundRobin;

/// A body up to this size is kept for another node, if it arrives within `GATHERING_TIME`.
const GATHERED_BYTES_MAX: usize = 1024 * 1024;
const GATHERING_TIME: Duration = Duration::from_millis(100);
/// How often each node is tried. The program has retries of its own, and should hear of an outage soon.
const ROUNDS_MAX: usize = 2;
/// How long a node may be silent once it has the whole request. It sends keepalives while the provider takes its time.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long an upload may take. The nodes allow no longer stream.
const UPLOAD_TIME_MAX: Duration = Duration::from_secs(60 * 60);

/// The body of a provider's response. If the stream breaks, it yields an error, and never ends cleanly.
pub type RelayedBody = UnsyncBoxBody<Bytes, io::Error>;

/// A provider's response whose body has not been read yet.
type Begun = http::Response<Reader<reqwest::Body>>;

impl Client {
    /// Sends `request` to `host` with the guarded key that `placeholder` stands for, and returns the provider's masked
    /// response, whatever its status. `use_path` is such as `secret/use/shop/dev/app`. Of the request's URI, only the
    /// path and the query count.
    ///
    /// If the request asks for a WebSocket and gets the status 101, both bodies are the socket's bytes.
    ///
    /// # Errors
    /// As [`Client::send`]. If [`Error::may_have_been_done`], the provider may have got the request.
    pub async fn relay<B>(
        &self,
        use_path: &str,
        placeholder: &str,
        host: &str,
        request: http::Request<B>,
    ) -> Result<http::Response<RelayedBody>, Error>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Send,
    {
        let path = EncodedPath::parse(use_path)?;
        let (head, mut body) = request.into_parts();
        let is_upgrade = head.headers.contains_key(UPGRADE);
        let head = Frame::Request(RequestHead {
            placeholder: placeholder.to_owned(),
            host: host.to_owned(),
            method: head.method.as_str().to_owned(),
            target: head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
            headers: head.headers,
        });

        let mut gathered = Vec::from(head.encode());
        let is_whole = !is_upgrade && gather(&mut body, &mut gathered).await?;
        let (interest, abandoned) = oneshot::channel();
        let begun = if is_whole {
            self.relay_whole(&path, gathered.into()).await?
        } else {
            let upload = stream::iter([Ok(Bytes::from(gathered))]).chain(upload(body, abandoned));
            let node = self.node_for_transfer().await;
            let attempt = self.relay_at(node, &path, reqwest::Body::wrap_stream(upload), UPLOAD_TIME_MAX);
            attempt.await.map_err(|failure| failure.error)?
        };
        Ok(begun.map(|reader| download(reader, interest)))
    }

    /// Sends a whole request to the first node that takes it.
    async fn relay_whole(&self, path: &EncodedPath, frames: Bytes) -> Result<Begun, Error> {
        self.survey_if_due();
        let nodes = self.addresses.len();
        let mut round_robin =
            RoundRobin::new(nodes, &self.preferred, self.timeout, NonZeroUsize::new(ROUNDS_MAX), true);
        loop {
            let (node, _) = round_robin.next().await?;
            match self.relay_at(node, path, frames.clone().into(), SILENCE_MAX).await {
                Ok(begun) => {
                    round_robin.record_success(node);
                    return Ok(begun);
                }
                Err(failure) if is_unsent(&failure) => round_robin.record_failure(node, failure)?,
                Err(failure) => {
                    // The program's next request must not wait for the same node.
                    if matches!(failure.ending, Ending::Lost) {
                        self.preferred.replace(node, (node + 1) % nodes);
                    }
                    return Err(failure.error);
                }
            }
        }
    }

    /// Sends the frames to `node` once, and waits for the head of the provider's response. The node must begin its own
    /// response within `limit`.
    async fn relay_at(
        &self,
        node: usize,
        path: &EncodedPath,
        body: reqwest::Body,
        limit: Duration,
    ) -> Result<Begun, Failure> {
        let address = &self.addresses[node];
        let attempt = Attempt {
            address: address.as_str(),
            changes: true,
            any_status: false,
            requires_proof: true,
            idempotency_key: None,
            timeout: limit,
        };
        let mut headers = self.headers.clone();
        headers.remove(HEADER_WRAP_TTL);
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(frames::MEDIA_TYPE));

        let sending = self.http.post(address.endpoint(path, &[])).headers(headers).body(body).send();
        let sent = timeout(limit, sending).await.map_err(|_| attempt.timeout_failure())?;
        let mut response = sent.map_err(|error| attempt.transport_failure(error))?;
        if response.status() != StatusCode::OK || !frames::is_declared(response.headers()) {
            let body = timeout(SILENCE_MAX, attempt.body(&mut response)).await;
            let body = body.map_err(|_| attempt.timeout_failure())??;
            return Err(refusal(&attempt, response.status().as_u16(), response.headers(), &body));
        }

        let mut reader = Reader::new(reqwest::Body::from(response));
        match next_frame(&mut reader).await.map_err(|reason| attempt.lost_response(reason))? {
            Frame::Response(head) => {
                let status = StatusCode::from_u16(head.status);
                let status = status.map_err(|_| attempt.invalid_answer(200, "the status is invalid"))?;
                let mut begun = http::Response::new(reader);
                *begun.status_mut() = status;
                *begun.headers_mut() = head.headers;
                Ok(begun)
            }
            Frame::Failure(failure) => {
                let mut headers = HeaderMap::new();
                if let Ok(code) = HeaderValue::try_from(failure.code) {
                    headers.insert(HEADER_ERROR, code);
                }
                let body = serde_json::json!({ "errors": failure.errors }).to_string();
                let error = refusal(&attempt, failure.status, &headers, body.as_bytes()).error;
                Err(Failure { ending: Ending::Blocked, error })
            }
            _ => Err(attempt.invalid_answer(200, &frames::Error::Malformed.to_string())),
        }
    }
}

/// Returns the failure for a response that is not the provider's.
fn refusal(attempt: &Attempt<'_>, status: u16, headers: &HeaderMap, body: &[u8]) -> Failure {
    // A node says by its code whether the provider may have got the request. A proxy cannot know.
    let attempt = Attempt { changes: !crate::origin::is_marked(headers), ..*attempt };
    match attempt.classify(status, headers, body) {
        Ok(_) => attempt.invalid_answer(status, "this server does not relay requests with guarded keys"),
        Err(failure) => failure,
    }
}

/// Whether the provider has certainly got nothing, and another node may do better.
fn is_unsent(failure: &Failure) -> bool {
    match failure.ending {
        Ending::NotSent => true,
        Ending::Status { status: 503 | STATUS_REMOVED, .. } => failure.error.refusal().is_some(),
        _ => false,
    }
}

/// Appends the beginning of `body` to `frames`. Returns whether that was all of it.
async fn gather<B: Body<Data = Bytes> + Unpin>(body: &mut B, frames: &mut Vec<u8>) -> Result<bool, Error> {
    let deadline = Instant::now() + GATHERING_TIME;
    while frames.len() < GATHERED_BYTES_MAX {
        let Ok(frame) = timeout_at(deadline, next_of_upload(body)).await else { break };
        let frame = frame?;
        frames.extend_from_slice(&frame.encode());
        if matches!(frame, Frame::End(_)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the next data of a request's body, or its end. Its trailers are left out.
async fn next_of_upload<B: Body<Data = Bytes> + Unpin>(body: &mut B) -> io::Result<Frame> {
    let chunk = body.frame().await.transpose();
    let chunk = chunk.map_err(|_| io::Error::other("the program has broken off its request"))?;
    let data = chunk.and_then(|chunk| chunk.into_data().ok());
    Ok(data.map_or_else(|| Frame::End(HeaderMap::new()), Frame::Data))
}

/// Frames the rest of a request's body. It fails once the response is `abandoned`, because only that resets a stream
/// which is still sending.
fn upload<B>(body: B, abandoned: oneshot::Receiver<()>) -> impl Stream<Item = io::Result<Bytes>> + Send
where
    B: Body<Data = Bytes> + Send + Unpin + 'static,
    B::Error: Send,
{
    stream::try_unfold(Some((body, abandoned)), |state| async move {
        let Some((mut body, mut abandoned)) = state else { return Ok(None) };
        let frame = tokio::select! {
            frame = timeout(KEEPALIVE_INTERVAL, next_of_upload(&mut body)) => frame.unwrap_or(Ok(Frame::Keepalive))?,
            _ = &mut abandoned => return Err(io::Error::other("nobody waits for the response")),
        };
        let rest = if matches!(frame, Frame::End(_)) { None } else { Some((body, abandoned)) };
        Ok(Some((frame.encode(), rest)))
    })
}

/// Returns the body of the provider's response. `interest` is dropped with it.
fn download(reader: Reader<reqwest::Body>, interest: oneshot::Sender<()>) -> RelayedBody {
    let chunks = stream::try_unfold(Some((reader, interest)), |state| async move {
        let Some((mut reader, interest)) = state else { return Ok(None) };
        match next_frame(&mut reader).await.map_err(io::Error::other)? {
            Frame::Data(data) => Ok(Some((http_body::Frame::data(data), Some((reader, interest))))),
            Frame::End(trailers) if trailers.is_empty() => Ok(None),
            Frame::End(trailers) => Ok(Some((http_body::Frame::trailers(trailers), None))),
            Frame::Failure(failure) => Err(io::Error::other(failure.errors.join(": "))),
            _ => Err(io::Error::other(frames::Error::Malformed)),
        }
    });
    StreamBody::new(chunks).boxed_unsync()
}

/// Returns the node's next frame other than a keepalive, or the reason why none comes.
async fn next_frame(reader: &mut Reader<reqwest::Body>) -> Result<Frame, String> {
    loop {
        match timeout(SILENCE_MAX, reader.read()).await {
            Ok(Ok(Frame::Keepalive)) => {}
            Ok(frame) => return frame.map_err(|error| error.to_string()),
            Err(_) => return Err(format!("the node has been silent for {} s", SILENCE_MAX.as_secs())),
        }
    }
}
