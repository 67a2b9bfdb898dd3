//! Refusals as ACME clients read them: problem documents (RFC 8555, 6.7).

use conclave_kernel::{Error, Reply};
use serde_json::{Value, json};

/// A type of problem.
#[derive(Clone, Copy)]
pub struct Kind {
    /// The last part of the type's URN.
    name: &'static str,
    /// The HTTP status of the response.
    status: u16,
}

pub const ACCOUNT_DOES_NOT_EXIST: Kind = Kind::new("accountDoesNotExist", 400);
pub const ALREADY_REPLACED: Kind = Kind::new("alreadyReplaced", 409);
pub const ALREADY_REVOKED: Kind = Kind::new("alreadyRevoked", 400);
pub const BAD_CSR: Kind = Kind::new("badCSR", 400);
pub const BAD_NONCE: Kind = Kind::new("badNonce", 400);
pub const BAD_PUBLIC_KEY: Kind = Kind::new("badPublicKey", 400);
pub const BAD_REVOCATION_REASON: Kind = Kind::new("badRevocationReason", 400);
pub const BAD_SIGNATURE_ALGORITHM: Kind = Kind::new("badSignatureAlgorithm", 400);
pub const CONFLICT: Kind = Kind::new("malformed", 409);
pub const CONNECTION: Kind = Kind::new("connection", 400);
pub const DEACTIVATED: Kind = Kind::new("unauthorized", 401);
pub const DNS: Kind = Kind::new("dns", 400);
pub const EXTERNAL_ACCOUNT_REQUIRED: Kind = Kind::new("externalAccountRequired", 401);
pub const INCORRECT_RESPONSE: Kind = Kind::new("incorrectResponse", 400);
pub const INVALID_CONTACT: Kind = Kind::new("invalidContact", 400);
pub const MALFORMED: Kind = Kind::new("malformed", 400);
pub const MEDIA_TYPE: Kind = Kind::new("malformed", 415);
pub const NOT_FOUND: Kind = Kind::new("malformed", 404);
pub const ORDER_NOT_READY: Kind = Kind::new("orderNotReady", 403);
pub const RATE_LIMITED: Kind = Kind::new("rateLimited", 429);
pub const REJECTED_IDENTIFIER: Kind = Kind::new("rejectedIdentifier", 400);
pub const SERVER_INTERNAL: Kind = Kind::new("serverInternal", 500);
pub const UNAUTHORIZED: Kind = Kind::new("unauthorized", 403);
pub const UNSUPPORTED_CONTACT: Kind = Kind::new("unsupportedContact", 400);
pub const UNSUPPORTED_IDENTIFIER: Kind = Kind::new("unsupportedIdentifier", 400);

/// Why an ACME request has failed.
pub enum Refusal {
    /// A response for the client, with a problem document.
    Problem(Box<Reply>),
    /// An error that is left to the server, for example because the state cannot be read or the request must
    /// be planned again.
    Other(Error),
}

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

impl Refusal {
    /// Returns the response with the problem document, or else the error that is left to the server.
    pub fn into_reply(self) -> Result<Reply, Error> {
        match self {
            Self::Problem(reply) => Ok(*reply),
            Self::Other(error) => Err(error),
        }
    }

    #[must_use]
    pub fn with_header(self, name: &str, value: String) -> Self {
        match self {
            Self::Problem(reply) => Self::Problem(Box::new(reply.with_header(name, value))),
            other @ Self::Other(_) => other,
        }
    }
}

impl Kind {
    const fn new(name: &'static str, status: u16) -> Self {
        Self { name, status }
    }

    pub fn document(self, detail: &str) -> Value {
        let urn = format!("urn:ietf:params:acme:error:{}", self.name);
        json!({ "type": urn, "detail": detail, "status": self.status })
    }

    pub fn refuse_with(self, document: &Value) -> Refusal {
        let reply = Reply::raw("application/problem+json", document.to_string().into_bytes());
        Refusal::Problem(Box::new(Reply { status: self.status, ..reply }))
    }

    /// Refuses a request with a problem of this type, whose message is `detail`.
    pub fn because(self, detail: &str) -> Refusal {
        self.refuse_with(&self.document(detail))
    }

    /// Converts a refusal by the engine's other rules into a problem of this type. Other errors pass through.
    pub fn wrap(self, error: Error) -> Refusal {
        match error {
            Error::Invalid(detail) | Error::Unresolved(detail) => self.because(&detail),
            error => Refusal::Other(error),
        }
    }
}
