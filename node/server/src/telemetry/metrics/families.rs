//! Every family of metrics: its name, and its description. A test checks servers against this list.

use std::time::Duration;

use conclave_access::token::Method;
use conclave_system::alert::Rule;
use metrics::{counter, describe_counter, describe_gauge, describe_histogram};
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use metrics_util::MetricKindMask;

/// Upper bounds of the latency buckets, in seconds.
const SECONDS: &[f64] =
    &[0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0];

/// A gauge that has not been set for this long, such as one of a removed member or quota, is dropped at the
/// next scrape.
const GONE_AFTER: Duration = Duration::from_secs(60);

const COUNTERS: &[(&str, &str)] = &[
    (super::REQUESTS, "Requests answered, by operation and status class."),
    (
        super::KEY_USES,
        "Requests with guarded keys, by outcome: answered, refused, provider_failed or unavailable.",
    ),
    (super::LIMITED, "Requests refused by a rate limit, by the limit's name."),
    (super::THROTTLED, "Requests of heavy callers that a saturated node refused, by resource."),
    (super::REFUSED, "Requests refused by a resource limit of the node, by resource."),
    (
        super::LOGINS_FAILED,
        "Failed logins, by login method; a wrong passcode of a second factor counts as mfa.",
    ),
    (super::BACKGROUND_FAILURES, "Failed background work, which is retried, by kind of work and reason."),
    (super::ALERTS, "Alerts about unusual requests, by rule. Counted by the leader."),
    (super::LEASES_REFUSED, "Leases refused by a quota, by the quota's name."),
    (super::BACKUP_FAILURES, "Failed backups, which are retried, by schedule."),
    ("conclave_audit_records_total", "Audit records written, by device."),
    ("conclave_audit_failures_total", "Audit records that a device did not accept in time, by device."),
    (
        "conclave_state_hash_mismatches_total",
        "Comparisons in which a peer's state differed at the same index.",
    ),
];

const HISTOGRAMS: &[(&str, &str)] = &[
    (super::REQUEST_SECONDS, "Time to answer a request, by operation."),
    (super::BARRIER_SECONDS, "Time a linearizable read waited for its read index."),
    ("conclave_audit_seconds", "Time to write a group of audit records, by device."),
    ("conclave_log_fsync_seconds", "Time to sync the log to disk."),
    ("conclave_log_entries_per_fsync", "Log entries that were synced together."),
    ("conclave_proposed_txns_per_entry", "Transactions that were committed in one log entry."),
];

