//! What the outcome of a failed request means for a cache: whether the cached answer may still be used.

use conclave_client::{Error, ErrorCode, ErrorKind, Outcome};
use conclave_toolkit::failure::{CODE_LOCAL, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The request was not carried out, or its outcome is unknown. A retry may succeed.
    Outage,
    /// The token is unknown, has expired, or was revoked.
    InvalidToken,
    /// The token is valid, and its policies do not allow the request.
    Forbidden,
    /// Any other denial. It may mean `InvalidToken` or `Forbidden`, because servers such as OpenBao do not say
    /// which.
    Denied,
    /// Any other refusal, including "not found".
    Refused,
    /// The configuration is wrong.
    Local,
    /// Any other failure, such as a response that cannot be used.
    Other,
}

/// The failure of a request, in the form in which a cache keeps it.
#[derive(Clone, Debug)]
pub struct Fault {
    pub cause: Cause,
    /// The API's reason, if it has refused the request.
    pub refusal: Option<ErrorCode>,
    pub message: String,
    /// Whether a cached answer exists, but is too old to be used during an outage.
    pub is_too_old: bool,
    /// A change at one of these paths triggers a retry.
    pub paths: Vec<String>,
}

impl Cause {
    /// Returns the meaning of an error that the API has sent.
    pub fn from_code(code: ErrorCode) -> Self {
        match code {
            ErrorCode::InvalidToken => Self::InvalidToken,
            ErrorCode::NotAllowed | ErrorCode::AccessRequired | ErrorCode::ReferenceDenied => Self::Forbidden,
            _ if code.kind() == ErrorKind::Denied => Self::Denied,
            _ if code.kind().is_refusal() => Self::Refused,
            _ => Self::Outage,
        }
    }
}

impl Fault {
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, refusal: None, message: message.into(), is_too_old: false, paths: Vec::new() }
    }

    /// Converts the error of a request for `path`, which is retried when that path changes.
    pub fn at(path: &str, error: Error) -> Self {
        Self { paths: vec![path.to_owned()], ..Failure::at(path, error).into() }
    }

    /// Converts the failure to get a login's proof from another system. Such a failure is never fatal.
    pub fn of_proof(failure: &Failure) -> Self {
        Self::new(if failure.is_outage() { Cause::Outage } else { Cause::Other }, failure.to_string())
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Failure::from(error).into()
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        let cause = match failure.outcome() {
            Some(Outcome::Refused(code)) => Cause::from_code(code),
            Some(Outcome::NotCarriedOut | Outcome::Unknown) => Cause::Outage,
            Some(Outcome::Local) | None if failure.code() == CODE_LOCAL => Cause::Local,
            Some(Outcome::Local) | None => Cause::Other,
        };
        Self { refusal: failure.refusal(), ..Self::new(cause, failure.to_string()) }
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        match fault.cause {
            Cause::Local => Self::local(fault.message),
            Cause::Outage => Self::refused(fault.message).with_outcome(Some(Outcome::NotCarriedOut)),
            _ => Self::refused(fault.message).with_outcome(fault.refusal.map(Outcome::Refused)),
        }
    }
}
