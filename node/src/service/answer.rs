//! The service's answers: a status, a reply or a failure, and facts about how they were made.

use std::borrow::Cow;
use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::Reply;
use conclave_proto::wire::{HEADER_ACCESS_TTL, WARNING_NOTHING_CHANGED, WARNING_STALE};
use conclave_schema::Encode;
use serde::Serialize;
use tokio::sync::mpsc;

use super::call::Call;
use crate::envelope::{self, Shape};
use crate::failure::Failure;
use crate::limit::Allowance;
use crate::metrics;

/// An answer, before it becomes HTTP or travels back through the node that forwarded the request.
pub struct Answer {
    pub status: u16,
    pub body: Body,
    pub content_type: Cow<'static, str>,
    /// The index that the answer was made from, or at which its effect can be read.
    pub index: Option<u64>,
    /// Set on a stale answer: how old it may be.
    pub stale_for: Option<Duration>,
    pub retry_after: Option<Duration>,
    /// The client's remaining allowance, if the rate limit headers are enabled.
    pub allowance: Option<Allowance>,
    /// A download's file name.
    pub attachment: Option<&'static str>,
    /// The audit record's description of the token that this answer issues. It contains the token: for that
    /// record only.
    pub granted: Option<Bytes>,
    /// Those that a handler has set.
    pub headers: Vec<(String, String)>,
}

pub enum Body {
    /// From the rules. The shape matters to Vault's wire API alone.
    Reply(Box<Reply>, Shape),
    Failure(Failure),
    /// Ready to be sent: a raw body, a node's answer about itself, or the answer of the leader to a forwarded request.
    Whole(Bytes),
    Stream(mpsc::Receiver<Result<Bytes, std::io::Error>>),
    /// Events, for as long as the client wants them.
    Events(mpsc::Receiver<Streamed>),
}

/// An event on its way to a client.
pub struct Streamed {
    /// The client can resume after this id.
    pub id: String,
    /// JSON in one line. Empty: nothing has happened up to here.
    pub text: Bytes,
}

pub const JSON: &str = "application/json";

impl Answer {
    pub fn new(status: u16, body: impl Into<Bytes>) -> Self {
        Self {
            status,
            body: Body::Whole(body.into()),
            content_type: Cow::Borrowed(JSON),
            index: None,
            stale_for: None,
            retry_after: None,
            allowance: None,
            attachment: None,
            granted: None,
            headers: Vec::new(),
        }
    }

    pub fn no_content() -> Self {
        Self::new(204, Bytes::new())
    }

    /// To a request that found nothing to change: without content, unless the client asks for all warnings.
    pub fn unchanged(call: &Call) -> Self {
        if !call.headers.all_warnings {
            return Self::no_content();
        }
        let reply = Reply { warnings: vec![WARNING_NOTHING_CHANGED.to_owned()], ..Reply::empty(200) };
        Self::of(reply, Shape::Envelope, None)
    }

    /// `stale_for`: how old the reply may be, if it is not linearizable.
    pub fn of(mut reply: Reply, shape: Shape, stale_for: Option<Duration>) -> Self {
        let granted = reply.granted.as_ref().map(|text| Bytes::copy_from_slice(text));
        let mut headers = std::mem::take(&mut reply.headers);
        headers.extend(reply.access_ttl_ms.map(|ttl_ms| (HEADER_ACCESS_TTL.to_owned(), ttl_ms.to_string())));
        let answer = Self { stale_for, granted, headers, ..Self::new(reply.status, Bytes::new()) };
        if let Some(raw) = reply.raw.take() {
            return Self {
                content_type: raw.content_type.into(),
                body: Body::Whole(raw.bytes.into()),
                ..answer
            };
        }
        let shape = if reply.data.is_some() && reply.wrap_info.is_none() { shape } else { Shape::Envelope };
        if shape == Shape::Envelope {
            let is_empty = reply.data.is_none()
                && reply.auth.is_none()
                && reply.wrap_info.is_none()
                && reply.warnings.is_empty();
            if reply.status == 204 || reply.status == 202 && is_empty {
                return answer;
            }
            let warning = |age: Duration| format!("{WARNING_STALE}{} ms old", age.as_millis());
            reply.warnings.extend(stale_for.map(warning));
        }
        Self { body: Body::Reply(Box::new(reply), shape), ..answer }
    }

    pub fn data(data: &dyn Encode, shape: Shape) -> Self {
        Self::of(Reply::of(data), shape, None)
    }

    pub fn failure(failure: &Failure) -> Self {
        if let Some(bound) = failure.bound() {
            metrics::refused(bound);
        }
        let retry_after = failure.retry_after();
        let body = Body::Failure(failure.clone());
        Self { retry_after, body, ..Self::new(failure.status(), Bytes::new()) }
    }

    /// Whether a login still waits for its user. That has the status of a failed one.
    pub fn is_pending_login(&self) -> bool {
        matches!(&self.body, Body::Failure(Failure::Rule(error)) if conclave_logins::is_pending(error))
    }

    /// The result, for a wire API that shapes answers in its own way.
    pub fn into_reply(self) -> Result<Reply, Failure> {
        let reply = match self.body {
            Body::Reply(reply, _) => *reply,
            Body::Failure(failure) => return Err(failure),
            Body::Whole(bytes) if self.content_type == JSON => envelope::parse(self.status, &bytes)?,
            Body::Whole(bytes) => {
                Reply { status: self.status, ..Reply::raw(&self.content_type, bytes.into()) }
            }
            Body::Stream(_) | Body::Events(_) => return Err(Failure::Unsupported),
        };
        Ok(Reply { headers: self.headers, ..reply })
    }

    /// JSON without an envelope, as health, seal-status and init answer.
    pub fn bare(status: u16, value: &impl Serialize) -> Self {
        Self::new(status, envelope::to_json(value))
    }
}

impl Body {
    /// As Vault's wire API and other nodes get it. Empty for a stream.
    pub fn into_vault_bytes(self, request_id: &str) -> Bytes {
        match self {
            Self::Reply(reply, shape) => {
                let bytes = envelope::render(&reply, shape, request_id);
                reply.wipe();
                bytes
            }
            Self::Failure(failure) => envelope::render_failure(&failure),
            Self::Whole(bytes) => bytes,
            Self::Stream(_) | Self::Events(_) => Bytes::new(),
        }
    }
}
