//! Errors, classified by the party that has to act on them. They contain no HTTP types: the server maps each
//! variant to a status in one place.

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request is wrong, or cannot be carried out in the present state. The message says what to correct,
    /// and never repeats a secret.
    #[error("{0}")]
    Invalid(String),
    /// The caller is not known or not allowed.
    #[error("permission denied")]
    Denied,
    /// The caller is not allowed, and is told why; the message never repeats a secret.
    #[error("{0}")]
    Refused(String),
    /// The token in question does not exist.
    #[error("bad token")]
    BadToken,
    /// There is nothing at the path.
    #[error("nothing is stored at this path")]
    NotFound,
    /// The request refers to something that does not exist. Only for paths where Vault responds to that with
    /// status 500, and clients depend on it.
    #[error("{0}")]
    Unresolved(String),
    /// The path exists but does not support this operation.
    #[error("unsupported operation")]
    Unsupported,
    /// The request, a record that it would write, or its response exceeds a size limit.
    #[error("{0}")]
    TooLarge(String),
    /// A server outside the cluster failed to do something that the response depends on.
    #[error("{0}")]
    Upstream(String),
    /// A lease-count quota is reached. Only the caller may see the path.
    #[error("lease count quota exceeded")]
    LeaseQuota { quota: String, path: String },
    /// Stored data cannot be used. For example, a record is damaged, needs a key that this node lacks, was
    /// written by a later release, or contradicts another record.
    #[error("a stored record failed authentication: {0}")]
    Corrupt(String),
    #[error(transparent)]
    View(#[from] ViewError),
}

impl Error {
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Invalid(message.into())
    }

    pub fn refused(message: impl Into<String>) -> Self {
        Self::Refused(message.into())
    }
}

impl From<conclave_schema::Invalid> for Error {
    fn from(invalid: conclave_schema::Invalid) -> Self {
        Self::Invalid(invalid.0)
    }
}

/// The view could not serve a read. For example, the disk failed, a checksum did not match, or the decision
/// takes too long for its thread and must be repeated on another. The message never contains a record's
/// content.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the stored state cannot be read: {0}")]
pub struct ViewError(pub String);
