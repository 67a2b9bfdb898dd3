//! Every way a request can fail, and the one place where a failure becomes a status, a code and an error message.

mod start;

use std::time::Duration;

use conclave_kernel::{Error, Message, Operation};
use conclave_proto::error_code::ErrorCode;

pub use self::start::StartError;
use crate::disk::Shortage;

/// How soon a client may try again when the cluster has no leader.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// The text that clients look for in a refusal of status 403.
const DENIED: &str = "permission denied";
const NOT_ALLOWED: &str = "the token's policies do not allow this";
const UNRECORDED: &str = "no required audit device of this node accepts records, so nothing was done: see the node's log, or use \
                          another node. If its disk is full, free some space. If a collector is gone for good, \
                          restart one node with --audit-file=audit.log, and run \
                          'conclave audit disable NAME' at that node";
/// Status of a node that was removed from its cluster, as Vault's clients know it.
pub const STATUS_REMOVED: u16 = conclave_proto::wire::STATUS_REMOVED;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// The error of a rule.
    Rule(Error),
    /// The caller is not authorized. The reason is not disclosed.
    Denied,
    /// No token came with the request.
    NoToken,
    /// The token does not exist, has expired, is not valid for the client's address, or its entity is
    /// disabled. The response does not say which, so that a client that found a token does not learn where it
    /// could be used.
    TokenNotValid,
    /// The node has no leader and does not accept the token. No other token can be obtained until there is a leader.
    NoTokenForOutage,
    /// The token's policies do not allow it. The message must not depend on whether anything exists at the
    /// path.
    NotAllowed {
        operation: Operation,
        path: Box<str>,
        /// What to do, in the terms of the caller's project. The advice has a code if the caller can request access.
        advice: Option<Message>,
    },
    NoRoute {
        path: String,
    },
    /// No mount serves the path. The response is the same as for a caller who may not see the mount.
    NoMountToSee {
        path: String,
        advice: Option<Box<str>>,
    },
    Unsupported,
    TooLarge(String),
    /// The request's body did not arrive in time.
    TooSlow {
        waited: Duration,
    },
    UnsupportedMediaType(String),
    NotInitialized,
    /// This member has just started and does not take part yet. It is still checking its data with the other members.
    Starting,
    AlreadyInitialized,
    Sealed,
    /// This node has joined, but has not received the cluster's state yet, so there is nothing to unseal.
    AwaitingState,
    /// A snapshot is being restored, or a restore was interrupted.
    Restoring,
    /// This node is not a member any more.
    Fenced,
    /// This member has lost its data or must not use it, and does not take part. The message says why.
    Rejoining(String),
    /// No leader was found within the time a request waits.
    NoLeader {
        waited: Duration,
    },
    /// There is a leader, but the request was not processed within the time a request waits.
    OutOfTime {
        waited: Duration,
    },
    /// A linearizable answer could not be proven in time.
    NoQuorum {
        waited: Duration,
    },
    /// A stale answer would be older than the caller allows.
    TooStale {
        age: Option<Duration>,
        bound: Duration,
    },
    /// The change may have been made or may still be made.
    Unknown,
    /// A change of the cluster has begun, and is not complete.
    Pending(String),
    /// A rate limit refuses the request.
    RateLimited {
        path: String,
        retry_after: Duration,
    },
    /// Too many requests of the kind that `requests` describes are waiting, and this caller has sent most of them.
    Throttled {
        requests: &'static str,
    },
    /// The caller or the node has as many requests with guarded keys open as it may. The message says which.
    TooManyStreams(String),
    /// No audit device took the request's record, so nothing was done.
    Unrecorded,
    /// No audit device took the response's record, so the response is withheld.
    AnswerUnrecorded,
    /// The write was refused for lack of disk space. The text says which writes are being refused.
    NoSpace(Shortage),
    /// The node cannot take the request now, mostly because too much is waiting.
    Overloaded(String),
    /// The leader has refused a forwarded request.
    Forwarded {
        status: u16,
        code: ErrorCode,
        messages: Vec<String>,
    },
    /// The node is stopping.
    Stopping,
    /// The message is safe to show; the cause is in the log under the request's id.
    Internal(String),
}

