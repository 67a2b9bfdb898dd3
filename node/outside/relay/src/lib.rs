//! Relays a request with a guarded key to its provider, and streams the masked response back.
//!
//! ```text
//! Relay::seat -> Relay::open -> request -> providers -> exchange -> response -> frames for the client
//!                     |                                     `-> socket, after the status 101
//!                     `-> supervise: rights, limits of time, keepalives
//! ```
//!
//! All of it runs on one thread of its own, so that no stream delays Raft or the other requests. Nothing here decides who
//! may use a key. A request is sent at most once, and no redirect is followed.

mod exchange;
mod providers;
mod request;
mod response;
mod seats;
mod socket;
mod upload;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::{Error, ErrorCode, Message};
use conclave_proto::frames::{self, Frame, KEEPALIVE_INTERVAL, Reader, ResponseHead};
use http_body::Body;
use parking_lot::Mutex;
use tokio::runtime::{self, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep};

use self::providers::Providers;
pub use self::request::Request;
pub use self::seats::Seat;
use self::seats::Seats;

/// How long a stream may carry no data. OpenAI's SDK waits ten minutes for a response.
const IDLE_TIME_MAX: Duration = Duration::from_secs(11 * 60);
const STREAM_TIME_MAX: Duration = Duration::from_secs(60 * 60);
/// The most bytes that are masked and framed at once.
const PIECE_BYTES: usize = 32 * 1024;
/// The most frames that wait for a client.
const QUEUED_FRAMES_MAX: usize = 4;

/// The relay's thread. It starts with the first use of a key.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    runtime::Builder::new_multi_thread().worker_threads(1).thread_name("relay").enable_all().build()
});

#[derive(Default)]
pub struct Relay {
    seats: Arc<Seats>,
    providers: Arc<Providers>,
}

/// A response that the provider has begun.
pub struct Opened {
    pub status: u16,
    /// The frames for the client. Dropping the receiver closes the connection to the provider.
    pub frames: mpsc::Receiver<io::Result<Bytes>>,
}

impl Relay {
    /// Reserves a stream for `caller`, or returns why there is no room.
    pub fn seat(&self, caller: &str) -> Result<Seat, String> {
        self.seats.take(caller)
    }

    pub fn stream_count(&self) -> usize {
        self.seats.count()
    }

    /// Sends a request, and waits for the head of the response. `upload` has the frames after the request's head. The
    /// stream ends once `check_rights` returns the reason why it may not go on.
    ///
    /// # Errors
    /// The code is `UpstreamUnknown` if the provider may have got the request.
    pub async fn open<B>(
        &self,
        seat: Seat,
        request: Request,
        upload: Reader<B>,
        check_rights: impl Fn() -> Result<(), String> + Send + 'static,
    ) -> Result<Opened, Error>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Send,
    {
        let runtime = RUNTIME.as_ref();
        let runtime = runtime.map_err(|error| Error::upstream(format!("the relay cannot start: {error}")))?;
        let (sender, frames) = mpsc::channel(QUEUED_FRAMES_MAX);
        let (status, begun) = oneshot::channel();
        let client =
            Client { frames: sender, status: Mutex::new(Some(status)), has_data: AtomicBool::new(false) };
        let providers = Arc::clone(&self.providers);

        runtime.spawn(async move {
            let outcome = tokio::select! {
                biased;
                () = client.frames.closed() => Ok(()),
                error = supervise(&client, check_rights) => Err(error),
                outcome = exchange::run(&providers, request, upload, &client) => outcome,
            };
            drop(seat);
            if let Err(error) = outcome {
                client.fail(error).await;
            }
        });

        let status = begun.await.unwrap_or_else(|_| Err(broken("the relay has stopped")))?;
        Ok(Opened { status, frames })
    }
}

/// The client's end of a stream.
struct Client {
    frames: mpsc::Sender<io::Result<Bytes>>,
    /// Tells [`Relay::open`] the provider's status. `None` once the response has begun.
    status: Mutex<Option<oneshot::Sender<Result<u16, Error>>>>,
    /// Whether data has passed in either direction since the last check.
    has_data: AtomicBool,
}

impl Client {
    fn note_data(&self) {
        self.has_data.store(true, Ordering::Relaxed);
    }

    async fn begin(&self, head: ResponseHead) {
        // The status goes first, because nobody takes frames from the queue until then.
        let status = self.status.lock().take();
        if let Some(status) = status {
            let _client_may_be_gone = status.send(Ok(head.status));
        }
        self.send(Frame::Response(head)).await;
    }

    /// Sends bytes that have been masked.
    async fn send_data(&self, data: Vec<u8>) {
        let is_large = data.len() > PIECE_BYTES / 2;
        if !data.is_empty() {
            self.send(Frame::Data(data.into())).await;
        }
        // A stream at full speed must not delay the events of the others.
        if is_large {
            tokio::task::yield_now().await;
        }
    }

    async fn send(&self, frame: Frame) {
        self.note_data();
        // If the client has gone, the stream's task ends at its next step.
        let _client_may_be_gone = self.frames.send(Ok(frame.encode())).await;
    }

    async fn fail(&self, error: Error) {
        let status = self.status.lock().take();
        if let Some(status) = status {
            let _client_may_be_gone = status.send(Err(error));
            return;
        }

        // A client that does not read misses the reason, but still finds that the body has no end.
        let code = error.code().name().to_owned();
        let frame = Frame::Failure(frames::Failure { status: 502, code, errors: vec![error.to_string()] });
        let _client_may_be_gone = self.frames.send_timeout(Ok(frame.encode()), KEEPALIVE_INTERVAL).await;
    }
}

/// Sends keepalives, and returns once the stream must end.
async fn supervise(client: &Client, check_rights: impl Fn() -> Result<(), String>) -> Error {
    let began = Instant::now();
    let mut last_data = began;
    loop {
        sleep(KEEPALIVE_INTERVAL).await;
        if let Err(reason) = check_rights() {
            return broken(format!("the use of the key was stopped: {reason}"));
        }

        if client.has_data.swap(false, Ordering::Relaxed) {
            last_data = Instant::now();
        }
        if last_data.elapsed() > IDLE_TIME_MAX {
            return broken(format!("no data has passed for {} minutes", IDLE_TIME_MAX.as_secs() / 60));
        }
        if began.elapsed() > STREAM_TIME_MAX {
            let minutes = STREAM_TIME_MAX.as_secs() / 60;
            return broken(format!(
                "a request with a guarded key lasts at most {minutes} minutes: send another"
            ));
        }

        if client.frames.capacity() == QUEUED_FRAMES_MAX {
            let _client_may_be_gone = client.frames.try_send(Ok(Frame::Keepalive.encode()));
        }
    }
}

/// Returns the error of a request that the provider may have got.
fn broken(text: impl Into<String>) -> Error {
    Error::Upstream(Message::coded(ErrorCode::UpstreamUnknown, text))
}
