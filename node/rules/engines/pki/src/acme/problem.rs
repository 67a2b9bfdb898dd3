//! Refusals as ACME clients read them: problem documents (RFC 8555, 6.7).

use conclave_kernel::{Error, Reply};
use serde_json::{Value, json};

/// The type of a problem, and its HTTP status.
#[derive(Clone, Copy)]
pub struct Kind(&'static str, u16);

pub const ACCOUNT_DOES_NOT_EXIST: Kind = Kind("accountDoesNotExist", 400);
pub const ALREADY_REPLACED: Kind = Kind("alreadyReplaced", 409);
pub const ALREADY_REVOKED: Kind = Kind("alreadyRevoked", 400);
pub const BAD_CSR: Kind = Kind("badCSR", 400);
pub const BAD_NONCE: Kind = Kind("badNonce", 400);
pub const BAD_PUBLIC_KEY: Kind = Kind("badPublicKey", 400);
pub const BAD_REVOCATION_REASON: Kind = Kind("badRevocationReason", 400);
pub const BAD_SIGNATURE_ALGORITHM: Kind = Kind("badSignatureAlgorithm", 400);
pub const CONFLICT: Kind = Kind("malformed", 409);
pub const CONNECTION: Kind = Kind("connection", 400);
pub const DEACTIVATED: Kind = Kind("unauthorized", 401);
pub const DNS: Kind = Kind("dns", 400);
pub const EXTERNAL_ACCOUNT_REQUIRED: Kind = Kind("externalAccountRequired", 401);
pub const INCORRECT_RESPONSE: Kind = Kind("incorrectResponse", 400);
pub const INVALID_CONTACT: Kind = Kind("invalidContact", 400);
pub const MALFORMED: Kind = Kind("malformed", 400);
pub const MEDIA_TYPE: Kind = Kind("malformed", 415);
pub const NOT_FOUND: Kind = Kind("malformed", 404);
pub const ORDER_NOT_READY: Kind = Kind("orderNotReady", 403);
pub const RATE_LIMITED: Kind = Kind("rateLimited", 429);
pub const REJECTED_IDENTIFIER: Kind = Kind("rejectedIdentifier", 400);
pub const SERVER_INTERNAL: Kind = Kind("serverInternal", 500);
pub const UNAUTHORIZED: Kind = Kind("unauthorized", 403);
pub const UNSUPPORTED_CONTACT: Kind = Kind("unsupportedContact", 400);
pub const UNSUPPORTED_IDENTIFIER: Kind = Kind("unsupportedIdentifier", 400);

pub enum Refusal {
    /// A response for the client, with a problem document.
    Problem(Box<Reply>),
    /// An error that is left to the server, for example because the state cannot be read or the request must
    /// be planned again.
    Rule(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Rule(error)
    }
}

impl Refusal {
    #[must_use]
    pub fn with_header(self, name: &str, value: String) -> Self {
        match self {
            Self::Problem(reply) => Self::Problem(Box::new(reply.with_header(name, value))),
            rule @ Self::Rule(_) => rule,
        }
    }
}

impl Kind {
    pub fn document(self, detail: &str) -> Value {
        json!({ "type": format!("urn:ietf:params:acme:error:{}", self.0), "detail": detail, "status": self.1 })
    }

    pub fn refuse_with(self, document: &Value) -> Refusal {
        let reply = Reply::raw("application/problem+json", document.to_string().into_bytes());
        Refusal::Problem(Box::new(Reply { status: self.1, ..reply }))
    }

    pub fn because(self, detail: &str) -> Refusal {
        self.refuse_with(&self.document(detail))
    }

    /// Converts a refusal by the engine's other rules into a problem of this type. Other errors pass through.
    pub fn of(self, error: Error) -> Refusal {
        match error {
            Error::Invalid(detail) | Error::Unresolved(detail) => self.because(&detail),
            error => Refusal::Rule(error),
        }
    }
}