impl Failure {
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::Rule(Error::invalid(message))
    }

    /// See [`Error::coded`].
    pub fn coded(code: ErrorCode, message: impl Into<String>) -> Self {
        Self::Rule(Error::coded(code, message))
    }

    /// An internal error of this node. The error's text never contains a value or a key.
    pub fn internal(error: impl std::fmt::Display) -> Self {
        Self::Internal(error.to_string())
    }

    pub fn status(&self) -> u16 {
        match self {
            Self::Rule(Error::Invalid(_)) | Self::AlreadyInitialized => 400,
            Self::Rule(Error::Denied | Error::BadToken | Error::Refused(_))
            | Self::Denied
            | Self::NoToken
            | Self::TokenNotValid
            | Self::NoTokenForOutage
            | Self::NotAllowed { .. }
            | Self::NoMountToSee { .. } => 403,
            Self::Rule(Error::NotFound) | Self::NoRoute { .. } => 404,
            Self::Rule(Error::Unsupported) | Self::Unsupported => 405,
            Self::TooSlow { .. } => 408,
            Self::Rule(Error::TooLarge(_)) | Self::TooLarge(_) => 413,
            Self::UnsupportedMediaType(_) => 415,
            Self::RateLimited { .. }
            | Self::Throttled { .. }
            | Self::TooManyStreams(_)
            | Self::Rule(Error::LeaseQuota { .. }) => 429,

            Self::Rule(Error::Corrupt(_) | Error::View(_) | Error::Unresolved(_)) | Self::Internal(_) => 500,
            Self::Rule(Error::Upstream(_)) => 502,
            Self::NotInitialized
            | Self::Starting
            | Self::Sealed
            | Self::AwaitingState
            | Self::NoLeader { .. }
            | Self::OutOfTime { .. }
            | Self::NoQuorum { .. }
            | Self::TooStale { .. }
            | Self::Overloaded(_)
            | Self::Restoring
            | Self::Rejoining(_)
            | Self::Unrecorded
            | Self::Stopping => 503,
            // "Gateway timeout": the outcome is unknown, and clients must not take this for a refusal.
            Self::Unknown | Self::Pending(_) | Self::AnswerUnrecorded => 504,
            Self::NoSpace(_) => 507,

            Self::Fenced => STATUS_REMOVED,
            Self::Forwarded { status, .. } => *status,
        }
    }

    /// Returns the code by which clients tell failures with the same status apart.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Rule(error) => error.code(),
            Self::Forwarded { code, .. } => *code,
            Self::NoToken => ErrorCode::NoToken,
            Self::TokenNotValid => ErrorCode::InvalidToken,
            Self::NotAllowed { advice, .. } => {
                advice.as_ref().and_then(Message::code).unwrap_or(ErrorCode::NotAllowed)
            }
            Self::NoRoute { .. } => ErrorCode::NoRoute,
            Self::Sealed | Self::AwaitingState => ErrorCode::Sealed,
            Self::NoLeader { .. } | Self::NoQuorum { .. } => ErrorCode::NoLeader,
            _ => ErrorCode::from_status(self.status()),
        }
    }

    /// Returns which of the node's limits caused this failure, as a label for metrics.
    pub fn bound(&self) -> Option<&'static str> {
        match self {
            Self::TooLarge(_) | Self::Rule(Error::TooLarge(_)) => Some("size"),
            Self::TooSlow { .. }
            | Self::NoLeader { .. }
            | Self::OutOfTime { .. }
            | Self::NoQuorum { .. }
            | Self::Unknown => Some("time"),
            Self::Overloaded(_) | Self::Throttled { .. } => Some("load"),
            Self::NoSpace(_) => Some("disk"),
            _ => None,
        }
    }

    /// Whether this is a denial of the caller's token, credentials or rights. A rule's refusal with a message
    /// of its own is none.
    pub fn is_denial(&self) -> bool {
        matches!(
            self,
            Self::Rule(Error::Denied)
                | Self::Denied
                | Self::NoToken
                | Self::TokenNotValid
                | Self::NoTokenForOutage
                | Self::NotAllowed { .. }
        )
    }

    /// Returns the messages for the response's `errors` list. The list is empty if nothing exists at the
    /// path, as in Vault. Clients look for the words "permission denied", so any advice is a separate
    /// message.
    pub fn messages(&self) -> Vec<String> {
        let message = match self {
            Self::Rule(Error::NotFound) => return Vec::new(),
            Self::Forwarded { messages, .. } => return messages.clone(),
            Self::NoToken | Self::TokenNotValid | Self::NoTokenForOutage | Self::NotAllowed { .. } => {
                return vec![DENIED.to_owned(), self.help()];
            }
            Self::Rule(Error::LeaseQuota { path, .. }) => {
                format!("request path {path:?}: lease count quota exceeded")
            }
            Self::Rule(error) => error.to_string(),
            Self::Denied => DENIED.to_owned(),
            Self::RateLimited { path, .. } => format!("request path {path:?}: rate limit quota exceeded"),
            Self::Throttled { requests } => format!(
                "this node is saturated, and too many {requests} of this client are waiting: send fewer at once, and \
                 try again in a moment"
            ),
            Self::NoRoute { path } => format!("no handler for route \"{path}\". route entry not found."),
            Self::NoMountToSee { path, advice } => return preflight_messages(path, advice.as_deref()),
            Self::Unsupported => "unsupported operation".to_owned(),
            Self::TooLarge(message)
            | Self::UnsupportedMediaType(message)
            | Self::Overloaded(message)
            | Self::TooManyStreams(message)
            | Self::Pending(message)
            | Self::Internal(message) => message.clone(),
            Self::TooSlow { waited } => {
                format!("the request's body did not arrive within {} s", waited.as_secs())
            }

            // The node's own condition keeps it from serving.
            Self::NotInitialized => {
                "this node does not belong to a cluster yet: run 'conclave operator init' here, or join it \
                 to a cluster with 'conclave join'"
                    .to_owned()
            }
            Self::Starting => "this node has just started and is looking for the other members: try \
                               again in a moment, or use another node"
                .to_owned(),
            Self::AlreadyInitialized => "Vault is already initialized".to_owned(),
            Self::Sealed => "Vault is sealed: this Conclave node needs 'conclave operator unseal'".to_owned(),
            Self::AwaitingState => {
                "Vault is sealed: this new node has not received the data yet: use another node".to_owned()
            }
            Self::Fenced => "this node was removed from its cluster and no longer serves requests: use \
                             another node, or join it again with 'conclave join'"
                .to_owned(),
            Self::Rejoining(reason) => {
                format!("this node is waiting to be readmitted to its cluster, use another node: {reason}")
            }

            // The cluster has not answered in time.
            Self::NoLeader { waited } => format!(
                "no leader can be reached (waited {} ms): a majority of the nodes must be running and \
                 reachable from this node",
                waited.as_millis()
            ),
            Self::OutOfTime { waited } => format!(
                "the cluster is overloaded: the request was not processed within {} ms. Nothing was changed: \
                 try again",
                waited.as_millis()
            ),
            Self::NoQuorum { waited } => format!(
                "this node's state could not be confirmed as the newest (waited {} ms): no majority answers, \
                 or this node is still catching up",
                waited.as_millis()
            ),
            Self::TooStale { age, bound } => too_stale(*age, *bound),
            Self::Unknown => {
                "the leader was lost or the request timed out while the change was in progress: \
                              it may or may not have been made. Read it back, or repeat changes safely with \
                              'X-Conclave-Idempotency-Key'"
                    .to_owned()
            }

            Self::NoSpace(shortage) => {
                format!("{}. Nothing was changed. {}", shortage.describe(), shortage.remedy())
            }
            Self::Unrecorded => UNRECORDED.to_owned(),
            Self::AnswerUnrecorded => "no required audit device of this node accepted the record of the \
                                       response, which is withheld: the change may have been made. See the \
                                       node's log; read it back, or repeat changes safely with \
                                       'X-Conclave-Idempotency-Key'"
                .to_owned(),
            Self::Restoring => {
                "a snapshot is being restored: try again when that is done. If it was interrupted, run \
                                'conclave operator snapshot restore' again"
                    .to_owned()
            }
            Self::Stopping => "this node is stopping: use another node".to_owned(),
        };
        vec![message]
    }

    /// Advice for the caller about a denial.
    fn help(&self) -> String {
        match self {
            Self::NoToken => "the request has no token: log in with 'conclave login', or send a token in \
                              X-Vault-Token (VAULT_TOKEN)"
                .to_owned(),
            Self::TokenNotValid => {
                // Vault Agent logs in again only if the message contains "invalid token".
                "invalid token: it has expired, was revoked, or is not valid here: log in again".to_owned()
            }
            Self::NoTokenForOutage => "nobody can log in without a leader: set VAULT_TOKEN to a token that was valid when this \
                 node last had one, and has no limit of uses. If there is none, stop the nodes, and use 'conclave operator recover -data-dir=DIR'"
                .to_owned(),
            Self::NotAllowed { advice: Some(advice), .. } => format!("{NOT_ALLOWED}: {advice}"),
            Self::NotAllowed { operation, path, advice: None } => {
                let flag = match operation {
                    Operation::Read => "",
                    // Suggest `write`, because naming `create` or `update` would reveal whether the record exists.
                    Operation::Write => " -operation=write",
                    Operation::Patch => " -operation=patch",
                    Operation::Delete => " -operation=delete",
                    Operation::List => " -operation=list",
                    Operation::Scan => " -operation=scan",
                };

                let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_.:@+,=".contains(c);
                let path = if path.chars().all(is_plain) { &**path } else { "PATH" };
                format!("{NOT_ALLOWED}: 'conclave policy explain{flag} {path}' shows why")
            }
            _ => String::new(),
        }
    }

    /// Returns how long the client should wait before it tries again, or `None` if waiting does not help.
    pub fn retry_after(&self) -> Option<Duration> {
        if let Self::RateLimited { retry_after, .. } = self {
            // The header has whole seconds, so round up: a client that waits that long must not be refused
            // again.
            return Some(Duration::from_secs(retry_after.as_secs() + 1));
        }
        if matches!(
            self,
            Self::Throttled { .. } | Self::TooManyStreams(_) | Self::Forwarded { status: 429, .. }
        ) {
            return Some(RETRY_AFTER);
        }

        let needs_operator = matches!(self, Self::Sealed | Self::NotInitialized);
        (self.status() == 503 && !needs_operator).then_some(RETRY_AFTER)
    }

    /// Whether this is a fault of the node, whose cause operators should see in the log.
    pub fn is_fault(&self) -> bool {
        matches!(self, Self::Internal(_) | Self::Rule(Error::Corrupt(_) | Error::View(_)))
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Rule(error @ (Error::NotFound | Error::LeaseQuota { .. })) => write!(f, "{error}"),
            // Paths are secret: the client may see its own, a log may not.
            Self::NotAllowed { .. } => f.write_str(DENIED),
            Self::NoRoute { .. } | Self::NoMountToSee { .. } => f.write_str("no such path"),
            Self::RateLimited { .. } => f.write_str("rate limit quota exceeded"),
            failure => f.write_str(&failure.messages().join(": ")),
        }
    }
}

