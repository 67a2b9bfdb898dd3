//! Prometheus metrics: the counters, their names (`families`), and the values that are read on request (`gauges`).
//!
//! Labels come from closed sets (actions, operations, status classes), never from a request: a label is forever, and a
//! path or a token in one would be a leak.

mod backup;
mod failing;
mod families;
mod gauges;
mod samples;

use std::time::Duration;

use conclave_core::auth::token::TokenRequest;
use conclave_core::plan::Operation;
use metrics::counter;
use metrics_exporter_prometheus::PrometheusHandle;

pub use failing::observe as observe_failing;
pub use families::{install, told_to_all};
pub use gauges::observe;
pub use samples::{barrier, request};

use crate::service::Action;

const REQUESTS: &str = "conclave_requests_total";
const REQUEST_SECONDS: &str = "conclave_request_seconds";
const LIMITED: &str = "conclave_rate_limited_total";
const REFUSED: &str = "conclave_requests_refused_total";
const LOGINS_FAILED: &str = "conclave_logins_failed_total";
const LEASES: &str = "conclave_leases";
const LEASES_REFUSED: &str = "conclave_leases_refused_total";
const QUOTA_LEASES: &str = "conclave_lease_quota_leases";
const QUOTA_LEASES_MAX: &str = "conclave_lease_quota_leases_max";
const ALERTS: &str = "conclave_alerts_total";
const BACKGROUND_FAILURES: &str = "conclave_background_failures_total";
const BARRIER_SECONDS: &str = "conclave_read_barrier_seconds";

/// The label of a request that asks for nothing that exists.
pub const UNKNOWN_OPERATION: &str = "none";

/// How often samples are put into their buckets; until then each takes memory of its own.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the recorder's memory bounded, whether or not anybody asks for the metrics.
pub async fn keep_up(handle: PrometheusHandle) {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        handle.run_upkeep();
    }
}

/// All metrics as Prometheus text.
pub fn render(handle: &PrometheusHandle) -> String {
    samples::flush();
    handle.render()
}

/// Counts one request that a rate limit refused.
pub fn limited(quota: &str) {
    counter!(LIMITED, "quota" => quota.to_owned()).increment(1);
}

/// Counts one request that was larger, took longer or came with more others than the node allows.
pub fn refused(bound: &'static str) {
    counter!(REFUSED, "bound" => bound).increment(1);
}

/// Counts one login that was refused.
pub fn login_failed(method: &'static str) {
    counter!(LOGINS_FAILED, "method" => method).increment(1);
}

/// Counts one lease that a quota refused.
pub fn lease_refused(quota: &str) {
    counter!(LEASES_REFUSED, "quota" => quota.to_owned()).increment(1);
}

/// Background work that was not done, and is tried again. `why`: `error`, or `conflict` if another change came in between.
pub fn background_failure(work: &'static str, why: &'static str) {
    counter!(BACKGROUND_FAILURES, "work" => work, "why" => why).increment(1);
}

/// Counts an alert. Whom it is about is no label.
pub fn alert(rule: &'static str) {
    counter!(ALERTS, "rule" => rule).increment(1);
}

/// The label of a request: an engine's operation, or the name of a `sys` action.
pub fn operation_label(action: Action, operation: Operation) -> &'static str {
    match (action, operation) {
        (Action::Secret, Operation::Read) => "secret_read",
        (Action::Secret, Operation::Write) => "secret_write",
        (Action::Secret, Operation::Patch) => "secret_patch",
        (Action::Secret, Operation::Delete) => "secret_delete",
        (Action::Secret, Operation::List | Operation::Scan) => "secret_list",
        (Action::Health | Action::Leader | Action::SealStatus, _) => "status",
        (
            Action::Token(TokenRequest::Create | TokenRequest::CreateOrphan | TokenRequest::CreateByRole),
            _,
        ) => "token_create",
        (
            Action::Token(TokenRequest::Lookup | TokenRequest::LookupSelf | TokenRequest::LookupAccessor),
            _,
        ) => "token_lookup",
        (Action::Token(TokenRequest::Renew | TokenRequest::RenewSelf | TokenRequest::RenewAccessor), _) => {
            "token_renew"
        }
        (Action::Token(TokenRequest::Accessors), _) => "token_lookup",
        (
            Action::Token(
                TokenRequest::RoleList
                | TokenRequest::RoleRead
                | TokenRequest::RoleWrite
                | TokenRequest::RoleDelete,
            ),
            _,
        ) => "token_role",
        (Action::Identity(_) | Action::Mfa(_), _) => "identity",
        (Action::Token(_), _) => "token_revoke",
        (Action::Policy(..) | Action::Rights(_) | Action::Password(_), _) => "policy",
        (Action::Auth, Operation::Write) | (Action::MfaValidate, _) => "auth_write",
        (Action::Auth, _) => "auth_read",
        (Action::Quota(_) | Action::LeaseQuota(_), _) => "quota",
        (Action::Lease(_), _) => "lease",
        _ => "sys",
    }
}

const OPERATION_LABELS: [&str; 19] = [
    "auth_write",
    "auth_read",
    "secret_read",
    "secret_write",
    "secret_patch",
    "secret_delete",
    "secret_list",
    "status",
    "token_create",
    "token_lookup",
    "token_renew",
    "token_revoke",
    "token_role",
    "identity",
    "policy",
    "quota",
    "lease",
    "sys",
    UNKNOWN_OPERATION,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::routes;

    #[test]
    fn every_request_has_a_label_that_is_counted() {
        use Operation::{Delete, List, Patch, Read, Scan, Write};
        for action in routes().map(|route| route.action).chain([Action::Secret, Action::Auth]) {
            for operation in [Read, Write, Patch, Delete, List, Scan] {
                let label = operation_label(action, operation);
                assert!(OPERATION_LABELS.contains(&label), "{label}");
            }
        }
        assert!(OPERATION_LABELS.contains(&UNKNOWN_OPERATION));
    }
}
