//! Requests that a decision must send to a server outside the cluster, or to the pod that the node
//! runs in.
//!
//! ```text
//! decide -> Halt::Blocked -> the server runs it (node/drivers) -> decide again, with its outcome
//! ```
//!
//! So a decision stays one computation on its arguments, however often it is made.

mod address;
pub mod challenge;
pub mod ldap;

use std::fmt;
use std::sync::Arc;

use zeroize::Zeroizing;

pub use self::address::{URL_BYTES_MAX, holds_authorities, is_secret, is_url};
use crate::error::Error;

/// External requests for one request at most. A login may need one for each of the user's groups.
pub const EXTERNAL_CALLS_MAX: usize = 256;
const AUTHORIZATION: &str = "authorization";

/// A request to another server. Its content may be secret.
#[derive(Clone, PartialEq, Eq)]
pub struct ExternalRequest {
    pub url: String,
    /// The authorities that may have signed the server's certificate (PEM); empty: those that the
    /// node's system trusts.
    pub authorities: String,
    /// Names in lower case.
    pub headers: Vec<(String, Zeroizing<String>)>,
    pub task: Task,
}

#[derive(Clone, PartialEq, Eq)]
pub enum Task {
    /// Fetches a document that is the same for all callers and seldom changes: an earlier answer may be
    /// reused.
    Document {
        /// An earlier answer must not be reused. The server limits how often this is honoured.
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
    /// Fetches JSON objects from these URLs of the server at once. The response has them by URL, or is the first that failed.
    GetEach(Vec<String>),
    Post(Zeroizing<Vec<u8>>),
    /// A POST that changes nothing, so that it can be repeated after a transient failure.
    Query(Zeroizing<Vec<u8>>),
    /// Reads a file of the pod that the node runs in: no server is asked.
    PodFile(PodFile),
    /// Fetches the proof of an ACME challenge, from a host that a stranger has named.
    Challenge(Box<challenge::Probe>),
    /// Talks to an LDAP directory.
    Ldap(Box<ldap::Session>),
}

/// Decides whether a response answers the question: nothing else replaces an earlier answer.
#[derive(Clone)]
pub struct Check(Arc<IsAnswer>);

type IsAnswer = dyn Fn(&[u8]) -> bool + Send + Sync;

impl Check {
    pub fn new(is_answer: impl Fn(&[u8]) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(is_answer))
    }
}

/// Questions are compared by their content, not by how the answer is read.
impl PartialEq for Check {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}

impl Eq for Check {}

/// The files that Kubernetes gives a pod for its service account.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PodFile {
    /// The authorities for the API server of the pod's cluster, as PEM.
    Authorities,
    Token,
}

/// The answer of the other server, or the content of the file.
#[derive(Clone)]
pub struct ExternalResponse {
    pub status: u16,
    /// Empty: the response has none.
    pub content_type: String,
    pub body: Zeroizing<Vec<u8>>,
}

impl ExternalResponse {
    pub fn of_file(content: Vec<u8>) -> Self {
        Self { status: 200, content_type: String::new(), body: content.into() }
    }

    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }
}

/// The outcome of an external request; an error message, if there was no answer.
pub type ExternalResult = Result<ExternalResponse, String>;

/// The results of the external requests of one request.
#[derive(Clone, Default)]
pub struct ExternalResponses(Vec<(Arc<ExternalRequest>, Arc<ExternalResult>)>);

/// An early exit from a decision, for use with `?`. It becomes a [`PlanOutcome`](crate::plan::PlanOutcome)
/// before a decision is handed over.
#[derive(Debug)]
pub enum Halt {
    /// It cannot be decided before this server has answered.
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

    /// The result of this external request.
    ///
    /// # Errors
    /// [`Halt::Blocked`]: it was not run yet.
    pub fn outcome(&self, external: ExternalRequest) -> Result<&ExternalResult, Halt> {
        let done = self.0.iter().find(|(known, _)| **known == external);
        done.map(|(_, outcome)| &**outcome).ok_or(Halt::Blocked(external))
    }

    /// The result of a request that differs from decision to decision, because it has the time in it.
    pub fn find(&self, is_meant: impl Fn(&ExternalRequest) -> bool) -> Option<&ExternalResult> {
        self.0.iter().find(|(known, _)| is_meant(known)).map(|(_, outcome)| &**outcome)
    }

    /// The newest request, and its result.
    pub fn last(&self) -> Option<(&ExternalRequest, &ExternalResult)> {
        self.0.last().map(|(request, outcome)| (&**request, &**outcome))
    }

    pub fn has_room(&self) -> bool {
        self.0.len() < EXTERNAL_CALLS_MAX
    }

    /// Whether any request must not be sent again for the same decision.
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

    /// It is sent for one request only: its answer may be that request's secret, and it may have an effect.
    pub fn is_private(&self) -> bool {
        matches!(self.task, Task::Get | Task::GetEach(_) | Task::Post(_) | Task::Query(_) | Task::Ldap(_))
    }

    /// Whether this is the requested answer, and not a server's error.
    pub fn is_answered_by(&self, response: &ExternalResponse) -> bool {
        let is_answer = match &self.task {
            Task::Question { check, .. } => (check.0)(&response.body),
            _ => true,
        };
        response.is_success() && is_answer
    }

    /// Whether it sends secrets to the other server.
    pub fn sends_secrets(&self) -> bool {
        self.is_private() || self.header(AUTHORIZATION).is_some()
    }

    pub fn new(url: &str, authorities: &str, task: Task) -> Self {
        Self { url: url.to_owned(), authorities: authorities.to_owned(), headers: Vec::new(), task }
    }

    /// A request for a document that is the same for all callers.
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

/// Its URL may hold a password.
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
