//! The responses of gRPC: one message and a status in the trailers, or a status alone.

use bytes::Bytes;
use conclave_kernel::Reply;
use conclave_kv::gcp::{Code, wire};
use http_body_util::{BodyExt as _, Either, StreamBody};
use hyper::body::Frame;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{HeaderMap, Response};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

use crate::http::response::Payload;
use crate::http::wire_api::Exchange;

const CONTENT_TYPE: &str = "application/grpc";
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
/// The characters that are percent-encoded in `grpc-message`, besides all that are not ASCII.
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

pub fn respond(exchange: &Exchange, method: &str, reply: &Reply) -> Response<Payload> {
    let Some(message) = reply.data.as_ref().and_then(|json| wire::grpc_response(method, json)) else {
        return refuse(exchange, Code::INTERNAL, "The answer cannot be encoded.");
    };
    let trailers = HeaderMap::from_iter([(STATUS, HeaderValue::from_static("0"))]);
    let frames =
        futures::stream::iter([Ok(Frame::data(Bytes::from(message))), Ok(Frame::trailers(trailers))]);
    exchange.respond(200, CONTENT_TYPE, Bytes::new()).map(|_| Either::Right(StreamBody::new(frames).boxed()))
}

pub fn refuse(exchange: &Exchange, code: Code, message: &str) -> Response<Payload> {
    let mut response = exchange.respond(200, CONTENT_TYPE, Bytes::new());
    response.headers_mut().insert(STATUS, code.number.into());
    if let Ok(message) = HeaderValue::try_from(utf8_percent_encode(message, ESCAPED).to_string()) {
        response.headers_mut().insert(MESSAGE, message);
    }
    response
}
