//! A request as the service sees it: parsed, bounded and canonical, whether a client sent it or a node forwarded it.

use std::marker::PhantomData;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use conclave_access::policy::iam::Origin;
use conclave_kernel::backend::mfa_codes::Codes;
use conclave_kernel::cloud_apis::CloudOperation;
use conclave_kernel::effect::EffectResults;
use conclave_kernel::{Operation, Query, Request};
use conclave_proto::path::SecretPath;
use conclave_proto::secret::Secret;
use conclave_schema::payload::{Parse, Payload};
use hyper::HeaderMap;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use super::audited::Trace;
use super::body::Body;
use super::unread::Unread;
use crate::failure::Failure;
use crate::pipeline::request_syntax;
use crate::registry::ENGINES;

/// The parameter of [`Call::uri`] that names a cloud's operation.
const ACTION: &str = "action";

/// One request, whichever wire API it came by.
pub struct Call {
    pub operation: Operation,
    /// The operation of a cloud's API, or `None` for a request of Vault's API. See [`Call::set_cloud`].
    pub cloud: Option<CloudOperation>,
    /// Whether the method is HEAD, so that the answer is sent without its body.
    pub head: bool,
    /// The decoded and canonical path, without `/v1/`. The path of a list may end in one slash.
    pub path: String,
    /// Path and query in the form in which nodes forward them. Idempotency keys are bound to it.
    pub uri: String,
    pub query: Query,
    pub headers: CallHeaders,
    pub body: Body,
    /// The body, if it has not been read yet. An upload is too large for memory, so its handler reads it.
    pub unread: Mutex<Option<Unread>>,
    pub client: Option<SocketAddr>,
    /// The certificates that the client has shown in the TLS handshake, its own first. `None` if there was no
    /// handshake.
    pub certificates: Option<Arc<[Bytes]>>,
    /// Whether the request came through a listener at which the metrics need no token.
    pub opens_metrics: bool,
    pub request_id: String,
    /// Identifies a write that may be repeated, so that it is applied at most once. Set when the write is
    /// forwarded.
    pub attempt: OnceLock<Bytes>,
    /// Set once this node relays the request to the leader because this node is behind.
    pub relayed: AtomicBool,
    /// The results of the request's effects. They are kept so that each effect runs once, however often the
    /// request is planned.
    pub results: Mutex<EffectResults>,
    /// The data for the request's audit records, if there is an audit log at this node and a client of this
    /// node asked.
    pub trace: Option<Trace>,
}

/// The request headers that the service acts on.
#[derive(Clone, Default)]
pub struct CallHeaders {
    pub token: Option<Secret<String>>,
    pub consistency: Consistency,
    pub idempotency_key: Option<String>,
    /// Whether the body's content type is that of a JSON merge patch.
    pub merge_patch: bool,
    /// Whether the client wants warnings even where Vault answers without a body.
    pub all_warnings: bool,
    /// Whether the change is part of an import of another server's state.
    pub is_import: bool,
    /// Whether the client accepts the harms of the change.
    pub is_forced: bool,
    /// Whether the client also wants a refusal of the harms that Vault's clients rely on.
    pub is_strict: bool,
    /// The kind of warning for which the client wants a refusal instead.
    pub refuse: Option<&'static str>,
    /// The lifetime of the wrapping token in seconds, if the client wants the response wrapped.
    pub wrap_ttl_s: Option<u64>,
    /// The MFA codes sent with a login.
    pub codes: Codes,
    /// The ID and the secret of an OAuth client, with a colon between them.
    pub client: Option<Secret<String>>,
    /// All headers as this node received them. Some endpoints read them, and audit devices may record some.
    pub sent: HeaderMap,
}

/// How fresh an answer must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before it began.
    #[default]
    Linearizable,
    /// The client has named no consistency. The read is linearizable, unless this node is cut off and
    /// `stale_fallback_s` lets it answer from its own state.
    Unspecified,
    /// A node that is cut off may answer from its own state, if that state is not older than `bound`.
    Stale { bound: Duration },
}

impl Call {
    /// Creates a request for a wire API that has paths of its own. `path` is the path that policies and the
    /// audit log see, such as `secret/data/shop`. The API then sets the token, the body and the client's
    /// address.
    pub fn new(
        operation: Operation,
        path: String,
        query: Query,
        request_id: String,
    ) -> Result<Self, Failure> {
        SecretPath::parse_prefix(&path).map_err(|error| Failure::invalid(error.to_string()))?;
        let path = request_syntax::target(operation, path)?;
        Ok(Self {
            operation,
            cloud: None,
            head: false,
            uri: request_syntax::uri(&path, &query),
            path,
            query,
            headers: CallHeaders::default(),
            body: Body::default(),
            unread: Mutex::default(),
            client: None,
            certificates: None,
            opens_metrics: false,
            relayed: false.into(),
            request_id,
            attempt: OnceLock::new(),
            results: Mutex::default(),
            trace: None,
        })
    }

