//! Reads from a receiver's response whether it has accepted a message, and if not, who is at fault.

use std::time::Duration;

use conclave_kernel::external_call::{ExternalResponse, ExternalResult};
use serde_json::Value;

/// The longest pause that a receiver can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3_600);
/// The error code with which Power Automate refuses all messages while a Teams workflow is off.
const WORKFLOW_IS_OFF: &str = "WorkflowTriggerIsNotEnabled";
/// Teams' retired connectors answer with status 200 when a delivery has failed. They say so only by one of
/// these texts.
const CONNECTOR_FAILURES: [&str; 2] =
    ["Webhook message delivery failed", "Microsoft Teams endpoint returned HTTP error"];

/// Why a message was not accepted.
#[derive(Clone)]
pub struct Rejection {
    /// The reason quotes neither the URL, which may be a secret, nor the response.
    pub reason: String,
    pub blame: Blame,
    /// How long the receiver has asked us to wait.
    pub retry_after: Option<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Blame {
    /// The receiver takes no message now, but may take this one later.
    Receiver,
    /// The receiver will never take this message, so it is dropped.
    Message,
    /// The HTTP status blames the message, but chats also answer with that status when they take no message at all.
    /// Only the attempt to send another message can tell which is the case.
    Unclear,
}

impl Rejection {
    /// Returns why a delivery has failed, or `None` if the message was accepted.
    pub fn of(result: &ExternalResult) -> Option<Self> {
        let response = match result {
            Ok(response) => response,
            Err(reason) => {
                return Some(Self { reason: reason.to_string(), blame: Blame::Receiver, retry_after: None });
            }
        };

        let (blame, advice) = match response.status {
            200..=299 if is_connector_failure(response) => {
                (Blame::Unclear, ", but reports that Teams has refused the message: use a Teams workflow")
            }
            200..=299 => return None,
            300..=399 => (Blame::Receiver, ", and redirects are not followed"),
            400 if is_workflow_off(response) => {
                (Blame::Receiver, ", because its workflow is turned off: turn it on in Power Automate")
            }
            400 | 422 => (Blame::Unclear, ": check its format and its URL"),
            401 | 403 => (Blame::Receiver, ": check its URL, and its token or headers"),
            404 | 410 => (Blame::Receiver, ": check its URL"),
            413 => (Blame::Message, ": the message is too large for it"),
            _ => (Blame::Receiver, ""),
        };

        Some(Self {
            reason: format!("it answered with status {}{advice}", response.status),
            blame,
            retry_after: response.retry_after.map(|pause| pause.min(RETRY_AFTER_MAX)),
        })
    }
}

fn is_connector_failure(response: &ExternalResponse) -> bool {
    CONNECTOR_FAILURES.iter().any(|text| response.body.starts_with(text.as_bytes()))
}

fn is_workflow_off(response: &ExternalResponse) -> bool {
    let body = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
    body["error"]["code"] == WORKFLOW_IS_OFF
}
