//! The bodies of `POST MOUNT/use/PATH`, which carry a program's request to a provider, and the provider's response.
//!
//! ```text
//! request body:   Request   Data...  End
//! response body:  Response  Data...  End, or Failure at any point
//! a frame:        1 byte of kind, 4 bytes of length (big endian), the payload
//! ```
//!
//! Frames keep the provider's status and pages apart from those of the API. A body without its `End` is broken, however
//! the connection has ended. Keepalives may stand anywhere. After a response with status 101, the data in both
//! directions are the bytes of a WebSocket.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use http::HeaderMap;
use http::header::CONTENT_TYPE;
use http_body::Body;
use serde::{Deserialize, Serialize};

pub const MEDIA_TYPE: &str = "application/vnd.conclave.frames";
/// How often a side that has nothing to say sends a keepalive, so that load balancers keep the stream.
pub const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// The largest payload of a frame other than data. Data is passed on as it arrives, and so needs no limit.
const PAYLOAD_BYTES_MAX: usize = 128 * 1024;
const HEADERS_MAX: usize = 256;
/// The size of a frame's kind and length.
const PREFIX_BYTES: usize = 5;

const REQUEST: u8 = 1;
const RESPONSE: u8 = 2;
const DATA: u8 = 3;
const END: u8 = 4;
const KEEPALIVE: u8 = 5;
const FAILURE: u8 = 6;

/// Whether a request or a response declares that its body consists of frames.
pub fn is_declared(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|media_type| media_type == MEDIA_TYPE)
}

/// It has no `Debug`, because requests and responses are secret.
#[derive(Clone, PartialEq, Eq)]
pub enum Frame {
    Request(RequestHead),
    Response(ResponseHead),
    Data(Bytes),
    /// The end of a complete body, with its trailers.
    End(HeaderMap),
    Keepalive,
    Failure(Failure),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestHead {
    /// The placeholder of the guarded key.
    pub placeholder: String,
    /// The provider's host, with or without a port.
    pub host: String,
    pub method: String,
    /// The path and the query.
    pub target: String,
    #[serde(with = "pairs")]
    pub headers: HeaderMap,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseHead {
    pub status: u16,
    #[serde(with = "pairs")]
    pub headers: HeaderMap,
}

/// An error of the API that comes after the node has begun its response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub status: u16,
    /// The name of an [`ErrorCode`](crate::error_code::ErrorCode).
    pub code: String,
    pub errors: Vec<String>,
}

#[derive(Serialize, Deserialize)]
struct Trailers(#[serde(with = "pairs")] HeaderMap);

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("the body is not a valid sequence of frames")]
    Malformed,
    #[error("the headers are larger than {PAYLOAD_BYTES_MAX} bytes")]
    TooLarge,
    #[error("the connection was lost before the body was complete")]
    Cut,
}

impl Frame {
    pub fn encode(&self) -> Bytes {
        fn json(payload: &impl Serialize) -> Bytes {
            serde_json::to_vec(payload).expect("texts and numbers become JSON").into()
        }

        let (kind, payload) = match self {
            Self::Request(head) => (REQUEST, json(head)),
            Self::Response(head) => (RESPONSE, json(head)),
            Self::Data(data) => (DATA, data.clone()),
            Self::End(trailers) if trailers.is_empty() => (END, Bytes::new()),
            Self::End(trailers) => (END, json(&Trailers(trailers.clone()))),
            Self::Keepalive => (KEEPALIVE, Bytes::new()),
            Self::Failure(failure) => (FAILURE, json(failure)),
        };
        let length = u32::try_from(payload.len()).expect("data is framed in small pieces");
        [&[kind][..], &length.to_be_bytes()[..], &payload[..]].concat().into()
    }

    /// Parses a frame other than data.
    fn parse(kind: u8, payload: &[u8]) -> Result<Self, Error> {
        let parsed = match kind {
            REQUEST => serde_json::from_slice(payload).map(Self::Request),
            RESPONSE => serde_json::from_slice(payload).map(Self::Response),
            END if payload.is_empty() => Ok(Self::End(HeaderMap::new())),
            END => serde_json::from_slice(payload).map(|Trailers(trailers)| Self::End(trailers)),
            KEEPALIVE => Ok(Self::Keepalive),
            FAILURE => serde_json::from_slice(payload).map(Self::Failure),
            _ => return Err(Error::Malformed),
        };
        parsed.map_err(|_| Error::Malformed)
    }
}

/// Splits bytes into frames, however they were cut on their way.
#[derive(Default)]
pub struct Decoder {
    /// The beginning of a frame that is not complete.
    partial: Vec<u8>,
    /// How many bytes of a data frame are still to come.
    data_left: usize,
}

