//! Counts audited requests for their clients: those with a valid token, and those that were refused. Alerts are
//! raised from these counts.

use conclave_access::token::{self, TOKEN_BYTES_MAX};
use conclave_api::teams::ENVIRONMENT_PATH;
use conclave_kernel::Operation;
use conclave_kernel::backend::read_rights::{TargetRead, targets_json};

use super::Trace;
use crate::audit::{Observed, RequestKind, Sender};
use crate::membership::progress::REQUEST_ID_PREFIX;
use crate::node::Node;
use crate::pipeline::answer::Answer;
use crate::pipeline::call::Call;

/// Reads below these paths are not counted as reads of secrets: they hold no secrets of others, and clients
/// read them all the time.
const WITHOUT_SECRETS: [&str; 4] = ["auth/", "sys/", "identity/", "cubbyhole/"];
/// Where audit devices are enabled and disabled.
const AUDIT_DEVICES: &str = "sys/audit/";

/// Classifies an answered request, and adds it to the activity of its sender.
pub(super) fn count(node: &Node, call: &Call, trace: &Trace, answer: &Answer) {
    // Skip the requests with which a cluster founds itself, or it would begin with an alert about its root
    // token. The ID alone does not identify them, because a client can choose its request ID.
    if call.client.is_none() && call.request_id.starts_with(REQUEST_ID_PREFIX) {
        return;
    }
    // The leader has already counted a relayed request.
    if call.is_relayed() {
        return;
    }

    let is_finished_login = trace.is_login() && !answer.is_pending_login();
    let seen = trace.seen.lock();
    let Some(context) = seen.as_ref() else { return };
    let environment_secret = first_secret_of_environment(call, answer);
    let path = environment_secret.as_deref().unwrap_or(&call.path);
    let request_kind = match (answer.status, call.operation) {
        (403, _) => RequestKind::Refused,
        // A failed login is a bad request, as in Vault.
        (400, _) if is_finished_login => RequestKind::Refused,
        (200..300, Operation::Read) if !WITHOUT_SECRETS.iter().any(|area| path.starts_with(area)) => {
            RequestKind::Read { is_stale: answer.stale_for.is_some() }
        }
        (200..300, _) if call.changes() && call.path.starts_with(AUDIT_DEVICES) => RequestKind::AuditChanged,
        _ => RequestKind::Other,
    };

    let sender = match &context.caller {
        Some(known) => Sender::Known {
            entry: &known.entry,
            resolved: known.resolved.as_ref(),
            expires_at_ms: known.expires_at_ms,
        },
        None if request_kind == RequestKind::Refused => {
            Sender::Unknown { accessor: accessor(node, call).unwrap_or_default() }
        }
        None => return,
    };

    let from = call.client.map(|client| client.ip());
    let request_id = call.request_id.as_str();
    node.activities.count(&Observed { sender, from, path, request_id, request_kind });
}

/// Returns the API path of the first secret whose values a request for an environment has read. The environment counts
/// as one read of that secret, so that the start of a service with many secrets raises no alert.
fn first_secret_of_environment(call: &Call, answer: &Answer) -> Option<String> {
    if call.path.trim_end_matches('/') != ENVIRONMENT_PATH {
        return None;
    }
    let reads: Vec<TargetRead> = serde_json::from_str(targets_json(&answer.headers)?).ok()?;
    reads.into_iter().next().map(|read| read.data_path)
}

/// Returns the accessor that the request's token would have if it were valid. It identifies a token that was
/// valid earlier.
fn accessor(node: &Node, call: &Call) -> Option<String> {
    let token = call.token().ok().filter(|token| token.len() <= TOKEN_BYTES_MAX)?;
    let cluster = node.cluster()?;
    let unsealed = cluster.seal.unsealed()?;
    cluster.optimistic_now(|view, _| token::public_id(view, &unsealed.barrier, token)).ok()
}
