//! The error message and the exit code of a failed command.

use std::fmt;

use conclave_client::{Error, ErrorCode, Outcome, Refusal, UNTRUSTED};
use conclave_proto::wire::REFUSAL_OF_HARMS;

/// The exit code for a usage error or a local error. The exit codes are Vault's, and scripts rely on them.
pub const CODE_LOCAL: u8 = 1;
/// The exit code when the server refused the request or did not respond.
pub const CODE_REFUSED: u8 = 2;

/// The last line of the message about a change that the server has refused as harmful.
pub const FORCE_ADVICE: &str = "To do it anyway, add -force";
const LOCKS_OUT: &str = "lock out services or readers";

const TRUST_HINT: &str = "Set VAULT_CACERT or -ca-cert to that authority's certificate: tls/ca.pem in a node's data \
    directory, or, if the node has a tls_cert_file, the certificate of the CA that issued it.";

#[derive(Debug)]
pub struct Failure {
    message: String,
    code: u8,
    /// The text that the format `json` prints instead of the message.
    json: Option<&'static str>,
    /// The outcome of the failed request, or `None` if the failure does not come from a request.
    outcome: Option<Outcome>,
}

impl Failure {
    /// Returns the failure for an invalid command line.
    pub fn usage(message: impl Into<String>) -> Self {
        Self { message: message.into(), code: CODE_LOCAL, json: None, outcome: None }
    }

    /// Returns the failure for a local error, such as one of a file, a terminal or a process.
    pub fn local(message: impl Into<String>) -> Self {
        Self { message: message.into(), code: CODE_LOCAL, json: None, outcome: None }
    }

    /// Changes the exit code to `CODE_LOCAL`, for commands in which [`CODE_REFUSED`] has another meaning.
    #[must_use]
    pub fn into_local(self) -> Self {
        Self { code: CODE_LOCAL, ..self }
    }

    /// Adds a hint on a line of its own.
    #[must_use]
    pub fn with_hint(self, hint: &str) -> Self {
        Self { message: format!("{}\n  {hint}", self.message), ..self }
    }

    /// Returns the failure for a request that the server refused.
    pub fn refused(message: impl Into<String>) -> Self {
        Self { message: message.into(), code: CODE_REFUSED, json: None, outcome: None }
    }

    /// Returns the failure for a change that was not sent, because the server has said that it would lock out readers.
    pub fn locks_out(harms: impl Iterator<Item = String>) -> Self {
        Self::refused(describe_harms(&format!("this would {LOCKS_OUT}, so nothing is changed"), harms))
    }

    #[must_use]
    pub fn with_outcome(self, outcome: Option<Outcome>) -> Self {
        Self { outcome, ..self }
    }

    pub fn outcome(&self) -> Option<Outcome> {
        self.outcome
    }

    /// Whether the request failed because the cluster was unavailable, and not because the cluster refused it.
    pub fn is_outage(&self) -> bool {
        matches!(self.outcome, Some(Outcome::NotCarriedOut | Outcome::Unknown))
    }

    /// Returns the API's error code, if the server has refused the request.
    pub fn refusal(&self) -> Option<ErrorCode> {
        match self.outcome? {
            Outcome::Refused(code) => Some(code),
            Outcome::NotCarriedOut | Outcome::Unknown | Outcome::Local => None,
        }
    }

    pub fn code(&self) -> u8 {
        self.code
    }

    /// Returns the text that the format `json` prints to standard output, if any.
    pub fn json(&self) -> Option<&'static str> {
        self.json
    }

    /// Converts the server's error, and adds `hint` if permission was denied to a valid token.
    pub fn with_permission_hint(error: Error, hint: &str) -> Self {
        let is_of_token = matches!(error.code(), Some(ErrorCode::InvalidToken | ErrorCode::NoToken));
        let is_forbidden = error.is_denied() && !is_of_token;
        let failure = Self::from(error);
        if is_forbidden { failure.with_hint(hint) } else { failure }
    }

    /// Like [`Failure::at`], but for a list. If nothing was found, the format `json` prints an empty result.
    pub fn of_list(path: &str, error: Error) -> Self {
        let is_empty = not_found(&error).is_some();
        Self { json: is_empty.then_some("{}"), ..Self::at(path, error) }
    }

    /// Converts the error of a request for `path`. The message is "No value found" if nothing is stored
    /// there, and otherwise the server's.
    pub fn at(path: &str, error: Error) -> Self {
        match not_found(&error) {
            None => error.into(),
            Some(refusal) => {
                let mut message = format!("No value found at {path}");
                for warning in refusal.answer().warnings() {
                    message.push_str(&format!("\n  {}", warning.trim()));
                }
                Self::refused(message).with_outcome(Some(error.outcome()))
            }
        }
    }
}

