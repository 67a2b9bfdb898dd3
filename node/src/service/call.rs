//! A request as the service sees it: parsed, bounded and canonical, whether a client sent it or a node forwarded it.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_core::auth::mfa::Codes;
use conclave_core::auth::{MethodRequest, PasswordDone};
use conclave_core::external_call::ExternalResponses;
use conclave_core::external_change::Changed;
use conclave_core::plan::{Operation, Query};
use conclave_proto::secret::Secret;
use hyper::HeaderMap;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::audited::Trace;
use super::body::Body;
use super::unread::Unread;
use crate::failure::Failure;

/// One request to `/v1/...`.
pub struct Call {
    pub operation: Operation,
    /// HEAD: the answer goes without its body.
    pub head: bool,
    /// Decoded and canonical, without `/v1/`; a list may end in one slash.
    pub path: String,
    /// Path and query as they came, to forward them unchanged.
    pub uri: String,
    pub query: Query,
    pub headers: CallHeaders,
    pub body: Body,
    /// A body that was not read yet. That of an upload is too large for memory, and left to its handler.
    pub unread: Mutex<Option<Unread>>,
    pub client: Option<SocketAddr>,
    /// The certificates that the client has shown in the TLS handshake, its own first; `None`: there was none.
    pub certificates: Option<Arc<[Bytes]>>,
    pub request_id: String,
    /// Names a write that may be repeated, so that it is applied at most once: set when it is forwarded.
    pub attempt: OnceLock<Bytes>,
    /// The result of hashing or checking this request's password: done once, however often it is planned.
    pub password: Mutex<Option<PasswordDone>>,
    /// The answers of other servers for this request: each is asked once, however often it is planned.
    pub responses: Mutex<ExternalResponses>,
    /// The result of the change in another system that it asked for last.
    pub changed: Mutex<Option<Arc<Changed>>>,
    /// The data for its audit records, if there is an audit log at this node and a client of this node asked.
    pub trace: Option<Trace>,
}

/// The headers with a meaning here.
#[derive(Default)]
pub struct CallHeaders {
    pub token: Option<Secret<String>>,
    pub consistency: Consistency,
    pub idempotency_key: Option<String>,
    pub merge_patch: bool,
    /// The client wants warnings also where Vault answers without a body.
    pub all_warnings: bool,
    /// The answer is to be wrapped for so long, in seconds.
    pub wrap_ttl_s: Option<u64>,
    /// The MFA codes sent with a login.
    pub codes: Codes,
    /// Id and secret of an OAuth client, with a colon between them.
    pub client: Option<Secret<String>>,
    /// All headers as this node received them, for audit records that include some.
    pub sent: HeaderMap,
}

/// How fresh an answer must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// As if there were one node: the default.
    #[default]
    Linearizable,
    /// This node's own state, if it is not older than this.
    Stale { bound: Duration },
}

impl Call {
    /// The token, or the refusal of an anonymous caller.
    pub fn token(&self) -> Result<&str, Failure> {
        self.headers.token.as_ref().map(|token| token.expose().as_str()).ok_or(Failure::NoToken)
    }

    /// The body as a JSON object, parsed when this is first called: check the token before.
    pub fn json(&self) -> Result<&Map<String, Value>, Failure> {
        self.body.json()
    }

    /// The body that was not read yet; only once.
    pub fn take_unread(&self) -> Option<Unread> {
        self.unread.lock().take()
    }

    /// The request to the method of an auth mount, at `path` below that.
    pub fn of_method<'r>(
        &'r self,
        path: &'r str,
        body: &'r Map<String, Value>,
        password: Option<&'r PasswordDone>,
        responses: &'r ExternalResponses,
    ) -> MethodRequest<'r> {
        MethodRequest {
            operation: self.operation,
            path,
            full_path: &self.path,
            query: &self.query,
            body,
            from: self.client.map(|client| client.ip()),
            password,
            responses,
            codes: &self.headers.codes,
            certificates: self.certificates.as_deref(),
        }
    }

    pub fn changes(&self) -> bool {
        self.operation.changes()
    }
}
