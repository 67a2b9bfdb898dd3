//! The errors of requests, grouped by what the caller can do about them.
//!
//! No error message contains a path, a token or a value: the caller knows the path, and errors end up in
//! logs.

use std::fmt;

use conclave_proto::path::PathError;

use crate::answer::Answer;

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A setting or an argument is invalid.
    #[error("{0}")]
    Configuration(String),
    /// The path is invalid; nothing was sent.
    #[error(transparent)]
    Path(#[from] PathError),
    /// No node responded, and nothing was changed: either nothing was sent, or the request was a read.
    #[error("no node could be reached: {}", joined(.failures))]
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
    /// A node refused the request.
    #[error(transparent)]
    Refused(Box<Refusal>),
    /// The response is not one of this API.
    #[error("invalid response from {address}: {reason}")]
    Answer { address: String, reason: String },
    /// A local file could not be read or written during a transfer.
    #[error("{0}")]
    File(#[from] std::io::Error),
}

impl Error {
    /// The HTTP status, if a node refused the request.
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
            Self::Unreachable { .. } => true,
            Self::Refused(refusal) => refusal.status() >= 500,
            _ => false,
        }
    }

    /// Whether the request may have changed something despite this error.
    pub fn may_have_been_done(&self) -> bool {
        match self {
            Self::Unknown { .. } => true,
            Self::Refused(refusal) => refusal.uncertain,
            _ => false,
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

fn joined(failures: &[NodeFailure]) -> String {
    let all: Vec<_> = failures.iter().map(ToString::to_string).collect();
    all.join("; ")
}

/// A node's refusal: its status and its error messages.
#[derive(Debug)]
pub struct Refusal {
    pub(crate) address: String,
    pub(crate) errors: Vec<String>,
    pub(crate) answer: Answer,
    pub(crate) uncertain: bool,
}

impl Refusal {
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
            write!(f, "{} responded with status {}", self.address, self.status())
        } else {
            f.write_str(&self.errors.join("; "))
        }
    }
}