/// Returns the server's refusal if its reason is that nothing is stored at the path.
fn not_found(error: &Error) -> Option<&Refusal> {
    error.refusal().filter(|refusal| refusal.code() == ErrorCode::NotFound)
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Converts the error of a cloud's credential lookup. An error that may be temporary counts as a refusal, so that an
/// agent tries again.
impl From<conclave_cloud::Error> for Failure {
    fn from(error: conclave_cloud::Error) -> Self {
        match error.kind {
            conclave_cloud::ErrorKind::Failed => Self::refused(error.to_string()),
            _ => Self::usage(error.to_string()),
        }
    }
}

impl From<conclave_vault_storage::Error> for Failure {
    fn from(error: conclave_vault_storage::Error) -> Self {
        Self::local(error.0)
    }
}

impl From<conclave_schema::Mismatch> for Failure {
    fn from(mismatch: conclave_schema::Mismatch) -> Self {
        Self::refused(mismatch.to_string())
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let outcome = Some(error.outcome());
        let Some(refusal) = error.refusal() else {
            let failure = Self::refused(format!("Error: {error}")).with_outcome(outcome);
            return match error {
                Error::Configuration(_) => failure.into_local(),
                _ if failure.message.contains(UNTRUSTED) => failure.with_hint(TRUST_HINT),
                _ => failure,
            };
        };

        let reasons: Vec<&str> = refusal.errors().iter().map(|text| unwrap_list(text)).collect();
        let reasons = if reasons.is_empty() { "the server refused".to_owned() } else { reasons.join(": ") };
        let source = format!("(status {} from {})", refusal.status(), refusal.address());
        if let Some(harms) = reasons.strip_prefix(REFUSAL_OF_HARMS) {
            let effect = if refusal.code() == ErrorCode::LocksOutServices { LOCKS_OUT } else { "do harm" };
            let heading = format!("this would {effect}, so nothing is changed {source}");
            return Self::refused(describe_harms(&heading, harms.trim().lines())).with_outcome(outcome);
        }

        let mut message = format!("Error: {} {source}", with_flags(&reasons));
        for warning in refusal.answer().warnings() {
            message.push_str(&format!("\n  {}", warning.trim()));
        }
        if let Some(caveat) = refusal.caveat() {
            message.push_str(&format!("\n  {caveat}"));
        }

        Self::refused(message).with_outcome(outcome)
    }
}

/// Formats the refusal of a harmful change. Nothing follows a harm on its line, because it
/// may end in a command that people copy.
fn describe_harms(heading: &str, harms: impl Iterator<Item = impl std::fmt::Display>) -> String {
    let mut lines = vec![format!("Error: {heading}:")];
    lines.extend(harms.map(|harm| format!("  {harm}")));
    lines.push(FORCE_ADVICE.to_owned());
    lines.join("\n")
}

/// Replaces the header that a server's message names with the equivalent command line flag.
pub fn with_flags(message: &str) -> String {
    message.replace("X-Conclave-Max-Stale", "-stale")
}

/// Unwraps an error that Vault has formatted as a list of one: "1 error occurred:\n\t* permission
/// denied\n\n".
fn unwrap_list(text: &str) -> &str {
    let text = text.trim();
    text.strip_prefix("1 error occurred:").map_or(text, |rest| rest.trim().trim_start_matches("* "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_of_one_error_read_as_a_message() {
        assert_eq!(unwrap_list("1 error occurred:\n\t* permission denied\n\n"), "permission denied");
        assert_eq!(unwrap_list("Vault is sealed"), "Vault is sealed");
    }

    #[test]
    fn each_kind_has_its_exit_code() {
        assert_eq!(Failure::usage("u").code(), 1);
        assert_eq!(Failure::refused("r").code(), 2);
        assert_eq!(Failure::from(Error::Unreachable { failures: vec![] }).code(), 2);
        assert_eq!(Failure::from(Error::Configuration("c".into())).code(), 1);
        let unknown = Error::Unknown { address: "a".into(), reason: "r".into(), idempotency_key: None };
        assert_eq!(Failure::from(unknown).code(), 2);
    }
}
