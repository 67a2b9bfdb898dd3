//! Conclave's metrics under the names that alert rules and dashboards for Vault use. They are computed from
//! the text that a client gets anyway, so they reveal nothing more.

use std::collections::BTreeMap;

/// The sum of each metric's samples.
struct Sums<'t>(BTreeMap<&'t str, f64>);

impl Sums<'_> {
    fn of(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    /// Returns the metric only at the leader. Dashboards add up cluster-wide metrics over all nodes, because
    /// only Vault's active node reports them.
    fn at_leader(&self, name: &str) -> Option<f64> {
        self.of(name).filter(|_| self.of("conclave_raft_is_leader") == Some(1.0))
    }
}

/// Name, description and value.
type Metric = (&'static str, &'static str, fn(&Sums<'_>) -> Option<f64>);

const AUDIT_FAILURES: &str =
    "Audit records that a device did not accept, of requests and responses together.";

const GAUGES: &[Metric] = &[
    ("vault_core_unsealed", "1 while this node is unsealed.", |sums| Some(1.0 - sums.of("conclave_sealed")?)),
    ("vault_core_active", "1 while this node leads and is unsealed.", |sums| {
        Some(sums.at_leader("conclave_sealed").map_or(0.0, |sealed| 1.0 - sealed))
    }),
    ("vault_autopilot_healthy", "1 while all members answer the leader.", |sums| {
        Some(f64::from(sums.at_leader("conclave_members_reachable")? >= sums.of("conclave_members")?))
    }),
    ("vault_autopilot_failure_tolerance", "Further voters that may fail. Reported by the leader.", |sums| {
        sums.at_leader("conclave_raft_failure_tolerance")
    }),
    ("vault_raft_peers", "Members of the cluster.", |sums| sums.of("conclave_members")),
    ("vault_raft_storage_stats_term", "Raft term.", |sums| sums.of("conclave_raft_term")),
    ("vault_raft_storage_stats_applied_index", "Index of the last entry applied.", |sums| {
        sums.of("conclave_raft_applied_index")
    }),
    ("vault_expire_num_leases", "Stored leases. Reported by the leader.", |sums| {
        sums.at_leader(super::LEASES)
    }),
    ("vault_expire_num_irrevocable_leases", "Leases that keep failing to be revoked.", |sums| {
        sums.at_leader(super::LEASES_IRREVOCABLE)
    }),
];

const COUNTERS: &[Metric] = &[
    ("vault_core_handle_request_count", "Requests answered, logins included.", |sums| {
        sums.of("conclave_request_seconds_count")
    }),
    ("vault_core_handle_request_sum", "Their time in milliseconds.", |sums| {
        Some(1e3 * sums.of("conclave_request_seconds_sum")?)
    }),
    ("vault_audit_log_request_failure", AUDIT_FAILURES, |sums| sums.of("conclave_audit_failures_total")),
    ("vault_audit_log_response_failure", AUDIT_FAILURES, |sums| sums.of("conclave_audit_failures_total")),
    ("vault_quota_rate_limit_violation", "Requests refused by a rate limit.", |sums| sums.of(super::LIMITED)),
    ("vault_quota_lease_count_violation", "Leases refused by a quota.", |sums| {
        sums.of(super::LEASES_REFUSED)
    }),
];

/// Appends the metrics with Vault's names to Prometheus text.
pub fn with_vault_names(text: String) -> String {
    let mut sums = Sums(BTreeMap::new());
    for (series, value) in
        text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '))
    {
        let name = series.split('{').next().unwrap_or_default();
        *sums.0.entry(name).or_default() += value.parse().unwrap_or(f64::NAN);
    }

    let mut added = String::new();
    for (kind, metrics) in [("gauge", GAUGES), ("counter", COUNTERS)] {
        added.extend(metrics.iter().filter_map(|(name, help, value)| {
            Some(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {}\n", value(&sums)?))
        }));
    }
    text + &added
}

#[cfg(test)]
pub(super) fn described() -> Vec<(&'static str, &'static str)> {
    GAUGES.iter().chain(COUNTERS).map(|(name, help, _)| (*name, *help)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_added_up_and_a_follower_reports_only_itself() {
        let own = "conclave_sealed 0\nconclave_raft_is_leader 0\nconclave_leases 7\n\
                   conclave_rate_limited_total{quota=\"a b\"} 2\nconclave_rate_limited_total{quota=\"c\"} 3\n";
        let text = with_vault_names(own.to_owned());
        assert_eq!(
            Vec::from_iter(text.lines().filter(|line| line.starts_with("vault_"))),
            ["vault_core_unsealed 1", "vault_core_active 0", "vault_quota_rate_limit_violation 5"]
        );
    }
}