impl std::error::Error for Failure {}

impl From<conclave_schema::Invalid> for Failure {
    fn from(invalid: conclave_schema::Invalid) -> Self {
        Error::from(invalid).into()
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Rule(error)
    }
}

impl From<conclave_kernel::view::ViewError> for Failure {
    fn from(error: conclave_kernel::view::ViewError) -> Self {
        Self::Rule(Error::View(error))
    }
}

/// Returns Vault's message for a mount that the caller cannot see, followed by any advice.
fn preflight_messages(path: &str, advice: Option<&str>) -> Vec<String> {
    let refusal = format!(
        "preflight capability check returned 403, please ensure client's policies grant access to path \"{path}/\""
    );
    std::iter::once(refusal).chain(advice.map(str::to_owned)).collect()
}

fn too_stale(age: Option<Duration>, bound: Duration) -> String {
    match age {
        _ if bound.is_zero() => "this node is cut off from its cluster, and serves no stale reads: ask another node. An \
            operator can allow them with stale_max_s"
            .to_owned(),
        Some(age) => format!(
            "this node's state may be {} ms old, more than the {} ms that X-Conclave-Max-Stale and this node's stale_max_s allow",
            age.as_millis(),
            bound.as_millis()
        ),
        None => "this node has not yet caught up with the cluster since it started, so the age of its state is not known"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_at_a_path_is_404_with_an_empty_list() {
        let failure = Failure::from(Error::NotFound);
        assert_eq!((failure.status(), failure.messages()), (404, vec![]));
    }

    #[test]
    fn an_unknown_fate_is_never_called_a_refusal() {
        assert_eq!(Failure::Unknown.status(), 504);
        assert!(Failure::Unknown.messages()[0].contains("may or may not"));
    }

    #[test]
    fn a_denial_keeps_the_words_that_clients_look_for_and_says_what_to_do() {
        let not_allowed =
            |operation, path: &str| Failure::NotAllowed { operation, path: path.into(), advice: None };
        for (failure, help) in [
            (Failure::NoToken, "conclave login"),
            (Failure::TokenNotValid, "log in again"),
            (Failure::TokenNotValid, "invalid token"),
            (not_allowed(Operation::Read, "a/b"), "'conclave policy explain a/b'"),
            (not_allowed(Operation::Write, "a/b"), "'conclave policy explain -operation=write a/b'"),
            (not_allowed(Operation::List, "a/b; c"), "'conclave policy explain -operation=list PATH'"),
        ] {
            let told = failure.messages();
            assert_eq!((failure.status(), told[0].as_str()), (403, "permission denied"));
            assert!(told[1].contains(help) && failure.is_denial(), "{told:?}");
        }
        let logged = not_allowed(Operation::Read, "canary").to_string();
        assert!(!logged.contains("canary"), "paths are not for logs");
    }

    #[test]
    fn waiting_for_a_leader_is_said_with_a_time_to_retry() {
        let failure = Failure::NoLeader { waited: Duration::from_secs(5) };
        assert_eq!(failure.status(), 503);
        assert_eq!(failure.retry_after(), Some(Duration::from_secs(1)));
        assert!(failure.messages()[0].contains("5000 ms"));
    }

    #[test]
    fn a_rate_limit_is_logged_as_such_without_its_path() {
        let failure = Failure::RateLimited { path: "canary".to_owned(), retry_after: Duration::ZERO };
        assert_eq!(failure.to_string(), "rate limit quota exceeded");
    }
}