const GAUGES: &[(&str, &str)] = &[
    ("conclave_initialized", "1 once this node belongs to a cluster that has its keys."),
    ("conclave_serving", "1 while this node can serve."),
    ("conclave_not_serving", "1 while this reason keeps the unsealed node from serving, by reason."),
    ("conclave_warning", "1 while this node has a finding of doctor that follows an accident, by its code."),
    ("conclave_connections", "Open connections of clients."),
    ("conclave_connections_max", "Connections of clients that the node's limit of open files allows."),
    ("conclave_majority", "1 while this node has a leader that a majority follows."),
    ("conclave_members", "Members of the cluster."),
    ("conclave_members_reachable", "Members that answer this node, itself included."),
    (
        "conclave_members_healthy",
        "Members that answer this node, are unsealed, can serve and are not far behind, itself included.",
    ),
    ("conclave_healthy_failure_tolerance", "Further voters that may fail, of the healthy ones."),
    ("conclave_member_reachable", "1 while the member answers this node, by the member's name."),
    (
        "conclave_member_sync_seconds",
        "What a sync of the member's log takes now; it grows while one hangs. NaN: not known.",
    ),
    (
        "conclave_member_round_trip_seconds",
        "The quickest of the last five round trips from this node to the member. NaN: not known.",
    ),
    ("conclave_member_remote", "1 if the member is in another zone than this node."),
    ("conclave_member_lag_entries", "Committed entries that the member lacks. NaN: not known."),
    (
        "conclave_member_lag_seconds",
        "Age of the oldest committed entry that the member lacks. NaN: not known.",
    ),
    ("conclave_foreign_peers", "Nodes in this node's retry_join that belong to another cluster."),
    ("conclave_disk_free_bytes", "Free space for this node on the disk of its data directory."),
    ("conclave_disk_size_bytes", "Size of the disk of the data directory."),
    (
        "conclave_disk_free_inodes",
        "Free inodes on the disk of the data directory. Absent if its file system has no limit.",
    ),
    ("conclave_disk_size_inodes", "All inodes of the disk of the data directory."),
    (
        "conclave_certificate_expiry_timestamp_seconds",
        "Expiry time of a certificate, in Unix time: the API's, the node's for the cluster port, the \
         cluster's authority.",
    ),
    (
        "conclave_clock_ahead_seconds",
        "How far this node's clock is ahead of the median of all members' clocks; negative if behind.",
    ),
    (
        "conclave_cluster_time_ahead_seconds",
        "How far the cluster's time is ahead of what most members' clocks agree on; negative if behind.",
    ),
    (super::QUEUED, "Requests that wait for their turn, by resource."),
    ("conclave_heavy_callers", "Callers that were throttled in the last minute, by resource."),
    (super::HEAVY_CALLER, "Requests that were throttled, by resource and caller. Needs a token."),
    (super::LEASES, "Stored leases."),
    (super::LEASES_IRREVOCABLE, "Leases that keep failing to be revoked."),
    (
        super::ROTATIONS_FAILING,
        "Static roles and KV secrets whose rotation keeps failing. Reported by the leader.",
    ),
    (super::PASSWORDS_FAILING, "Static roles whose password the database refuses. Reported by the leader."),
    (
        super::FAILING_SECONDS,
        "How long the oldest of these has been failing, by work: revocation, rotation or password; 0 if none is. Reported \
         by the leader.",
    ),
    (
        super::LATE_SECONDS,
        "How far the leader is behind with revoking expired leases and rotating passwords. Reported by the leader.",
    ),
    (
        super::ISSUER_DEADLINE,
        "When a role of a PKI mount begins to fail, or its default issuer expires, in Unix time, by path. Only for the next 30 \
         days. Reported by the leader.",
    ),
    (
        "conclave_seal_token_left_seconds",
        "How long the token of this transit seal is sure to last; NaN if no expiry is known.",
    ),
    ("conclave_seal_working", "1 if this automatic seal opened the root key when this node tried it last."),
    (
        "conclave_cold_start_ready",
        "1 if some automatic seal works at this node. NaN if the cluster has none.",
    ),
    ("conclave_held", "1 while scheduled revocations and rotations wait for 'conclave operator activate'."),
    (
        super::HELD_WORK,
        "Jobs that wait for that command, by work: revocation or rotation. Reported by the leader.",
    ),
    (super::QUOTA_LEASES, "Leases that count towards a quota, by the quota's name."),
    (super::QUOTA_LEASES_MAX, "Maximum number of leases of a quota, by the quota's name."),
    (super::BACKUP_SCHEDULES, "Backup schedules of the cluster, and that of this node's configuration."),
    (
        super::BACKUP_AGE,
        "Age of the last successful backup, by schedule; before the first one, age of the schedule.",
    ),
    (super::BACKUP_INTERVAL, "Time between two backups, by schedule."),
    (super::BACKUP_BYTES, "Size of the last successful backup, by schedule."),
    ("conclave_audit_devices", "Audit devices of this node."),
    ("conclave_audit_disk_free_bytes", "Free space on the disk of an audit file, by device."),
    ("conclave_audit_disk_size_bytes", "Size of the disk of an audit file, by device."),
    ("conclave_audit_disk_free_inodes", "Free inodes on the disk of an audit file, by device."),
    ("conclave_audit_disk_size_inodes", "All inodes of the disk of an audit file, by device."),
    ("conclave_audit_queue_length", "Requests whose audit records wait for a device."),
    ("conclave_watchers", "Clients that are told of changed secrets by this node."),
    ("conclave_guarded_streams", "Requests with guarded keys that are open at this node."),
    ("conclave_sealed", "1 while this node is sealed."),
    ("conclave_fenced", "1 once this node was removed from its cluster."),
    ("conclave_raft_is_leader", "1 while this node leads."),
    ("conclave_raft_term", "Raft term."),
    ("conclave_raft_last_log_index", "Index of the last log entry."),
    ("conclave_raft_applied_index", "Index of the last entry applied to the state."),
    ("conclave_raft_snapshot_index", "Last index covered by the newest snapshot."),
    ("conclave_raft_voters", "Voting members."),
    ("conclave_raft_failure_tolerance", "Further voters that may fail, of those that this node reaches."),
    ("conclave_key_term", "Active key term."),
    ("conclave_key_term_seals", "Encryptions under the active key term, as an upper bound."),
    ("conclave_record_cache_bytes", "Memory that the cache of records holds."),
    ("conclave_change_feed_bytes", "Memory that the latest changes hold, from which watchers resume."),
    ("conclave_rocksdb_block_cache_bytes", "Memory that RocksDB's block cache holds."),
    ("conclave_rocksdb_state_records_estimated", "Records of the state, as RocksDB estimates them."),
    ("conclave_rocksdb_state_files_bytes", "Size of the state's files."),
    ("conclave_rocksdb_log_files_bytes", "Size of the log's files."),
    ("conclave_rocksdb_state_memtables_bytes", "Memory for writes to the state that are not in files yet."),
    ("conclave_rocksdb_log_memtables_bytes", "Memory for writes to the log that are not in files yet."),
    ("conclave_rocksdb_state_table_readers_bytes", "Memory for reading the state's files."),
    ("conclave_rocksdb_log_table_readers_bytes", "Memory for reading the log's files."),
    ("conclave_rocksdb_state_compaction_pending_bytes", "Bytes of the state that wait for compaction."),
    ("conclave_rocksdb_log_compaction_pending_bytes", "Bytes of the log that wait for compaction."),
    ("conclave_rocksdb_state_write_stopped", "1 while RocksDB accepts no writes to the state."),
    ("conclave_rocksdb_log_write_stopped", "1 while RocksDB accepts no writes to the log."),
    ("conclave_rocksdb_state_background_errors", "Errors of RocksDB's background work on the state."),
    ("conclave_rocksdb_log_background_errors", "Errors of RocksDB's background work on the log."),
];

