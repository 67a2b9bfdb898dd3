//! Requests that a decision must send to a server outside the cluster, or to the pod that the node
//! runs in.
//!
//! ```text
//! decide -> Halt::Blocked -> the server runs it (node/outside/drivers) -> decide again, with its outcome
//! ```
//!
//! This keeps a decision a pure function of its arguments, however often it is repeated.
//!
//! The outcome is reused after a conflict, so each server is asked once for each client request. A call that
//! can be made only once, such as redeeming an OIDC code, is never repeated by another node. It is sent only
//! after the state is proven current, so that no secret goes to a server that is no longer configured. One
//! client request makes at most 8 calls, within its time limit, and a response has at most 1 MiB.

mod address;
pub mod challenge;
pub mod ldap;
pub mod networks;

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

pub use self::address::{URL_BYTES_MAX, holds_authorities, is_secret, is_url};
use crate::error::{Error, Message};

/// Maximum number of external requests for one client request. A login may need one for each of the user's
/// groups.
pub const EXTERNAL_CALLS_MAX: usize = 256;
const AUTHORIZATION: &str = "authorization";

/// A request to another server. Its content may be secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalRequest {
    pub url: String,
    /// The CA certificates to trust for the server, as PEM. If empty, the node's system CAs are used.
    pub authorities: String,
    /// Request headers, with names in lower case.
    pub headers: Vec<(String, Zeroizing<String>)>,
    pub task: Task,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Task {
    /// Fetches a document that is the same for all callers and seldom changes: an earlier answer may be
    /// reused.
    Document {
        /// Whether to bypass a cached response. The server limits how often it honours this.
        anew: bool,
    },
    /// Posts a question whose answer is the same for all callers and is valid for a while. As with a
    /// document, an earlier answer may be reused.
    Question {
        body: Vec<u8>,
        anew: bool,
        check: Check,
    },
    /// Fetches a document for this request only.
    Get,
    /// Fetches JSON objects from several URLs of the server concurrently. The response contains the objects
    /// by URL. If a fetch fails, the response is that of the first failed fetch.
    GetEach(Vec<String>),
    Post(Zeroizing<Vec<u8>>),
    /// A POST that changes nothing, so that it can be repeated after a transient failure.
    Query(Zeroizing<Vec<u8>>),
    /// Sends a request once, to an address that a member of a project has chosen.
    Outbound(Box<OutboundCall>),
    /// Reads a file of the pod that the node runs in: no server is asked.
    PodFile(PodFile),
    /// Fetches the proof of an ACME challenge, from a host that an untrusted client has named.
    Challenge(Box<challenge::Probe>),
    /// Talks to an LDAP directory.
    Ldap(Box<ldap::Session>),
}

/// The settings of `sys/config/outbound`. They are stored only since storage format 11.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbound {
    pub(crate) allowed_networks: Vec<IpNet>,
    /// CAs that are trusted besides those of the node's system, as PEM.
    pub authorities: String,
}

/// A request that goes only to the addresses that the settings allow.
#[derive(Clone, PartialEq, Eq)]
pub struct OutboundCall {
    pub method: &'static str,
    pub body: Zeroizing<Vec<u8>>,
    pub settings: Outbound,
}

/// Decides whether a response is a valid answer to a question. Only a valid answer replaces a cached one.
#[derive(Clone)]
pub struct Check(Arc<IsAnswer>);

type IsAnswer = dyn Fn(&[u8]) -> bool + Send + Sync;

impl Check {
    pub fn new(is_answer: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(is_answer))
    }
}

/// All checks are equal, so that questions are compared by their content alone.
impl PartialEq for Check {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for Check {}

/// The files that Kubernetes gives a pod for its service account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodFile {
    /// The CA certificates for the API server of the pod's cluster, as PEM.
    Authorities,
    Token,
}

/// The answer of the other server, or the content of the file.
#[derive(Clone)]
pub struct ExternalResponse {
    pub status: u16,
    /// The `Content-Type` header, or empty if the response has none.
    pub content_type: String,
    /// How long the server has asked us to wait before the next request.
    pub retry_after: Option<Duration>,
    pub body: Zeroizing<Vec<u8>>,
}

impl ExternalResponse {
    /// Wraps content that did not come by HTTP as a successful response.
    pub fn of_file(content: Vec<u8>) -> Self {
        Self { status: 200, content_type: String::new(), retry_after: None, body: content.into() }
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

/// The outcome of an external request: the response, or why there was none.
pub type ExternalResult = Result<ExternalResponse, ExternalError>;

/// Why an external request got no response. It dereferences to its message, which is meant for people and must
/// not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ExternalError {
    pub message: Message,
    /// Whether the TLS certificate of an HTTPS server was refused.
    pub is_certificate_refused: bool,
}

impl From<Message> for ExternalError {
    fn from(message: Message) -> Self {
        Self { message, is_certificate_refused: false }
    }
}

impl From<String> for ExternalError {
    fn from(message: String) -> Self {
        Message::new(message).into()
    }
}

impl From<&str> for ExternalError {
    fn from(message: &str) -> Self {
        message.to_owned().into()
    }
}

impl Deref for ExternalError {
    type Target = str;

