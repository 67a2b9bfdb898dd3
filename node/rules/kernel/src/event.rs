//! How engines describe changes, for events.
//!
//! An engine derives most events from the changed record. Where the record does not show what happened, as
//! with a patch, the transaction also writes an [`Announcement`]: a short-lived record that describes the
//! event.

use conclave_proto::glob::matches_glob;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::crypto::Kind;
use crate::error::Error;
use crate::stored;

/// The path of announcements below their mount. No record of an engine has such a name.
pub const ANNOUNCEMENTS: &str = "/events";
/// How long an announcement is stored, in milliseconds. It only has to last until it is applied.
const ANNOUNCEMENT_MS: u64 = 60_000;

/// A record of an engine that was written or deleted.
pub struct ChangedRecord<'r> {
    pub kind: Kind,
    /// The record's path below the mount.
    pub path: &'r str,
    pub before: Option<&'r [u8]>,
    pub after: Option<&'r [u8]>,
}

/// An engine's description of a change, from which an event is built.
#[derive(Debug, PartialEq, Eq)]
pub struct ChangeEvent {
    /// Vault's name for the event, such as `kv-v2/data-write`.
    pub event_type: &'static str,
    /// The path, below the mount, of a request that makes such a change.
    pub path: String,
    /// The path, below the mount, at which the secret is read.
    pub data_path: String,
    /// The current and the oldest version, where there are versions.
    pub versions: Option<(u64, u64)>,
}

/// A complete event, as it is stored in a record. All fields but `name` are those of [`ChangeEvent`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Announcement {
    pub event_type: String,
    pub path: String,
    pub data_path: String,
    pub versions: Option<(u64, u64)>,
    /// The name of the role or connection that the event is about.
    pub name: Option<String>,
}

impl Announcement {
    /// Publishes the event when `txn` is applied.
    pub fn put(&self, ctx: &mut Context<'_>, txn: &mut Txn, mount_uuid: &str) -> Result<(), Error> {
        let key = ctx.barrier.key(Kind::EngineMoment, [mount_uuid, ANNOUNCEMENTS, &self.event_type]);
        let expires_at_ms = ctx.now_ms.saturating_add(ANNOUNCEMENT_MS);
        stored::put(ctx, txn, &key, &format!("{mount_uuid}/{ANNOUNCEMENTS}"), self, expires_at_ms)
    }
}

impl From<ChangeEvent> for Announcement {
    fn from(ChangeEvent { event_type, path, data_path, versions }: ChangeEvent) -> Self {
        Self { event_type: event_type.to_owned(), path, data_path, versions, name: None }
    }
}

/// A pattern of event types: `*` stands for any text, as in `kv*` or `kv-v2/data-*`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypePattern(String);

impl TypePattern {
    pub fn new(pattern: &str) -> Self {
        Self(pattern.to_owned())
    }

    pub fn text(&self) -> &str {
        &self.0
    }

    pub fn matches(&self, event_type: &str) -> bool {
        matches_glob(&self.0, event_type)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_types() {
        let matches = |pattern: &str, event_type: &str| TypePattern::new(pattern).matches(event_type);
        for pattern in
            ["*", "kv*", "kv-v2/*", "kv-v2/data-*", "*/data-write", "kv-v2/data-write", "k*2*write"]
        {
            assert!(matches(pattern, "kv-v2/data-write"), "{pattern}");
        }
        for pattern in ["", "kv", "kv-v1*", "data-write", "*data", "kv-v2/data-write/", "*write*write"] {
            assert!(!matches(pattern, "kv-v2/data-write"), "{pattern}");
        }
    }
}