/// The metrics that a node gives to clients whose token it cannot check. They show its health, as
/// `sys/health` does, and nothing about clients, secrets or other members' names. An entry that ends in `_`
/// is a prefix.
const PUBLIC_FAMILIES: &[&str] = &[
    "conclave_initialized",
    "conclave_serving",
    "conclave_not_serving",
    "conclave_majority",
    "conclave_members",
    "conclave_members_reachable",
    "conclave_members_healthy",
    "conclave_healthy_failure_tolerance",
    "conclave_disk_",
    "conclave_certificate_",
    "conclave_clock_",
    "conclave_sealed",
    "conclave_fenced",
    "conclave_raft_",
];

/// Installs the recorder of this process. Called once, by the server, which also runs [`super::keep_up`].
pub fn install() -> Result<PrometheusHandle, BuildError> {
    let handle = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".to_owned()), SECONDS)?
        .idle_timeout(MetricKindMask::GAUGE, Some(GONE_AFTER))
        .install_recorder()?;

    for (name, description) in COUNTERS {
        describe_counter!(*name, *description);
    }
    for (name, description) in HISTOGRAMS {
        describe_histogram!(*name, *description);
    }
    for (name, description) in GAUGES {
        describe_gauge!(*name, *description);
    }

    // Start these counters at 0, because a rate needs a sample from before the first increase.
    for method in Method::names().into_iter().chain(["mfa"]) {
        counter!(super::LOGINS_FAILED, "method" => method).absolute(0);
    }
    for rule in Rule::ALL {
        counter!(super::ALERTS, "rule" => rule.name()).absolute(0);
    }

    Ok(handle)
}

