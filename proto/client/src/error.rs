//! The errors of requests, grouped by what the caller can do about them.
//!
//! No error message contains a path, a token or a value: the caller knows the path, and errors end up in
//! logs.

use std::fmt;

use conclave_proto::error_code::{ErrorCode, ErrorKind};
use conclave_proto::path::PathError;

use crate::answer::Answer;

/// The note in an error message that the change may have been made despite the error.
const MAY_HAVE_BEEN_MADE: &str = "The change may have been made";

/// The outcome of a failed request. See [`Error::outcome`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// The API has examined the request, and has refused it. Only this outcome says anything about secrets or rights.
    Refused(ErrorCode),
    /// The API could not be asked, or could not serve. Nothing was changed, and a later attempt may succeed.
    NotCarriedOut,
    /// The request may or may not have been carried out.
    Unknown,
    /// A setting, an argument or a file of the caller is at fault.
    Local,
}

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is invalid.
    #[error("{0}")]
    Configuration(String),
    /// The path is invalid; nothing was sent.
    #[error(transparent)]
    Path(#[from] PathError),
    /// No node could be reached or could serve, and nothing was changed: either nothing was sent, or the
    /// request was a read.
    #[error("no node could be reached: {}", join_failures(.failures))]
    Unreachable {
        /// The last failure at each node that was tried.
        failures: Vec<NodeFailure>,
    },
    /// A change was sent, and no response arrived: it may or may not have been made. Sending it
    /// again with the same idempotency key is safe.
    #[error("the change may have been made: {address} received the request but did not respond ({reason})")]
    Unknown {
        address: String,
        reason: String,
        /// The request's idempotency key, if it had one.
        idempotency_key: Option<String>,
    },
    /// The API has responded with an error. That is a refusal, or a failure of the node: [`Error::outcome`]
    /// tells which.
    #[error(transparent)]
    Refused(Box<Refusal>),
    /// Something in front of the nodes has responded instead of the API, such as a proxy without a route to them.
    #[error(
        "invalid response from {address}: its status {status} is not from the API. {}{}",
        proxy_advice(*.status),
        if *.may_have_been_done { format!(". {MAY_HAVE_BEEN_MADE}") } else { String::new() }
    )]
    Intercepted {
        address: String,
        status: u16,
        /// Whether the request was a change. A proxy may have passed it on.
        may_have_been_done: bool,
    },
    /// The API's response cannot be used.
    #[error("invalid response from {address}: {reason}")]
    Answer { address: String, reason: String },
    /// A local file could not be read or written during a transfer.
    #[error("{0}")]
    File(#[from] std::io::Error),
}

/// Returns what to do about a status that a proxy has sent.
fn proxy_advice(status: u16) -> &'static str {
    match status {
        413 => "A proxy in front of the nodes finds the request too large: raise its limit",
        429 => {
            "A proxy in front of the nodes limits the rate of requests: try again later, or raise its limit"
        }
        _ => "Check the address, and any proxy in front of the nodes",
    }
}

impl Error {
    /// Classifies the error by what has become of the request.
    pub fn outcome(&self) -> Outcome {
        match self {
            Self::Configuration(_) | Self::Path(_) | Self::File(_) => Outcome::Local,
            Self::Unknown { .. } | Self::Answer { .. } => Outcome::Unknown,
            Self::Refused(_) | Self::Intercepted { .. } if self.may_have_been_done() => Outcome::Unknown,
            Self::Refused(refusal) if refusal.code.kind().is_refusal() => Outcome::Refused(refusal.code),
            Self::Refused(_) | Self::Intercepted { .. } | Self::Unreachable { .. } => Outcome::NotCarriedOut,
        }
    }

    /// The code of the error that the API has sent, whether for a refusal or for an outage.
    pub fn code(&self) -> Option<ErrorCode> {
        self.refusal().map(Refusal::code)
    }

    /// The family of [`Error::code`].
    pub fn kind(&self) -> Option<ErrorKind> {
        self.code().map(ErrorCode::kind)
    }

    /// Whether the API has nothing at the path, or has no such route.
    pub fn is_missing(&self) -> bool {
        self.kind() == Some(ErrorKind::Missing)
    }

