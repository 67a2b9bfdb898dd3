//! Detects clients that do nothing on their connection, or take too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::task::AtomicWaker;
use http_body_util::{BodyExt as _, Either};
use hyper::Response;
use hyper::header::{CONNECTION, HeaderValue};
use tokio::sync::Notify;

use super::response::Payload;
use crate::failure::STATUS_REMOVED;
use crate::node::connections::{Evictable, Usage};

/// Tracks whether anything but pings happens on a connection. It uses counters, so that a request does not
/// have to read the clock.
#[derive(Default)]
pub struct Activity {
    /// Requests that are being answered.
    running: AtomicUsize,
    /// Counts each begin and end of a request, and each part of an answer that the client has taken.
    steps: AtomicU64,
    /// Whether the first bytes of the next request have arrived, but not yet its whole head.
    has_partial_head: AtomicBool,
    /// Notified when the client of an HTTP/2 connection should go to another node.
    pub dismissed: Notify,
    /// Each answer that is still streaming holds a clone, so the reference count shows whether there is one.
    streams: Arc<()>,
    is_websocket: AtomicBool,
    is_evicted: AtomicBool,
    eviction: AtomicWaker,
}

impl Evictable for Activity {
    fn usage(&self) -> Usage {
        let is_streaming = Arc::strong_count(&self.streams) > 1 || self.is_websocket.load(Ordering::Relaxed);
        if is_streaming || self.running.load(Ordering::Relaxed) > 0 {
            return Usage::Busy;
        }

        // A connection without a request may still be in its handshake. It counts as one request, so that it
        // is not evicted before older connections.
        Usage::Idle { requests: (self.steps.load(Ordering::Relaxed) / 2).max(1) }
    }

    fn evict(&self) {
        self.is_evicted.store(true, Ordering::Release);
        self.eviction.wake();
    }
}

impl Activity {
    /// Resolves when nothing has happened for `period`, or for up to twice as long.
    pub async fn wait_until_idle(&self, period: Duration) {
        let mut seen = self.steps.load(Ordering::Relaxed);
        loop {
            tokio::time::sleep(period).await;
            let steps = self.steps.load(Ordering::Relaxed);
            if steps == seen && self.running.load(Ordering::Relaxed) == 0 {
                return;
            }
            seen = steps;
        }
    }

    /// Resolves when the head of a request has begun to arrive and is still incomplete after `limit`, or up
    /// to twice as long. Only for HTTP/1.1, where a client sends nothing else between requests.
    pub async fn wait_until_stalled(&self, limit: Duration) {
        // The count of steps at the last check, if a head was incomplete then.
        let mut partial_at = None;
        loop {
            tokio::time::sleep(limit).await;
            if !self.has_partial_head.load(Ordering::Relaxed) {
                partial_at = None;
                continue;
            }

            let steps = self.steps.load(Ordering::Relaxed);
            if partial_at == Some(steps) {
                return;
            }
            partial_at = Some(steps);
        }
    }

    pub fn poll_evicted(&self, context: &Context<'_>) -> Poll<()> {
        self.eviction.register(context.waker());
        if self.is_evicted.load(Ordering::Acquire) { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Notes that bytes have arrived from the client.
    pub fn note_received_bytes(&self) {
        if self.running.load(Ordering::Relaxed) == 0 {
            self.has_partial_head.store(true, Ordering::Relaxed);
        }
    }

    fn step(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

/// A request that is being answered, until this is dropped.
pub struct RunningRequest(Arc<Activity>);

impl RunningRequest {
    pub fn begin(activity: &Arc<Activity>) -> Self {
        activity.running.fetch_add(1, Ordering::Relaxed);
        activity.has_partial_head.store(false, Ordering::Relaxed);
        activity.step();
        Self(Arc::clone(activity))
    }

    /// Ends the connection after this response if it says that the node was removed. Behind a load balancer,
    /// the client's next attempt then reaches another node.
    pub fn dismiss_if_removed(&self, response: &mut Response<Payload>, is_http1: bool) {
        if response.status() != STATUS_REMOVED {
            return;
        }
        if is_http1 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        } else {
            self.0.dismissed.notify_one();
        }
    }

    /// Counts each part of a streaming answer as activity. A whole answer is taken at once, and needs no
    /// counting.
    pub fn watch(self, response: Response<Payload>) -> Response<Payload> {
        let activity = Arc::clone(&self.0);
        if response.status() == hyper::StatusCode::SWITCHING_PROTOCOLS {
            activity.is_websocket.store(true, Ordering::Relaxed);
        }

        response.map(|payload| match payload {
            Either::Left(whole) => Either::Left(whole),
            Either::Right(parts) => {
                let stream = Arc::clone(&activity.streams);
                let counted = parts.map_frame(move |frame| {
                    let _lives_as_long_as_the_answer = &stream;
                    activity.step();
                    frame
                });
                Either::Right(counted.boxed())
            }
        })
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
        self.0.step();
    }
}
