//! Distinguishes the failure of one item from a failure of the whole import.

use std::fmt;

use conclave_client::{Error, ErrorCode, ErrorKind, Outcome, Refusal};
use conclave_toolkit::failure::Failure;

/// Why one item has failed.
#[derive(Debug, Clone)]
pub enum Cause {
    /// The item needs another system, so a throwaway node cannot try it.
    Untried,
    Message(String),
}

impl fmt::Display for Cause {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Untried => {
                "it needs another system, which a rehearsal does not call: try it in a real import"
            }
            Self::Message(message) => message,
        })
    }
}

/// Why something cannot be read or written.
#[derive(Debug)]
pub enum ImportError {
    /// Only one item has failed.
    Item(Cause),
    /// The whole import must stop, for example because a server does not respond or reports an internal
    /// error.
    Fatal(Failure),
}

impl ImportError {
    /// Builds the failure of one item. The message must not contain a secret.
    pub fn item(message: impl Into<String>) -> Self {
        Self::Item(Cause::Message(message.into()))
    }
}

impl From<Error> for ImportError {
    fn from(error: Error) -> Self {
        match (error.outcome(), error.refusal()) {
            (Outcome::Refused(ErrorCode::Rehearsal), _) => Self::Item(Cause::Untried),
            (Outcome::Refused(_), Some(refusal)) => Self::item(reason(refusal)),
            // The import has already waited for rate limits. So this limit will not go away, as with a quota of
            // leases.
            (_, Some(refusal)) if refusal.code().kind() == ErrorKind::RateLimited => {
                Self::item(reason(refusal))
            }
            (Outcome::Local, _) => Self::item(error.to_string()),
            _ => Self::Fatal(error.into()),
        }
    }
}

impl From<conclave_vault_storage::Error> for ImportError {
    fn from(error: conclave_vault_storage::Error) -> Self {
        Self::Fatal(error.into())
    }
}

impl From<ImportError> for Failure {
    fn from(error: ImportError) -> Self {
        match error {
            ImportError::Item(cause) => Self::refused(cause.to_string()),
            ImportError::Fatal(failure) => failure,
        }
    }
}

/// Joins the error messages of a refusal into one line.
pub fn reason(refusal: &Refusal) -> String {
    let words = refusal.errors().join(": ").split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { format!("refused with status {}", refusal.status()) } else { words }
}
