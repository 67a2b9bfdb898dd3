//! The stable codes of errors, which nodes send in the header [`HEADER_ERROR`](crate::wire::HEADER_ERROR).
//!
//! A code keeps its name and its meaning in all later releases. The manual's `reference/errors.md` lists them.

use crate::wire::STATUS_REMOVED;

/// A family of codes, for callers that need no finer distinction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ErrorKind {
    /// The request is wrong, or does not fit the present state.
    Invalid,
    /// The caller is not known, or not allowed.
    Denied,
    /// There is nothing at the path, or there is no such route.
    Missing,
    /// The path does not support the operation.
    Unsupported,
    TooLarge,
    /// The caller must send fewer requests. Nothing was changed.
    RateLimited,
    /// The node cannot serve at present. Nothing was changed.
    Unavailable,
    /// The node has failed while it worked on the request.
    Internal,
    /// Another system, such as a database, has failed.
    Upstream,
    /// The change may have been made, or may still be made.
    Unknown,
}

impl ErrorKind {
    /// Whether the API has examined and refused the request, so that the same request would get the same error again.
    pub fn is_refusal(self) -> bool {
        match self {
            Self::Invalid | Self::Denied | Self::Missing | Self::Unsupported | Self::TooLarge => true,
            Self::RateLimited | Self::Unavailable | Self::Internal | Self::Upstream | Self::Unknown => false,
        }
    }
}

