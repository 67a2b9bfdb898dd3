//! Prometheus metrics: their names and descriptions, and the counters. Most gauges are read on request, by the
//! module `gauges`.
//!
//! Labels come from closed sets (actions, operations, status classes) or name what operators have set up
//! (quotas, schedules, members, PKI roles). They never come from the request that is counted, because a label
//! is kept forever, and a path or a token in one would be a leak. Only [`HEAVY_CALLER`] names clients: a few,
//! for a minute, by IDs and addresses.

mod families;
mod samples;
pub mod vault_counters;
mod vault_names;

use std::time::Duration;

use metrics::counter;
use metrics_exporter_prometheus::PrometheusHandle;

pub use families::{install, public_only};
pub use samples::{barrier, request};
pub use vault_names::{vault_gauges, with_vault_names};

use self::vault_counters::Counter;

const REQUESTS: &str = "conclave_requests_total";
const REQUEST_SECONDS: &str = "conclave_request_seconds";
const KEY_USES: &str = "conclave_guarded_uses_total";
const LIMITED: &str = "conclave_rate_limited_total";
const REFUSED: &str = "conclave_requests_refused_total";
const THROTTLED: &str = "conclave_throttled_total";
pub const QUEUED: &str = "conclave_queued_requests";
pub const HEAVY_CALLER: &str = "conclave_heavy_caller_requests";
const LOGINS_FAILED: &str = "conclave_logins_failed_total";
pub const LEASES: &str = "conclave_leases";
const LEASES_REFUSED: &str = "conclave_leases_refused_total";
pub const QUOTA_LEASES: &str = "conclave_lease_quota_leases";
pub const QUOTA_LEASES_MAX: &str = "conclave_lease_quota_leases_max";
const ALERTS: &str = "conclave_alerts_total";
const BACKGROUND_FAILURES: &str = "conclave_background_failures_total";
const BARRIER_SECONDS: &str = "conclave_read_barrier_seconds";
pub const LEASES_IRREVOCABLE: &str = "conclave_leases_irrevocable";
pub const ROTATIONS_FAILING: &str = "conclave_rotations_failing";
pub const PASSWORDS_FAILING: &str = "conclave_passwords_failing";
pub const FAILING_SECONDS: &str = "conclave_failing_seconds";
pub const LATE_SECONDS: &str = "conclave_due_late_seconds";
pub const HELD_WORK: &str = "conclave_held_work";
pub const ISSUER_DEADLINE: &str = "conclave_pki_failure_timestamp_seconds";
pub const BACKUP_SCHEDULES: &str = "conclave_backup_schedules";
pub const BACKUP_AGE: &str = "conclave_backup_age_seconds";
pub const BACKUP_INTERVAL: &str = "conclave_backup_interval_seconds";
pub const BACKUP_BYTES: &str = "conclave_backup_bytes";
pub const BACKUP_FAILURES: &str = "conclave_backup_failures_total";

/// The label of a request that asks for nothing that exists.
pub const UNKNOWN_OPERATION: &str = "none";

/// How often samples are put into their buckets; until then each takes memory of its own.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(2);

/// Keeps the recorder's memory bounded, whether or not anybody asks for the metrics, and ends the intervals of
/// Vault's counters.
pub async fn keep_up(handle: PrometheusHandle) {
    loop {
        for _ in 0..vault_counters::INTERVAL.as_secs() / UPKEEP_INTERVAL.as_secs() {
            tokio::time::sleep(UPKEEP_INTERVAL).await;
            handle.run_upkeep();
        }
        samples::flush();
        vault_counters::end_interval();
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
    Counter::RateLimited.add(quota, 1.0);
}

/// Counts one request that exceeded the node's limit named `bound`, such as on size, time or load.
pub fn refused(bound: &'static str) {
    counter!(REFUSED, "bound" => bound).increment(1);
}

/// Counts one request of a heavy caller that was refused.
pub fn throttled(resource: &'static str) {
    counter!(THROTTLED, "resource" => resource).increment(1);
}

/// Counts one request with a guarded key, by the status of this node's own answer.
pub fn key_used(status: u16) {
    let outcome = match status {
        200 => "answered",
        400..500 => "refused",
        502 => "provider_failed",
        _ => "unavailable",
    };
    counter!(KEY_USES, "outcome" => outcome).increment(1);
}

/// Counts one login that was refused.
pub fn login_failed(method: &'static str) {
    counter!(LOGINS_FAILED, "method" => method).increment(1);
}

/// Counts one lease that a quota refused.
pub fn lease_refused(quota: &str) {
    counter!(LEASES_REFUSED, "quota" => quota.to_owned()).increment(1);
    Counter::LeaseRefused.add(quota, 1.0);
}

/// Counts one request that failed because no required audit device accepted its record.
pub fn unrecorded_request() {
    Counter::UnrecordedRequest.add("", 1.0);
}

/// Counts one response that was withheld because no required audit device accepted its record.
pub fn unrecorded_response() {
    Counter::UnrecordedResponse.add("", 1.0);
}

/// Counts background work that failed and will be retried. `why` is a label such as `error`, or `conflict` if
/// another change came in between.
pub fn background_failure(work: &'static str, why: &'static str) {
    counter!(BACKGROUND_FAILURES, "work" => work, "why" => why).increment(1);
}

/// Counts an alert by its rule. The client that it concerns is deliberately not a label.
pub fn alert(rule: &'static str) {
    counter!(ALERTS, "rule" => rule).increment(1);
}

pub const OPERATION_LABELS: [&str; 19] = [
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
