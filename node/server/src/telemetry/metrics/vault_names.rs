//! Conclave's metrics under the names that alert rules and dashboards for Vault use. The gauges are
//! computed from the text that a client gets anyway, so they reveal nothing more.

use std::collections::BTreeMap;

use super::vault_counters::{self, Counter};

/// The sum of each metric's samples.
struct Sums<'t>(BTreeMap<&'t str, f64>);

impl Sums<'_> {
    fn get(&self, name: &str) -> Option<f64> {
        self.0.get(name).copied()
    }

    /// Returns the metric only at the leader. Dashboards add up cluster-wide metrics over all nodes, because
    /// only Vault's active node reports them.
    fn at_leader(&self, name: &str) -> Option<f64> {
        let is_leader = self.get("conclave_raft_is_leader") == Some(1.0);
        if is_leader { self.get(name) } else { None }
    }
}

/// The name in Vault's JSON, a description, and the value.
type Gauge = (&'static str, &'static str, fn(&Sums<'_>) -> Option<f64>);

const GAUGES: &[Gauge] = &[
    ("vault.core.unsealed", "1 while this node is unsealed.", |sums| {
        Some(1.0 - sums.get("conclave_sealed")?)
    }),
    ("vault.core.active", "1 while this node leads and is unsealed.", |sums| {
        Some(sums.at_leader("conclave_sealed").map_or(0.0, |sealed| 1.0 - sealed))
    }),
    ("vault.autopilot.healthy", "1 while all members are healthy. Reported by the leader.", |sums| {
        Some(f64::from(sums.at_leader("conclave_members_healthy")? >= sums.get("conclave_members")?))
    }),
    (
        "vault.autopilot.failure_tolerance",
        "Healthy voters beyond a majority. Reported by the leader.",
        |sums| sums.at_leader("conclave_healthy_failure_tolerance"),
    ),
    ("vault.raft.peers", "Members of the cluster.", |sums| sums.get("conclave_members")),
    ("vault.raft_storage.stats.term", "Raft term.", |sums| sums.get("conclave_raft_term")),
    ("vault.raft_storage.stats.applied_index", "Index of the last entry applied.", |sums| {
        sums.get("conclave_raft_applied_index")
    }),
    ("vault.expire.num_leases", "Stored leases. Reported by the leader.", |sums| {
        sums.at_leader(super::LEASES)
    }),
    ("vault.expire.num_irrevocable_leases", "Leases that keep failing to be revoked.", |sums| {
        sums.at_leader(super::LEASES_IRREVOCABLE)
    }),
];

/// Computes Vault's gauges from Prometheus text. Returns the name, the description and the value of each.
pub fn vault_gauges(text: &str) -> Vec<(&'static str, &'static str, f64)> {
    let mut sums = Sums(BTreeMap::new());
    let samples = text.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.rsplit_once(' '));
    for (series, value) in samples {
        let name = series.split('{').next().unwrap_or_default();
        *sums.0.entry(name).or_default() += value.parse().unwrap_or(f64::NAN);
    }
    GAUGES.iter().filter_map(|&(name, help, value)| Some((name, help, value(&sums)?))).collect()
}

/// Appends the metrics with Vault's names to Prometheus text.
pub fn with_vault_names(mut text: String, is_public_only: bool) -> String {
    for (name, help, value) in vault_gauges(&text) {
        let name = name.replace('.', "_");
        text += &format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n");
    }

    let all = vault_counters::all(is_public_only);
    for same_counter in all.chunk_by(|one, other| one.0 == other.0) {
        for (name, help) in families(same_counter[0].0) {
            text += &format!("# HELP {name} {help}\n# TYPE {name} counter\n");
            for (_, quota, series) in same_counter {
                let labels = if quota.is_empty() {
                    String::new()
                } else {
                    format!("{{name=\"{}\"}}", escape_label(quota))
                };
                let value = if name.ends_with("_sum") { series.total.sum } else { series.total.count as f64 };
                text += &format!("{name}{labels} {value}\n");
            }
        }
    }
    text
}

/// Returns the names and descriptions under which Prometheus gets a counter.
fn families(counter: Counter) -> Vec<(String, &'static str)> {
    let name = counter.name().replace('.', "_");
    if !counter.is_timer() {
        return vec![(name, counter.help())];
    }
    vec![(format!("{name}_count"), counter.help()), (format!("{name}_sum"), "Their time in milliseconds.")]
}

fn escape_label(label: &str) -> String {
    label.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n")
}

#[cfg(test)]
pub(super) fn described() -> Vec<(String, &'static str)> {
    let gauges = GAUGES.iter().map(|(name, help, _)| (name.replace('.', "_"), *help));
    gauges.chain(Counter::ALL.into_iter().flat_map(families)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_reports_only_itself() {
        let gauges = vault_gauges("conclave_sealed 0\nconclave_raft_is_leader 0\nconclave_leases 7\n");
        let lines = Vec::from_iter(gauges.iter().map(|(name, _, value)| format!("{name} {value}")));
        assert_eq!(lines, ["vault.core.unsealed 1", "vault.core.active 0"]);
    }

    #[test]
    fn violations_are_counted_by_quota_and_hidden_from_strangers() {
        for quota in ["a\"b", "c", "c"] {
            Counter::LeaseRefused.add(quota, 1.0);
        }
        let text = with_vault_names(String::new(), false);
        let expected = "vault_quota_lease_count_violation{name=\"a\\\"b\"} 1\nvault_quota_lease_count_violation{name=\"c\"} 2\n";
        assert!(text.contains(expected), "{text}");

        let public = with_vault_names(String::new(), true);
        assert!(
            public.contains("\nvault_audit_log_request_failure ") && !public.contains("quota"),
            "{public}"
        );
    }
}