    fn deref(&self) -> &str {
        &self.message
    }
}

/// The results of the external requests that were made for one client request.
#[derive(Clone, Default)]
pub struct ExternalResponses(Vec<(Arc<ExternalRequest>, Arc<ExternalResult>)>);

/// An early exit from a decision, for use with `?`. It is converted to a
/// [`PlanOutcome`](crate::plan::PlanOutcome) before the decision's result is returned to the server.
#[derive(Debug)]
pub enum Halt {
    /// The decision needs the response to this external request first.
    Blocked(ExternalRequest),
    Refused(Error),
}

impl From<conclave_schema::Invalid> for Halt {
    fn from(invalid: conclave_schema::Invalid) -> Self {
        Error::from(invalid).into()
    }
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        Self::Refused(error)
    }
}

impl ExternalResponses {
    pub const NONE: Self = Self(Vec::new());

    /// Returns the result of this external request.
    ///
    /// # Errors
    /// [`Halt::Blocked`]: the request has not been sent yet.
    pub fn outcome(&self, external: ExternalRequest) -> Result<&ExternalResult, Halt> {
        let done = self.0.iter().find(|(known, _)| **known == external);
        done.map(|(_, outcome)| &**outcome).ok_or(Halt::Blocked(external))
    }

    /// Returns the result of the first request that `is_meant` accepts. For requests that contain the time,
    /// and so differ each time the decision is repeated.
    pub fn find(&self, is_meant: impl Fn(&ExternalRequest) -> bool) -> Option<&ExternalResult> {
        self.0.iter().find(|(known, _)| is_meant(known)).map(|(_, outcome)| &**outcome)
    }

    /// Returns the newest request and its result.
    pub fn last(&self) -> Option<(&ExternalRequest, &ExternalResult)> {
        self.0.last().map(|(request, outcome)| (&**request, &**outcome))
    }

    /// Whether the decision may send another request without exceeding [`EXTERNAL_CALLS_MAX`].
    pub fn has_room(&self) -> bool {
        self.0.len() < EXTERNAL_CALLS_MAX
    }

    /// Whether any of the requests is private, and so must not be sent again for the same decision.
    pub fn has_private(&self) -> bool {
        self.0.iter().any(|(external, _)| external.is_private())
    }

    pub fn add(&mut self, external: ExternalRequest, outcome: Arc<ExternalResult>) {
        self.0.push((Arc::new(external), outcome));
    }
}

impl ExternalRequest {
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Whether this is sent on behalf of one client request only. Its response may be a secret of that
    /// client, and sending it may have an effect.
    pub fn is_private(&self) -> bool {
        matches!(
            self.task,
            Task::Get | Task::GetEach(_) | Task::Post(_) | Task::Query(_) | Task::Outbound(_) | Task::Ldap(_)
        )
    }

    /// Whether `response` is the requested answer, and not an error from the server.
    pub fn is_answered_by(&self, response: &ExternalResponse) -> bool {
        let is_answer = match &self.task {
            Task::Question { check, .. } => (check.0)(&response.body),
            _ => true,
        };
        response.is_success() && is_answer
    }

    /// Whether the request sends secrets to the other server.
    pub fn sends_secrets(&self) -> bool {
        self.is_private() || self.header(AUTHORIZATION).is_some()
    }

    pub fn new(url: &str, authorities: &str, task: Task) -> Self {
        Self { url: url.to_owned(), authorities: authorities.to_owned(), headers: Vec::new(), task }
    }

    /// Builds a request for a document that is the same for all callers.
    pub fn document(url: &str, authorities: &str, anew: bool) -> Self {
        Self::new(url, authorities, Task::Document { anew })
    }

    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), Zeroizing::new(value.to_owned())));
        self
    }

    /// Adds a bearer token, unless it is empty.
    pub fn with_bearer_token(mut self, token: &str) -> Self {
        if !token.is_empty() {
            let value = Zeroizing::new(format!("Bearer {token}"));
            self.headers.push((AUTHORIZATION.to_owned(), value));
        }
        self
    }

    pub fn pod_file(file: PodFile) -> Self {
        Self::new("", "", Task::PodFile(file))
    }
}

/// Prints no fields, because the URL may contain a password.
impl fmt::Debug for ExternalRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExternalRequest")
    }
}

impl fmt::Debug for ExternalResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExternalResponse")
    }
}