    /// Returns a copy of the request at another path, for one decision. The copy keeps the URI, and so its
    /// idempotency key stays valid.
    pub fn at(&self, path: String) -> Self {
        Self {
            path,
            uri: self.uri.clone(),
            query: self.query.clone(),
            headers: self.headers.clone(),
            body: self.body.share(),
            unread: Mutex::default(),
            certificates: self.certificates.clone(),
            request_id: self.request_id.clone(),
            attempt: self.attempt.clone(),
            relayed: self.is_relayed().into(),
            results: self.results.lock().clone().into(),
            trace: None,
            ..*self
        }
    }

    /// Marks a new call as an operation of a cloud's API. Between nodes, the operation travels as the first
    /// parameter of the URI, byte for byte as in earlier releases: their leaders must understand it, and a
    /// repeated write must have the same URI at every node.
    pub fn set_cloud(&mut self, cloud: CloudOperation) {
        let start = self.uri.find('?').map_or(0, |mark| mark + 1);
        let separator = if self.query.0.is_empty() { "" } else { "&" };
        self.uri.insert_str(start, &[ACTION, "=", cloud.api.prefix(), "%3A", cloud.name, separator].concat());
        self.cloud = Some(cloud);
    }

    /// The inverse of [`Call::set_cloud`]: takes the operation out of a URI's query.
    pub fn take_cloud(query: &mut Query) -> Result<Option<CloudOperation>, Failure> {
        let cloud = query.first(ACTION).map(conclave_kv::dialects::parse).transpose()?.flatten();
        if cloud.is_some() {
            query.0.retain(|(name, _)| name != ACTION);
        }
        Ok(cloud)
    }

    /// Returns the request as a backend sees it, at `path` below its mount.
    pub fn to_request<'r>(
        &'r self,
        path: &'r str,
        body: &'r Map<String, Value>,
        results: &'r EffectResults,
    ) -> Request<'r> {
        Request {
            is_head: self.head,
            is_import: self.headers.is_import,
            is_by_own_client: self.headers.all_warnings,
            full_path: &self.path,
            from: self.client.map(|client| client.ip()),
            certificates: self.certificates.as_deref(),
            codes: &self.headers.codes,
            results,
            engines: ENGINES,
            ..Request::new(self.operation, path, &self.query, body)
        }
    }

    /// Returns the name and value of each header in `names` that the client has sent as text.
    pub fn sent_headers(&self, names: &[&str]) -> Vec<(String, String)> {
        let sent =
            |name: &&str| Some(((*name).to_owned(), self.headers.sent.get(*name)?.to_str().ok()?.to_owned()));
        names.iter().filter_map(sent).collect()
    }

    /// Returns the client's token, or the failure that refuses an anonymous caller.
    pub fn token(&self) -> Result<&str, Failure> {
        self.headers.token.as_ref().map(|token| token.expose().as_str()).ok_or(Failure::NoToken)
    }

    /// Returns the body as a JSON object. The first call parses the body, so check the caller's token first.
    pub fn json(&self) -> Result<&Map<String, Value>, Failure> {
        self.body.json()
    }

    /// Takes the body that has not been read yet. A second call returns `None`.
    pub fn take_unread(&self) -> Option<Unread> {
        self.unread.lock().take()
    }

    /// Returns the facts about the connection that the conditions of IAM statements can ask about.
    pub fn origin(&self) -> Origin {
        Origin { address: self.client.map(|client| client.ip()), is_tls: Some(self.certificates.is_some()) }
    }

    /// Whether the client has asked for a refusal in any case, which names the harms of the change.
    pub fn is_dry_run(&self) -> bool {
        self.headers.refuse == Some(conclave_proto::wire::REFUSE_CHANGE)
    }

    pub fn is_relayed(&self) -> bool {
        self.relayed.load(Ordering::Relaxed)
    }

    /// Returns whether the operation is a write, a patch or a deletion.
    pub fn changes(&self) -> bool {
        self.operation.changes()
    }
}

/// A call's body, which has the fields of `T` and may not have been parsed as JSON yet. The handler chooses when
/// that happens, so that it can refuse a request before it spends that work.
pub struct LazyPayload<'call, T> {
    call: &'call Call,
    fields: PhantomData<fn() -> T>,
}

impl<T> Clone for LazyPayload<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for LazyPayload<'_, T> {}

impl<'call, T> LazyPayload<'call, T> {
    pub fn new(call: &'call Call) -> Self {
        Self { call, fields: PhantomData }
    }

    /// Returns the body as it was sent, for a message between nodes, which is read strictly with serde.
    pub fn bytes(self) -> &'call [u8] {
        &self.call.body
    }

    /// Parses the body as a JSON object, but not yet its fields.
    pub fn read(self) -> Result<Payload<'call, T>, Failure> {
        self.call.json().map(Payload::new)
    }

    /// Parses the body and its fields.
    pub fn parse(self) -> Result<T, Failure>
    where
        T: Parse<'call>,
    {
        Ok(self.read()?.parse()?)
    }
}
