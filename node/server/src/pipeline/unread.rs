//! A request body that the client may still be sending.
//!
//! Some requests are refused before their body is read. If the connection were closed while the client is
//! still sending, the client would lose the response. So the unread body is received and discarded while the
//! response is sent.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::HeaderMap;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use hyper::header::EXPECT;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The maximum number of bytes of an unread body that are received and discarded. `LEFT_TIMEOUT` limits the
/// time.
const LEFT_BYTES_MAX: usize = 256 * 1024 * 1024;
const LEFT_TIMEOUT: Duration = Duration::from_secs(10);

/// The part of a request's body that was not read yet.
pub struct Unread {
    /// `None` once the body has ended or failed.
    body: Option<Incoming>,
    /// The client sends no body before `100 Continue`, which is sent when the body is first read.
    awaits_continue: bool,
    /// Is dropped with the body. See [`Unread::released`].
    release: Option<oneshot::Sender<()>>,
}

impl Unread {
    /// Wraps a request's body. `headers` are the request's headers.
    pub fn new(body: Incoming, headers: &HeaderMap) -> Self {
        Self { body: Some(body), awaits_continue: headers.contains_key(EXPECT), release: None }
    }

    /// Returns a receiver that resolves once this body's reader is done with it.
    pub fn released(&mut self) -> oneshot::Receiver<()> {
        let (release, released) = oneshot::channel();
        self.release = Some(release);
        released
    }
}

impl Body for Unread {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        let frame = Pin::new(body).poll_frame(context);
        self.awaits_continue = false;
        if matches!(frame, Poll::Ready(None | Some(Err(_)))) {
            self.body = None;
        }
        frame
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or_else(|| SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        if self.is_end_stream() || self.awaits_continue {
            return;
        }
        if let Some(body) = self.body.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move {
                // A client that sends more, or more slowly, is cut off.
                let _in_time = timeout(LEFT_TIMEOUT, discard(body)).await;
            });
        }
    }
}

async fn discard(mut body: Incoming) {
    let mut taken = 0;
    while taken < LEFT_BYTES_MAX
        && let Some(Ok(frame)) = body.frame().await
    {
        taken += frame.data_ref().map_or(0, Bytes::len);
    }
}