/// Filters Prometheus text down to the `PUBLIC_FAMILIES`.
pub fn public_only(text: &str) -> String {
    let is_public = |line: &&str| {
        let name = line.trim_start_matches("# HELP ").trim_start_matches("# TYPE ");
        let name = name.split(['{', ' ']).next().unwrap_or_default();
        PUBLIC_FAMILIES
            .iter()
            .any(|public| name == *public || (public.ends_with('_') && name.starts_with(public)))
    };
    text.lines().filter(is_public).flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_are_told_how_the_node_is_and_nothing_else() {
        let text = "# HELP conclave_members Members.\n# TYPE conclave_members gauge\nconclave_members 3\n\n\
                    conclave_member_reachable{member=\"n2\"} 1\nconclave_leases 7\nconclave_raft_term 2\n\
                    conclave_not_serving{reason=\"no_majority\"} 1\nconclave_requests_total{status=\"2xx\"} 5\n";
        let public = public_only(text);
        assert_eq!(public.lines().count(), 5, "{public}");
        assert!(!public.contains("n2") && !public.contains("leases") && !public.contains("requests"));
    }

    #[test]
    fn each_family_is_described_once() {
        let mut names: Vec<_> =
            [COUNTERS, HISTOGRAMS, GAUGES].concat().iter().map(|(name, _)| *name).collect();
        names.sort_unstable();
        let count = names.len();
        names.dedup();
        assert_eq!(names.len(), count);
    }

    /// A running server shows only the families that it has used so far, so the page comes from these tables.
    #[test]
    fn the_reference_lists_every_family() {
        let mut page = String::from(
            "# Metrics\n\n<!-- Generated by a test in node/server/src/telemetry/metrics/families.rs. Do not edit. -->\n\n\
             [Monitoring](../operating/monitoring.md#metrics) says how to collect them. Some appear only \
             after their first use.\n",
        );
        let of_vault = super::super::vault_names::described();
        let of_vault = Vec::from_iter(of_vault.iter().map(|(name, help)| (name.as_str(), *help)));
        for (title, families) in [
            ("Gauges", GAUGES),
            ("Counters", COUNTERS),
            ("Histograms", HISTOGRAMS),
            ("Vault's names", &of_vault),
        ] {
            page.extend(["\n## ", title, "\n\n| name | meaning |\n|---|---|\n"]);
            page.extend(families.iter().flat_map(|&(name, help)| ["| `", name, "` | ", help, " |\n"]));
        }
        let is_current = page == include_str!("../../../../docs/reference/metrics.md");
        assert!(is_current, "replace node/docs/reference/metrics.md with this text:\n{page}");
    }

    /// An alert by a name that no server has would never fire.
    #[test]
    fn rules_and_dashboard_name_only_what_there_is() {
        let described = [COUNTERS, HISTOGRAMS, GAUGES].concat();
        for text in [
            include_str!("../../../../../deploy/monitoring/rules.yml"),
            include_str!("../../../../../deploy/monitoring/dashboard.json"),
        ] {
            let words = text.split(|sign: char| !sign.is_ascii_alphanumeric() && sign != '_');
            let names: Vec<_> = words.filter(|word| word.starts_with("conclave_")).collect();
            assert!(names.len() > 10);
            for name in names {
                let name = name.trim_end_matches("_bucket");
                assert!(described.iter().any(|(known, _)| *known == name), "{name}");
            }
        }
    }
}
