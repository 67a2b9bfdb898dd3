//! The HTTP client for other servers, and the credentials of AWS, Google Cloud and Azure. Credentials are
//! looked for in the same places as by the clouds' own libraries.
//!
//! ```text
//! aws, google, azure:  a `Chain` each: the first source that is configured gives the credentials, or the error
//! cache:               keeps temporary credentials, and replaces them before they expire
//! http:                the one client: proxies, retries, bounds in time and bytes
//! ```
//!
//! If a configured source fails, the search ends, because the next source would give another identity. No
//! error contains a secret.

mod assertion;
pub mod aws;
pub mod azure;
mod cache;
pub mod google;
pub mod http;
pub mod kubernetes;

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use conclave_proto::secret::Secret;
use conclave_proto::text_file;
use tokio::io::AsyncReadExt as _;
use zeroize::Zeroizing;

const FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// No source has credentials. The message lists what was tried.
    Missing,
    /// A setting or variable is invalid.
    Invalid,
    /// A file or a server failed: another attempt may succeed.
    Failed,
}

/// A failure of a request that may go away by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transient {
    /// No connection was made, so the request has had no effect.
    NotConnected,
    /// The server has turned the request away without acting on it.
    Throttled,
    /// The request may have taken effect.
    UnknownOutcome,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    pub kind: ErrorKind,
    message: String,
    transient: Option<Transient>,
    is_certificate_refused: bool,
}

impl Error {
    pub fn is_outcome_unknown(&self) -> bool {
        self.transient == Some(Transient::UnknownOutcome)
    }

    /// Whether the request failed because the server's TLS certificate was refused.
    pub fn is_certificate_refused(&self) -> bool {
        self.is_certificate_refused
    }

    fn new(kind: ErrorKind, message: String) -> Self {
        Self { kind, message, transient: None, is_certificate_refused: false }
    }

    fn missing(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Missing, message.into())
    }

    fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Invalid, message.into())
    }

    fn failed(message: impl Into<String>) -> Self {
        Self::new(ErrorKind::Failed, message.into())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Error {}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.message
    }
}

type Lookup = dyn Fn(&str) -> Option<String> + Send + Sync;

/// Environment variables. An empty one counts as unset.
#[derive(Clone)]
pub struct Variables(Arc<Lookup>);

impl Variables {
    pub fn of_process() -> Self {
        Self(Arc::new(|name| std::env::var(name).ok()))
    }

    /// Returns only these variables. Metadata services are disabled or point to a closed local port, unless
    /// `pairs` names them.
    pub fn only(pairs: &[(&str, &str)]) -> Self {
        let local = [
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("GCE_METADATA_HOST", "127.0.0.1:1"),
            ("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://127.0.0.1:1"),
        ];
        let pairs: Vec<_> = pairs
            .iter()
            .chain(&local)
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        Self(Arc::new(move |wanted| {
            pairs.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone())
        }))
    }

    /// Returns these variables with `pairs`, which take precedence.
    #[must_use]
    pub fn with(self, pairs: Vec<(String, String)>) -> Self {
        Self(Arc::new(move |wanted| {
            let own = pairs.iter().find(|(name, _)| name == wanted);
            own.map(|(_, value)| value.clone()).or_else(|| self.0(wanted))
        }))
    }

    pub fn get(&self, name: &str) -> Option<String> {
        Some(self.0(name)?.trim().to_owned()).filter(|value| !value.is_empty())
    }

    fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }
}

/// Reads a small file, without surrounding white space or a byte order mark. `setting` says in errors where
/// the path came from.
///
/// Callers read a file each time that they need it, because Kubernetes and agents replace tokens.
pub async fn read_file(setting: &str, path: impl AsRef<Path>) -> Result<Secret<String>, Error> {
    let path = path.as_ref();
    let fault = |error| Error::failed(format!("cannot read {setting} {}: {error}", path.display()));
    let file = tokio::fs::File::open(path).await.map_err(fault)?;

    let mut bytes = Zeroizing::new(Vec::new());
    let length = file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).await.map_err(fault)?;
    if length as u64 == FILE_BYTES_MAX {
        return Err(fault(std::io::ErrorKind::FileTooLarge.into()));
    }
    let text = text_file::decode(&bytes).map_err(fault)?;
    Ok(Secret::new(text.trim().to_owned()))
}
