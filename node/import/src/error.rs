//! Tells a failure of one item from that of the whole import.

use conclave_client::{Error, Refusal};
use conclave_toolkit::failure::Failure;

/// Why something cannot be read or written.
#[derive(Debug)]
pub enum ImportError {
    /// Only this item: an error message.
    Item(String),
    /// The whole import: a server does not respond, or reports an internal error.
    Fatal(Failure),
}

impl From<Error> for ImportError {
    fn from(error: Error) -> Self {
        match error.refusal() {
            Some(refusal) if (400..500).contains(&refusal.status()) => Self::Item(reason(refusal)),
            Some(refusal) if is_untried(&reason(refusal)) => Self::Item(reason(refusal)),
            None if matches!(error, Error::Configuration(_) | Error::Path(_)) => {
                Self::Item(error.to_string())
            }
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

/// Whether a throwaway node has refused to call another system. That may come with the status of an outage.
pub fn is_untried(cause: &str) -> bool {
    cause.contains("a rehearsal calls no other system") || cause.contains("a rehearsal does not call")
}

/// The errors of a refusal in one line.
pub fn reason(refusal: &Refusal) -> String {
    let words = refusal.errors().join(": ").split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { format!("refused with status {}", refusal.status()) } else { words }
}
