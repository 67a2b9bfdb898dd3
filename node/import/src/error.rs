//! Distinguishes the failure of one item from a failure of the whole import.

use conclave_client::{Error, Refusal};
use conclave_toolkit::failure::Failure;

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

/// Whether the error says that a throwaway node has refused to call another system. Such an error may have
/// the status of an outage.
pub fn is_untried(cause: &str) -> bool {
    cause.contains("a rehearsal calls no other system") || cause.contains("a rehearsal does not call")
}

/// Joins the error messages of a refusal into one line.
pub fn reason(refusal: &Refusal) -> String {
    let words = refusal.errors().join(": ").split_whitespace().collect::<Vec<_>>().join(" ");
    if words.is_empty() { format!("refused with status {}", refusal.status()) } else { words }
}