/// Declares each code once, with its name in the header and its kind.
macro_rules! error_codes {
    ($($(#[$doc:meta])* $code:ident = $name:literal in $kind:ident,)*) => {
        /// The reason of an error.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum ErrorCode {
            $($(#[$doc])* $code,)*
        }

        impl ErrorCode {
            pub const ALL: &[Self] = &[$(Self::$code,)*];

            /// The value of the header.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$code => $name,)*
                }
            }

            pub fn kind(self) -> ErrorKind {
                match self {
                    $(Self::$code => ErrorKind::$kind,)*
                }
            }
        }
    };
}

error_codes! {
    /// The request is invalid, for a reason that has no code of its own.
    Invalid = "invalid" in Invalid,
    /// The request names a role, key, lease or other item that does not exist.
    UnknownItem = "unknown_item" in Invalid,
    /// The write must name the version that it replaces.
    CasRequired = "cas_required" in Invalid,
    /// The version that the write names is not the current one.
    CasMismatch = "cas_mismatch" in Invalid,
    /// A reference in the secret cannot be resolved.
    BrokenReference = "broken_reference" in Invalid,
    /// The references in the secret exceed a limit.
    ReferenceLimit = "reference_limit" in Invalid,
    /// The custom metadata exceeds a limit, or has a forbidden character.
    InvalidMetadata = "invalid_metadata" in Invalid,
    /// The change would remove the last administrator. It can be forced.
    LastAdministrator = "last_administrator" in Invalid,
    /// The change would keep a service from starting. It can be forced.
    LocksOutServices = "locks_out_services" in Invalid,
    /// The change would do other harm. It can be forced.
    ForceRequired = "force_required" in Invalid,
    /// The request was a dry run, which has found no harm.
    DryRun = "dry_run" in Invalid,
    /// The request asks for a dry run, and has none. Nothing is known about its harms.
    NoDryRun = "no_dry_run" in Invalid,
    /// The user has not approved the device login yet.
    LoginPending = "login_pending" in Invalid,
    /// As `LoginPending`, and the client must poll less often.
    LoginSlowDown = "login_slow_down" in Invalid,
    /// The login's JWT is meant for another audience.
    InvalidAudience = "invalid_audience" in Invalid,
    /// The operation is not possible with a batch token.
    BatchToken = "batch_token" in Invalid,
    /// The key has no private part.
    PublicKeyOnly = "public_key_only" in Invalid,
    /// The request needs another system, which the rehearsal of an import does not call.
    Rehearsal = "rehearsal" in Invalid,
    /// An imported item or a new audit device cannot be created, because another one has its name or its ID.
    InUse = "in_use" in Invalid,
    /// The idempotency key was used for another request.
    IdempotencyKeyReused = "idempotency_key_reused" in Invalid,

    /// Permission is denied, for a reason that is not disclosed or has no code of its own.
    Denied = "denied" in Denied,
    /// The request has no token.
    NoToken = "no_token" in Denied,
    /// The caller's token has expired, was revoked, or is not valid here.
    InvalidToken = "invalid_token" in Denied,
    /// The caller's token is valid, and its policies do not allow the request.
    NotAllowed = "not_allowed" in Denied,
    /// As `NotAllowed`, and the caller can request access.
    AccessRequired = "access_required" in Denied,
    /// The caller may read the secret, but not a secret that it refers to.
    ReferenceDenied = "reference_denied" in Denied,
    /// The token that the request asks about does not exist.
    UnknownToken = "unknown_token" in Denied,
    /// The passcode of a second factor is wrong.
    WrongPasscode = "wrong_passcode" in Denied,
    /// The passcode was right, and has been used already.
    UsedPasscode = "used_passcode" in Denied,
    /// There were too many wrong passcodes, so none is checked for a while.
    TooManyPasscodes = "too_many_passcodes" in Denied,
    /// The login needs a second factor, and the user has not set one up.
    NoSecondFactor = "no_second_factor" in Denied,

    /// Nothing is stored at the path.
    NotFound = "not_found" in Missing,
    /// No mount or route serves the path.
    NoRoute = "no_route" in Missing,
    Unsupported = "unsupported" in Unsupported,
    TooLarge = "too_large" in TooLarge,
    RateLimited = "rate_limited" in RateLimited,

    /// The node cannot serve, for a reason that has no code of its own.
    Unavailable = "unavailable" in Unavailable,
    Sealed = "sealed" in Unavailable,
    /// The node reaches no leader or no majority. It may still answer stale reads.
    NoLeader = "no_leader" in Unavailable,
    NoSpace = "no_space" in Unavailable,
    /// The node was removed from its cluster.
    Removed = "removed" in Unavailable,
    /// The server lacks the feature.
    NotImplemented = "not_implemented" in Unavailable,

    Internal = "internal" in Internal,
    /// As `UnknownItem`, where Vault reports that as an internal error.
    Unresolved = "unresolved" in Internal,
    Upstream = "upstream" in Upstream,
    /// Another system has not responded, and may have acted. An idempotency key does not make a retry safe.
    UpstreamUnknown = "upstream_unknown" in Upstream,
    OutcomeUnknown = "outcome_unknown" in Unknown,
}

impl ErrorCode {
    /// Parses the value of the header. Returns `None` for a code of a later release.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|code| code.name() == name)
    }

    /// Returns the general code of a status, for an error that has no code of its own.
    pub fn from_status(status: u16) -> Self {
        match status {
            401 | 403 => Self::Denied,
            404 => Self::NotFound,
            405 => Self::Unsupported,
            // Vault responds with 412 while a node has not caught up with the client's last write.
            408 | 412 | 503 => Self::Unavailable,
            413 => Self::TooLarge,
            429 => Self::RateLimited,
            400..=499 => Self::Invalid,
            501 => Self::NotImplemented,
            502 => Self::Upstream,
            504 => Self::OutcomeUnknown,
            507 => Self::NoSpace,
            STATUS_REMOVED => Self::Removed,
            _ => Self::Internal,
        }
    }

    /// Whether the item that the request is about does not exist, whichever status the route reports that with.
    pub fn is_absent(self) -> bool {
        self.kind() == ErrorKind::Missing
            || matches!(self, Self::UnknownItem | Self::UnknownToken | Self::Unresolved)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_code_has_its_own_name_and_a_row_in_the_manual() {
        let manual = include_str!("../../node/docs/reference/errors.md");
        for code in ErrorCode::ALL {
            assert_eq!(ErrorCode::parse(code.name()), Some(*code));
            assert!(manual.contains(&format!("\n| `{}` |", code.name())), "{code:?}");
        }
        assert_eq!(manual.matches("\n| `").count(), ErrorCode::ALL.len());
    }
}
