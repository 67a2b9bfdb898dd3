//! The clients' requests and answers: the only evidence that a run is judged by.
//!
//! A history is a list of operations in any order, kept as one JSON object a line. Times are
//! microseconds of the harness's own monotonic clock since the run began, taken before a request
//! was sent and after its answer was read. An operation without a certain answer stays unknown for
//! ever: it may take effect at any time after it was sent, or never.

use serde::{Deserialize, Serialize};

use crate::access::Access;

/// One request of one client to one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client's number. A client sends one request at a time.
    pub client: u32,
    /// The number of the node that received the request.
    pub node: u32,
    pub invoked_us: u64,
    /// The time when the answer was read. For an unknown outcome: when the client gave up waiting.
    pub returned_us: u64,
    pub action: Action,
    pub outcome: Outcome,
}

/// A request. A key names a secret within the run. No two writes have the same value, so the value that a read
/// returns identifies its write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Read {
        key: String,
        freshness: Freshness,
    },
    Write {
        key: String,
        value: u64,
        /// KV v2's check-and-set: the version that must be current, or 0 if the secret must not exist yet.
        cas: Option<u64>,
        /// All repeats of one write carry the same idempotency key, and together take effect at most once.
        idempotency_key: Option<String>,
    },
    /// Deletes the newest version (KV v2), or the secret (KV v1).
    Delete {
        key: String,
    },
    /// Reverses the soft delete of one version (KV v2).
    Undelete {
        key: String,
        version: u64,
    },
    /// Permanently removes the data of one version (KV v2).
    Destroy {
        key: String,
        version: u64,
    },
    /// Reads one version by its number (KV v2). The version is recorded here, not in the answer.
    ReadVersion {
        key: String,
        version: u64,
    },
    /// Lists the names below a folder.
    List {
        folder: String,
    },
    /// An operation of access control; it has no register.
    Access(Access),
}

impl Action {
    /// Returns the key of the register that is read or changed. Lists and operations of access control have
    /// none.
    #[must_use]
    pub fn key(&self) -> Option<&str> {
        match self {
            Self::Read { key, .. }
            | Self::Write { key, .. }
            | Self::Delete { key }
            | Self::Undelete { key, .. }
            | Self::Destroy { key, .. }
            | Self::ReadVersion { key, .. } => Some(key),
            Self::List { .. } | Self::Access(_) => None,
        }
    }
}

/// The consistency that the client demanded of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Freshness {
    Linearizable,
    Stale { bound_ms: u64 },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The request was carried out, with this answer.
    Ok(Answer),
    /// The request was certainly not carried out: the server said so, or was never reached.
    Failed { status: u16 },
    /// The request may or may not have been carried out.
    Unknown,
}

/// The parts of an answer that a checker needs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// The value that a read or an unwrap returned, or `None` if there was no value.
    pub value: Option<u64>,
    /// The version that a KV v2 read or write reported.
    pub version: Option<u64>,
    /// The value of the header `X-Conclave-Index`.
    pub index: Option<u64>,
    /// For a stale read, the maximum age that the node stated for its answer.
    pub stale_for_ms: Option<u64>,
    /// The names that a list returned.
    pub names: Vec<String>,
    /// The cluster's time at a KV v2 write, in Unix milliseconds. Only set if the write cannot be a repeat.
    #[serde(default)]
    pub time_ms: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operation_is_one_line_of_json_and_comes_back() {
        let operation = Operation {
            client: 3,
            node: 1,
            invoked_us: 10,
            returned_us: 20,
            action: Action::Write {
                key: "a".to_owned(),
                value: 7,
                cas: Some(0),
                idempotency_key: Some("k".to_owned()),
            },
            outcome: Outcome::Ok(Answer { version: Some(1), index: Some(9), ..Answer::default() }),
        };
        let line = serde_json::to_string(&operation).unwrap();
        assert!(!line.contains('\n'));
        assert_eq!(serde_json::from_str::<Operation>(&line).unwrap(), operation);
    }

    #[test]
    fn what_is_asked_about_rights_has_the_same_form() {
        let line = concat!(
            r#"{"client":1,"node":0,"invoked_us":1,"returned_us":2,"#,
            r#""action":{"access":{"use_token":{"token":"t1","what":"secret"}}},"outcome":{"failed":{"status":403}}}"#,
        );
        let operation: Operation = serde_json::from_str(line).unwrap();
        assert_eq!(operation.outcome, Outcome::Failed { status: 403 });
        assert!(matches!(operation.action, Action::Access(Access::UseToken { .. })));
        assert_eq!(serde_json::to_string(&operation).unwrap(), line);
    }
}