impl Decoder {
    /// Takes the next frame from `input`. Returns `None` once `input` is used up. A data frame comes in as many pieces as
    /// it has arrived in, and none of them is empty.
    pub fn decode(&mut self, input: &mut Bytes) -> Result<Option<Frame>, Error> {
        while self.data_left == 0 {
            if !self.fill(input, PREFIX_BYTES) {
                return Ok(None);
            }
            let [kind, length @ ..] = *self.partial.first_chunk::<PREFIX_BYTES>().expect("it was filled");
            let length = u32::from_be_bytes(length) as usize;
            if kind == DATA {
                self.data_left = length;
                self.partial.clear();
                continue;
            }

            if length > PAYLOAD_BYTES_MAX {
                return Err(if (REQUEST..=FAILURE).contains(&kind) {
                    Error::TooLarge
                } else {
                    Error::Malformed
                });
            }
            if !self.fill(input, PREFIX_BYTES + length) {
                return Ok(None);
            }
            return Frame::parse(kind, &std::mem::take(&mut self.partial)[PREFIX_BYTES..]).map(Some);
        }

        if input.is_empty() {
            return Ok(None);
        }
        let piece = input.split_to(self.data_left.min(input.len()));
        self.data_left -= piece.len();
        Ok(Some(Frame::Data(piece)))
    }

    /// Moves bytes from `input` until the partial frame has `length` bytes. Returns whether it has them.
    fn fill(&mut self, input: &mut Bytes, length: usize) -> bool {
        let missing = length.saturating_sub(self.partial.len());
        self.partial.extend_from_slice(&input.split_to(missing.min(input.len())));
        self.partial.len() >= length
    }
}

/// Reads the frames of an HTTP body.
pub struct Reader<B> {
    body: B,
    decoder: Decoder,
    received: Bytes,
}

impl<B: Body<Data = Bytes> + Unpin> Reader<B> {
    pub fn new(body: B) -> Self {
        Self { body, decoder: Decoder::default(), received: Bytes::new() }
    }

    /// Waits for the next frame. Nothing is lost if the wait is cancelled.
    pub async fn read(&mut self) -> Result<Frame, Error> {
        loop {
            if let Some(frame) = self.decoder.decode(&mut self.received)? {
                return Ok(frame);
            }
            let chunk = poll_fn(|context| Pin::new(&mut self.body).poll_frame(context)).await;
            self.received = chunk.and_then(|chunk| chunk.ok()?.into_data().ok()).ok_or(Error::Cut)?;
        }
    }
}

/// Headers as a list of names and values. A value may be any bytes, so each of its bytes is one character (Latin-1).
mod pairs {
    use http::{HeaderMap, HeaderName, HeaderValue};
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub fn serialize<S: Serializer>(headers: &HeaderMap, serializer: S) -> Result<S::Ok, S::Error> {
        let text = |value: &HeaderValue| String::from_iter(value.as_bytes().iter().copied().map(char::from));
        serializer.collect_seq(headers.iter().map(|(name, value)| (name.as_str(), text(value))))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<HeaderMap, D::Error> {
        let pairs = Vec::<(String, String)>::deserialize(deserializer)?;
        if pairs.len() > super::HEADERS_MAX {
            return Err(D::Error::custom("too many headers"));
        }

        let parse = |(name, value): (String, String)| {
            let bytes: Vec<u8> = value.chars().map(u8::try_from).collect::<Result<_, _>>().ok()?;
            Some((HeaderName::try_from(name).ok()?, HeaderValue::try_from(bytes).ok()?))
        };
        let headers: Option<HeaderMap> = pairs.into_iter().map(parse).collect();
        headers.ok_or_else(|| D::Error::custom("an invalid header"))
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn decode_all(bytes: &[u8], chunk_bytes: usize) -> Result<Vec<Frame>, Error> {
        let mut decoder = Decoder::default();
        let mut frames = Vec::new();
        for chunk in bytes.chunks(chunk_bytes) {
            let mut chunk = Bytes::copy_from_slice(chunk);
            while let Some(frame) = decoder.decode(&mut chunk)? {
                frames.push(frame);
            }
        }
        Ok(frames)
    }

    #[test]
    fn frames_are_the_same_wherever_they_are_cut() {
        let mut headers = HeaderMap::new();
        headers.append("a", HeaderValue::from_bytes(b"\xff\"").unwrap());
        headers.append("a", HeaderValue::from_static(""));
        let frames = [
            Frame::Keepalive,
            Frame::Response(ResponseHead { status: 200, headers: headers.clone() }),
            Frame::Data(Bytes::from_static(b"x")),
            Frame::End(headers),
            Frame::End(HeaderMap::new()),
        ];
        let bytes = frames.each_ref().map(Frame::encode).concat();
        for chunk_bytes in 1..=bytes.len() {
            assert!(decode_all(&bytes, chunk_bytes).unwrap() == frames, "in chunks of {chunk_bytes}");
        }
    }

    #[test]
    fn other_bytes_are_refused_before_memory_is_taken() {
        for (bytes, error) in [
            (&br#"{"a":1}"#[..], Error::Malformed),
            (&b"\x01\xff\xff\xff\xff"[..], Error::TooLarge),
            (&b"\x04\0\0\0\x0f[[\"a\",\"b\\r\\n\"]]"[..], Error::Malformed),
        ] {
            assert_eq!(decode_all(bytes, 3).err(), Some(error));
        }
    }
}
