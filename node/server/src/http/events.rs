//! Streams of events: as Server-Sent Events, or on a WebSocket if the client asks for one (RFC 6455).

use std::time::Duration;

use bytes::Bytes;
use futures::{SinkExt as _, StreamExt as _, stream};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{
    CONNECTION, CONTENT_TYPE, HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, UPGRADE,
};
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{Message, Utf8Bytes};

use super::response::Payload;
use crate::pipeline::Streamed;

/// How often a keepalive is sent, so that load balancers keep the connection and a client notices if it is
/// gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The size limit for a client's messages. Clients send only pings and close frames on a WebSocket.
const RECEIVED_BYTES_MAX: usize = 4 * 1024;
/// The size of the read buffer. It is small because each socket holds this memory all the time.
const RECEIVED_AT_ONCE_BYTES: usize = 512;

/// A client that wants a WebSocket.
pub struct WebSocketRequest {
    on_upgrade: OnUpgrade,
    accept_key: String,
}

impl WebSocketRequest {
    /// Returns `None` if the request does not ask for a WebSocket.
    pub fn parse(request: &mut Request<Incoming>) -> Option<Self> {
        let headers = request.headers();
        if !headers.get(UPGRADE)?.as_bytes().eq_ignore_ascii_case(b"websocket") {
            return None;
        }

        let accept_key = derive_accept_key(headers.get(SEC_WEBSOCKET_KEY)?.as_bytes());
        Some(Self { on_upgrade: hyper::upgrade::on(request), accept_key })
    }
}

/// Sends the events of an answer on a WebSocket if the client has asked for one, and else as Server-Sent
/// Events.
pub fn send(
    mut response: Response<Payload>,
    events: mpsc::Receiver<Streamed>,
    websocket: Option<WebSocketRequest>,
) -> Response<Payload> {
    let Some(WebSocketRequest { on_upgrade, accept_key }) = websocket else {
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
        *response.body_mut() = server_sent_events(events);
        return response;
    };

    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let headers = response.headers_mut();
    headers.remove(CONTENT_TYPE);
    headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
    if let Ok(key) = HeaderValue::from_str(&accept_key) {
        headers.insert(SEC_WEBSOCKET_ACCEPT, key);
    }

    tokio::spawn(async move {
        // The upgrade fails if the client has gone.
        if let Ok(upgraded) = on_upgrade.await {
            let config = WebSocketConfig::default()
                .max_message_size(Some(RECEIVED_BYTES_MAX))
                .max_frame_size(Some(RECEIVED_BYTES_MAX))
                .read_buffer_size(RECEIVED_AT_ONCE_BYTES)
                .write_buffer_size(0);
            let socket = WebSocketStream::from_raw_socket(TokioIo::new(upgraded), Role::Server, Some(config));
            serve_websocket(socket.await, events).await;
        }
    });
    response
}

/// Returns a body that streams the events, with a comment line as its keepalive.
fn server_sent_events(events: mpsc::Receiver<Streamed>) -> Payload {
    let frames = stream::unfold(events, |mut events| async move {
        let text = tokio::select! {
            event = events.recv() => {
                let Streamed { id, text } = event?;
                let data: &[u8] = if text.is_empty() { b"" } else { b"\ndata: " };
                Bytes::from([b"id: ", id.as_bytes(), data, &text, b"\n\n"].concat())
            }
            () = tokio::time::sleep(KEEPALIVE_INTERVAL) => Bytes::from_static(b":\n\n"),
        };
        Some((Ok(Frame::data(text)), events))
    });

    // Send a comment line at once, so that clients and proxies see that the stream has begun.
    let begun = stream::once(async { Ok(Frame::data(Bytes::from_static(b":\n\n"))) });
    Payload::Right(BodyExt::boxed(StreamBody::new(begun.chain(frames))))
}

/// Sends the events until they end, or until the client closes the socket or misses a ping.
async fn serve_websocket(
    mut socket: WebSocketStream<TokioIo<hyper::upgrade::Upgraded>>,
    mut events: mpsc::Receiver<Streamed>,
) {
    // Set by a ping, until the client sends anything.
    let mut awaits_pong = false;
    let mut keepalive = tokio::time::interval(KEEPALIVE_INTERVAL);
    keepalive.reset();
    loop {
        tokio::select! {
            event = events.recv() => {
                let Some(Streamed { text, .. }) = event else { break };
                if text.is_empty() {
                    continue;
                }
                let text = Utf8Bytes::try_from(text).expect("events are JSON");
                if socket.send(Message::Text(text)).await.is_err() {
                    return;
                }
            }
            received = socket.next() => match received {
                Some(Ok(Message::Close(_)) | Err(_)) | None => break,
                Some(Ok(_)) => awaits_pong = false,
            },
            _ = keepalive.tick() => {
                if awaits_pong || socket.send(Message::Ping(Bytes::new())).await.is_err() {
                    return;
                }
                awaits_pong = true;
            }
        }
    }

    // The client may have closed it already.
    let _closed = socket.close(None).await;
}
