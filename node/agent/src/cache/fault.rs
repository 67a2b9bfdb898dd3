//! Classifies failed requests. The class decides whether the cached answer may still be used.

use conclave_client::Error;
use conclave_toolkit::failure::{CODE_LOCAL, Failure};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Nothing was refused, so a retry may succeed.
    Outage,
    /// The token is unknown, has expired, or was revoked.
    InvalidToken,
    /// The token is valid, and its policies do not allow this.
    Forbidden,
    /// Either `InvalidToken` or `Forbidden`, from a server such as OpenBao that does not say which.
    Denied,
    /// Any other refusal, including "not found".
    Refused,
    /// The configuration is wrong.
    Local,
    Other,
}

#[derive(Clone, Debug)]
pub struct Fault {
    pub cause: Cause,
    pub message: String,
    /// A change at one of these paths triggers a retry.
    pub paths: Vec<String>,
}

impl Cause {
    /// Classifies a response by its status. `errors` holds the server's error messages, in any format.
    pub fn of(status: u16, errors: &str) -> Self {
        match status {
            403 if errors.contains("invalid token") || errors.contains("log in again") => Self::InvalidToken,
            403 if errors.contains("policies do not allow") => Self::Forbidden,
            403 => Self::Denied,
            408 | 412 | 429 | 500.. => Self::Outage,
            _ => Self::Refused,
        }
    }

    fn of_error(error: &Error) -> Self {
        match error {
            Error::Refused(refusal) => Self::of(refusal.status(), &refusal.errors().join("\n")),
            Error::Unreachable { .. } | Error::Unknown { .. } | Error::Answer { .. } => Self::Outage,
            Error::Configuration(_) => Self::Local,
            _ => Self::Other,
        }
    }
}

impl Fault {
    pub fn new(cause: Cause, message: impl Into<String>) -> Self {
        Self { cause, message: message.into(), paths: Vec::new() }
    }

    pub fn at(path: &str, error: Error) -> Self {
        let cause = Cause::of_error(&error);
        Self { cause, message: Failure::at(path, error).to_string(), paths: vec![path.to_owned()] }
    }
}

impl std::fmt::Display for Fault {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<Error> for Fault {
    fn from(error: Error) -> Self {
        Self::new(Cause::of_error(&error), Failure::from(error).to_string())
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        let message = failure.to_string();
        // A `Failure` carries the HTTP status only in its message.
        let status = message.split_once("(status ").and_then(|(_, rest)| rest.get(..3)?.parse().ok());
        let cause = match status {
            _ if failure.is_outage() => Cause::Outage,
            Some(status) if failure.is_refusal() => Cause::of(status, &message),
            _ if failure.code() == CODE_LOCAL => Cause::Local,
            _ => Cause::Other,
        };

        Self::new(cause, message)
    }
}

impl From<Fault> for Failure {
    fn from(fault: Fault) -> Self {
        match fault.cause {
            Cause::Local => Self::local(fault.message),
            _ => Self::refused(fault.message),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_whether_it_is_about_the_token() {
        for (status, errors, cause) in [
            (403, "2 errors occurred:\n\t* permission denied\n\t* invalid token\n\n", Cause::InvalidToken),
            (
                403,
                "the token has expired, was revoked, or is not valid here: log in again",
                Cause::InvalidToken,
            ),
            (403, "permission denied\nthe token's policies do not allow this", Cause::Forbidden),
            (403, "permission denied", Cause::Denied),
            (404, "", Cause::Refused),
            (429, "rate limit quota exceeded", Cause::Outage),
            (502, "invalid token", Cause::Outage),
        ] {
            assert_eq!(Cause::of(status, errors), cause, "{status} {errors}");
        }
    }
}