    /// Whether the API does not know the caller, or does not allow the request.
    pub fn is_denied(&self) -> bool {
        self.kind() == Some(ErrorKind::Denied)
    }

    /// Whether the API has refused the request as wrong.
    pub fn is_invalid(&self) -> bool {
        self.kind() == Some(ErrorKind::Invalid)
    }

    /// Whether the API or a proxy asks for fewer requests.
    pub fn is_rate_limited(&self) -> bool {
        self.kind() == Some(ErrorKind::RateLimited) || matches!(self, Self::Intercepted { status: 429, .. })
    }

    /// Whether the API or a proxy asks for a smaller request.
    pub fn is_too_large(&self) -> bool {
        self.kind() == Some(ErrorKind::TooLarge) || matches!(self, Self::Intercepted { status: 413, .. })
    }

    /// The HTTP status, if the API has responded with an error.
    pub fn status(&self) -> Option<u16> {
        self.refusal().map(Refusal::status)
    }

    pub fn refusal(&self) -> Option<&Refusal> {
        match self {
            Self::Refused(refusal) => Some(refusal),
            _ => None,
        }
    }

    /// Whether no node could answer, as opposed to a refusal: a later attempt may succeed.
    pub fn is_outage(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Intercepted { .. } => true,
            Self::Refused(refusal) => refusal.status() >= 500,
            _ => false,
        }
    }

    /// Whether the request may have changed something despite this error.
    pub fn may_have_been_done(&self) -> bool {
        match self {
            Self::Unknown { .. } => true,
            Self::Intercepted { may_have_been_done, .. } => *may_have_been_done,
            Self::Refused(refusal) => refusal.uncertain || refusal.follows_unknown,
            _ => false,
        }
    }

    /// Combines this error with that of an earlier attempt at the same change, whose outcome is unknown. A refusal does
    /// not settle that outcome: the earlier attempt may have used up the token, or written the version that is now in the
    /// way.
    pub(crate) fn after_unknown(self, unknown: Self) -> Self {
        match self {
            error if error.may_have_been_done() => error,
            Self::Refused(refusal) => Self::Refused(Box::new(Refusal { follows_unknown: true, ..*refusal })),
            _ => unknown,
        }
    }
}

/// The failure of one node, and its reason as text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeFailure {
    pub address: String,
    pub reason: String,
}

impl fmt::Display for NodeFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.address, self.reason)
    }
}

fn join_failures(failures: &[NodeFailure]) -> String {
    let all: Vec<_> = failures.iter().map(ToString::to_string).collect();
    all.join("; ")
}

/// An error that the API has sent: its code, its status and its messages.
#[derive(Debug)]
pub struct Refusal {
    pub(crate) address: String,
    pub(crate) code: ErrorCode,
    pub(crate) errors: Vec<String>,
    pub(crate) answer: Answer,
    /// Whether the attempt that got this response may have changed something.
    pub(crate) uncertain: bool,
    /// Whether an earlier attempt at the same change has an unknown outcome.
    pub(crate) follows_unknown: bool,
}

impl Refusal {
    pub fn code(&self) -> ErrorCode {
        self.code
    }

    /// Returns a note for the user if an earlier attempt at the refused change may have succeeded.
    pub fn caveat(&self) -> Option<String> {
        if !self.follows_unknown {
            return None;
        }
        Some(format!("{MAY_HAVE_BEEN_MADE} by an earlier attempt, which got no answer"))
    }

    pub fn status(&self) -> u16 {
        self.answer.status()
    }

    /// The node that refused.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The server's error messages; empty if it sent none, as for a missing secret.
    pub fn errors(&self) -> &[String] {
        &self.errors
    }

    /// The whole response: some refusals contain data, such as the metadata of a deleted version.
    pub fn answer(&self) -> &Answer {
        &self.answer
    }
}

impl std::error::Error for Refusal {}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.errors.is_empty() {
            write!(f, "{} responded with status {}", self.address, self.status())?;
        } else {
            f.write_str(&self.errors.join("; "))?;
        }
        if let Some(caveat) = self.caveat() {
            write!(f, ". {caveat}")?;
        }
        Ok(())
    }
}
