//! Relays a WebSocket (RFC 6455). The client's bytes pass as they are, and the provider's messages are masked.
//!
//! No message is gathered, so one of any size takes little memory. Each piece that the mask lets through becomes a
//! fragment of its own, which the protocol allows as long as no extension is in use.

use std::io::Cursor;

use bytes::{Buf as _, Bytes, BytesMut};
use conclave_kernel::Error;
use conclave_proto::frames::{Frame, Reader, ResponseHead};
use conclave_scan::mask::KeyFilter;
use http::HeaderMap;
use http::header::SEC_WEBSOCKET_EXTENSIONS;
use http_body::Body;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

use crate::request::{add_websocket_headers, is_websocket};
use crate::response::masked_headers;
use crate::upload::next_data;
use crate::{Client, PIECE_BYTES, broken};

const CONTROL_BYTES_MAX: u64 = 125;

pub(crate) async fn relay<B: Body<Data = Bytes> + Unpin>(
    response: reqwest::Response,
    upload: Reader<B>,
    mut filter: KeyFilter,
    client: &Client,
) -> Result<(), Error> {
    if !is_websocket(response.headers()) || response.headers().contains_key(SEC_WEBSOCKET_EXTENSIONS) {
        return Err(broken(
            "the provider has switched to a protocol or an extension in which the key cannot be masked",
        ));
    }
    let mut headers = masked_headers(response.headers(), &mut filter);
    add_websocket_headers(&mut headers);
    let socket = response.upgrade().await.map_err(|_| lost())?;
    client.begin(ResponseHead { status: 101, headers }).await;

    let (from_provider, to_provider) = tokio::io::split(socket);
    tokio::select! {
        Err(error) = pass_upload(upload, to_provider, client) => Err(error),
        outcome = pass_messages(from_provider, Messages::new(filter), client) => outcome,
    }
}

fn lost() -> Error {
    broken("the provider has broken off the WebSocket")
}

async fn pass_upload<B: Body<Data = Bytes> + Unpin>(
    mut upload: Reader<B>,
    mut provider: impl AsyncWrite + Unpin,
    client: &Client,
) -> Result<(), Error> {
    while let Some(data) = next_data(&mut upload).await.map_err(|error| broken(error.to_string()))? {
        client.note_data();
        // If the provider has closed the socket, its last messages must still be passed on.
        if provider.write_all(&data).await.is_err() || provider.flush().await.is_err() {
            return Ok(());
        }
    }
    let _may_be_closed = provider.shutdown().await;
    Ok(())
}

async fn pass_messages(
    mut provider: impl AsyncRead + Unpin,
    mut messages: Messages,
    client: &Client,
) -> Result<(), Error> {
    let mut received = BytesMut::new();
    loop {
        received.reserve(PIECE_BYTES - received.len());
        // Many servers close TCP without ending TLS. The WebSocket's own close frame says whether that is a failure.
        if provider.read_buf(&mut received).await.unwrap_or(0) == 0 {
            break;
        }
        client.send_data(messages.mask(&mut received)?).await;
    }

    if !messages.is_closed {
        return Err(lost());
    }
    client.send(Frame::End(HeaderMap::new())).await;
    Ok(())
}

/// Masks the frames that a server sends.
struct Messages {
    filter: KeyFilter,
    /// Control frames may stand between the fragments of a message, and so have a filter of their own.
    control_filter: KeyFilter,
    /// The frame whose payload is arriving, and how many of its bytes are still to come.
    current: Option<(FrameHeader, u64)>,
    /// The opcode of the next fragment, while a message is under way.
    opcode: Option<OpCode>,
    is_closed: bool,
}

impl Messages {
    fn new(filter: KeyFilter) -> Self {
        Self { control_filter: filter.fresh(), filter, current: None, opcode: None, is_closed: false }
    }

    /// Takes what it can from `input`, and returns the masked frames. What is left is less than a control frame.
    fn mask(&mut self, input: &mut BytesMut) -> Result<Vec<u8>, Error> {
        let mut output = Vec::new();
        loop {
            if self.current.is_none() {
                self.current = self.read_header(input)?;
            }
            let Some((header, left)) = self.current.take() else { return Ok(output) };
            let is_control = matches!(header.opcode, OpCode::Control(_));
            let available = left.min(input.len() as u64);
            let is_whole = available == left;
            if !is_whole && (is_control || available == 0) {
                self.current = Some((header, left));
                return Ok(output);
            }

            let payload = input.split_to(available as usize);
            if is_control {
                self.is_closed |= header.opcode == OpCode::Control(Control::Close);
                write_frame(header.opcode, true, &self.control_filter.finish(&payload), &mut output);
                continue;
            }

            let opcode = self.opcode.take().expect("the header has begun or continued a message");
            if is_whole && header.is_final {
                write_frame(opcode, true, &self.filter.finish(&payload), &mut output);
                continue;
            }
            write_frame(opcode, false, &self.filter.push(&payload), &mut output);
            self.opcode = Some(OpCode::Data(Data::Continue));
            if !is_whole {
                self.current = Some((header, left - available));
            }
        }
    }

    /// Takes the next header from `input`, if it is complete.
    fn read_header(&mut self, input: &mut BytesMut) -> Result<Option<(FrameHeader, u64)>, Error> {
        let invalid = || broken("the provider has sent an invalid frame on the WebSocket");
        let mut cursor = Cursor::new(&input[..]);
        let Some((header, length)) = FrameHeader::parse(&mut cursor).map_err(|_| invalid())? else {
            return Ok(None);
        };
        let header_bytes = cursor.position() as usize;
        input.advance(header_bytes);

        let is_in_order = match header.opcode {
            OpCode::Control(_) => header.is_final && length <= CONTROL_BYTES_MAX,
            OpCode::Data(Data::Continue) => self.opcode.is_some(),
            opcode @ OpCode::Data(_) => self.opcode.replace(opcode).is_none(),
        };
        // The key could not be found in a payload that is compressed or scrambled.
        if !is_in_order || header.rsv1 || header.rsv2 || header.rsv3 || header.mask.is_some() {
            return Err(invalid());
        }
        Ok(Some((header, length)))
    }
}

fn write_frame(opcode: OpCode, is_final: bool, payload: &[u8], output: &mut Vec<u8>) {
    let header = FrameHeader { is_final, opcode, ..FrameHeader::default() };
    header.format(payload.len() as u64, output).expect("a vector takes all bytes");
    output.extend_from_slice(payload);
}
