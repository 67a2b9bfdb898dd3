//! Decides which requests are those of [`Strangers`](crate::audit::Strangers), who get only a share of the audit log.
//!
//! A login is a stranger's request until it succeeds. If the share is used up, it is recorded after its effect, but
//! still before its answer. So a flood neither hides a login nor prevents one.

use std::sync::atomic::Ordering;
use std::time::Instant;

use conclave_system::audit::AuditedRequest;
use serde_json::json;

use super::Trace;
use crate::audit::{AuditLog, STRANGER_RECORD_BYTES_MAX};
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Call, Service};

/// The path in the record that counts the requests which were left out.
const OMITTED_PATH: &str = "sys/audit-omitted";

impl Trace {
    /// Returns the size limit of the record before the request's effect, or `None` if there is no room for it.
    pub(super) fn first_bytes_max(&self, audit_log: &AuditLog) -> Option<usize> {
        if self.has_caller() {
            return Some(usize::MAX);
        }
        let has_room = self.has_strangers_room.get_or_init(|| audit_log.admits_stranger(&self.devices));
        has_room.then_some(STRANGER_RECORD_BYTES_MAX)
    }

    /// Returns the size limit of the records with the answer. Counts the request instead if there is no room for them.
    pub(super) fn last_bytes_max(&self, audit_log: &AuditLog, call: &Call, answer: &Answer) -> Option<usize> {
        if self.has_caller() || self.is_proven_by(call, answer) {
            if self.has_strangers_room.get() == Some(&true) {
                audit_log.strangers.give_back();
            }
            return Some(usize::MAX);
        }

        let bytes_max = self.first_bytes_max(audit_log);
        if bytes_max.is_none() {
            audit_log.strangers.omit();
        }
        bytes_max
    }

    fn has_caller(&self) -> bool {
        self.seen.lock().as_ref().is_some_and(|seen| seen.caller.is_some())
    }

    /// Whether the answer shows that a caller whom this node does not know had a credential.
    fn is_proven_by(&self, call: &Call, answer: &Answer) -> bool {
        if answer.status >= 400 {
            return false;
        }

        let is_open = self.open || self.seen.lock().as_ref().is_some_and(|seen| seen.proves_identity_in_body);
        if !is_open || answer.granted.is_some() || answer.is_pending_login() {
            return true;
        }
        // Anybody may begin a login. Other changes without a token need a key share, an invitation or the like.
        call.changes() && self.may_have_effect.load(Ordering::Relaxed) && !self.is_login()
    }
}

impl Service {
    /// Records how many requests of strangers were left out, if that is due.
    pub async fn record_omitted(&self) {
        let Some(requests) = self.node.audit().strangers.take_report(Instant::now()) else { return };
        tracing::warn!(requests, "requests without a valid token were counted instead of recorded");

        let asked = AuditedRequest {
            id: &uuid::Uuid::new_v4().to_string(),
            operation: "update",
            path: OMITTED_PATH,
            task: Some("counting"),
            ..AuditedRequest::default()
        };
        let answer = Answer::data(&json!({ "requests": requests }), Shape::Envelope).erase_type();
        let _logged_above = self.record_both(&asked, &answer).await;
    }
}
