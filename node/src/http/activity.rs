//! Detects clients that do nothing on their connection, or take too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use http_body_util::{BodyExt as _, Either};
use hyper::Response;
use hyper::header::{CONNECTION, HeaderValue};
use tokio::sync::Notify;

use super::response::Payload;
use crate::failure::STATUS_REMOVED;

/// Whether anything happens on a connection but pings. Counts, so that a request needs no clock.
#[derive(Default)]
pub struct Activity {
    /// Requests that are being answered.
    running: AtomicUsize,
    /// Requests begun and ended, and parts of answers taken.
    steps: AtomicU64,
    /// Bytes have arrived since the last request that are not a complete request yet.
    is_begun: AtomicBool,
    /// The client of an HTTP/2 connection is to go elsewhere.
    pub dismissed: Notify,
}

impl Activity {
    /// Resolves when nothing has happened for `period`, or for up to twice as long.
    pub async fn ceased(&self, period: Duration) {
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
    pub async fn stalled(&self, limit: Duration) {
        let mut seen = None;
        loop {
            tokio::time::sleep(limit).await;
            let begun = self.is_begun.load(Ordering::Relaxed).then(|| self.steps.load(Ordering::Relaxed));
            if begun.is_some() && begun == seen {
                return;
            }
            seen = begun;
        }
    }

    /// Bytes came from the client.
    pub fn receive(&self) {
        if self.running.load(Ordering::Relaxed) == 0 {
            self.is_begun.store(true, Ordering::Relaxed);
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
        activity.is_begun.store(false, Ordering::Relaxed);
        activity.step();
        Self(Arc::clone(activity))
    }

    /// A removed node ends the connection with its answer. Behind a load balancer, the client's next attempt then reaches
    /// another node.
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

    /// Counts the parts of an answer that streams; a whole one is taken at once.
    pub fn watch(self, response: Response<Payload>) -> Response<Payload> {
        let activity = Arc::clone(&self.0);
        response.map(|payload| match payload {
            Either::Left(whole) => Either::Left(whole),
            Either::Right(parts) => Either::Right(
                parts
                    .map_frame(move |frame| {
                        activity.step();
                        frame
                    })
                    .boxed(),
            ),
        })
    }
}

impl Drop for RunningRequest {
    fn drop(&mut self) {
        self.0.running.fetch_sub(1, Ordering::Relaxed);
        self.0.step();
    }
}
