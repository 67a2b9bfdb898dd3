//! Google's error codes, with their numbers in gRPC and their statuses in REST.

use std::fmt::Display;

use conclave_kernel::Error;

use crate::cloud::Refusal;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code {
    pub name: &'static str,
    pub number: u16,
    pub status: u16,
}

impl Code {
    pub const INVALID_ARGUMENT: Self = Self { name: "INVALID_ARGUMENT", number: 3, status: 400 };
    pub const DEADLINE_EXCEEDED: Self = Self { name: "DEADLINE_EXCEEDED", number: 4, status: 504 };
    pub const NOT_FOUND: Self = Self { name: "NOT_FOUND", number: 5, status: 404 };
    pub const ALREADY_EXISTS: Self = Self { name: "ALREADY_EXISTS", number: 6, status: 409 };
    pub const PERMISSION_DENIED: Self = Self { name: "PERMISSION_DENIED", number: 7, status: 403 };
    pub const RESOURCE_EXHAUSTED: Self = Self { name: "RESOURCE_EXHAUSTED", number: 8, status: 429 };
    pub const FAILED_PRECONDITION: Self = Self { name: "FAILED_PRECONDITION", number: 9, status: 400 };
    pub const UNIMPLEMENTED: Self = Self { name: "UNIMPLEMENTED", number: 12, status: 501 };
    pub const INTERNAL: Self = Self { name: "INTERNAL", number: 13, status: 500 };
    pub const UNAVAILABLE: Self = Self { name: "UNAVAILABLE", number: 14, status: 503 };
    pub const UNAUTHENTICATED: Self = Self { name: "UNAUTHENTICATED", number: 16, status: 401 };

    /// All codes. If two have the same status, the more general one comes first.
    const ALL: [Self; 11] = [
        Self::INVALID_ARGUMENT,
        Self::DEADLINE_EXCEEDED,
        Self::NOT_FOUND,
        Self::ALREADY_EXISTS,
        Self::PERMISSION_DENIED,
        Self::RESOURCE_EXHAUSTED,
        Self::FAILED_PRECONDITION,
        Self::UNIMPLEMENTED,
        Self::INTERNAL,
        Self::UNAVAILABLE,
        Self::UNAUTHENTICATED,
    ];

    /// Finds the code for a refusal by its name, or else by its status.
    pub fn of(refusal: &Refusal) -> Self {
        let named = Self::ALL.into_iter().find(|code| code.name == refusal.code);
        let general = if refusal.status < 500 { Self::INVALID_ARGUMENT } else { Self::INTERNAL };
        named.or_else(|| Self::ALL.into_iter().find(|code| code.status == refusal.status)).unwrap_or(general)
    }

    pub fn error(self, message: impl Display) -> Error {
        Refusal::error(self.status, self.name, message)
    }
}

pub(super) fn invalid(message: impl Display) -> Error {
    Code::INVALID_ARGUMENT.error(message)
}

/// Converts a JSON error without the parser's own message, which may quote a value.
pub(super) fn malformed_json(error: serde_json::Error) -> Error {
    let why = if error.to_string().starts_with("unknown field") {
        "it has a field that is unknown or not supported"
    } else if error.is_data() {
        "a field has the wrong type or form"
    } else {
        "it is not JSON"
    };
    invalid(format!("Invalid JSON payload received: {why}."))
}

/// Refuses an etag that differs from the current one. An empty etag skips the check.
pub(super) fn check_etag(given: &str, current: &str) -> Result<(), Error> {
    if given.is_empty() || given.trim_matches('"') == current.trim_matches('"') {
        return Ok(());
    }
    Err(Code::FAILED_PRECONDITION
        .error("The etag provided in the request does not match the resource's current etag. Read it again."))
}
