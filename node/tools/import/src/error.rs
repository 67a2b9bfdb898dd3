//! Distinguishes the failure of one item from a failure of the whole import.

use conclave_client::{Error, ErrorCode, ErrorKind, Outcome, Refusal};
use conclave_toolkit::failure::Failure;

/// The cause of an item that a throwaway node cannot try.
pub const UNTRIED: &str = "it needs another system, which a rehearsal does not call: try it in a real import";

/// Why something cannot be read or written.
#[derive(Debug)]
pub enum ImportError {
    /// Only one item has failed, with this error message.
    Item(String),
    /// The whole import must stop, for example because a server does not respond or reports an internal
    /// error.
    Fatal(Failure),
}

impl From<Error> for ImportError {
    fn from(error: Error) -> Self {
        match (error.outcome(), error.refusal()) {
            (Outcome::Refused(ErrorCode::Rehearsal), _) => Self::Item(UNTRIED.to_owned()),
            (Outcome::Refused(_), Some(refusal)) => Self::Item(reason(refusal)),
            // The import has waited already, so the limit is one that this item cannot pass, such as a quota of leases.
            (_, Some(refusal)) if refusal.code().kind() == ErrorKind::RateLimited => {
                Self::Item(reason(refusal))
            }
            (Outcome::Local, _) => Self::Item(error.to_string()),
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
            ImportError::Item(cause) => Self::refused(cause),
            ImportError::Fatal(failure) => failure,
        }
    }
}

/// Joins the error messages of a refusal into one line.
pub fn reason(refusal: &Refusal) -> String {
    let words = refusal.errors().join(": ").split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { format!("refused with status {}", refusal.status()) } else { words }
}
