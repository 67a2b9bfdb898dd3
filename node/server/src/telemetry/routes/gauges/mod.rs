//! Gauges that are read when a client asks for the metrics: those of the node itself, which are always there,
//! and those of its cluster.

mod backup;

use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

use conclave_kernel::lease::quota::LeaseQuotas;
use conclave_kernel::{Mount, MountTable};
use metrics::gauge;

use crate::cluster::Cluster;
use crate::disk::Unit;
use crate::doctor::health::{self, Problem, failure_tolerance};
use crate::fair::Resource;
use crate::node::Node;
use crate::raft::membership::guard::SYNC_HUNG;
use crate::telemetry::metrics::{HEAVY_CALLER, LEASES, QUEUED, QUOTA_LEASES, QUOTA_LEASES_MAX};

fn flag(value: bool) -> f64 {
    if value { 1.0 } else { 0.0 }
}

/// Reads the gauges that no background task sets, just before they are written out. A member that lacks more
/// than `lag_entries_max` entries is not healthy.
pub fn observe(node: &Node, lag_entries_max: u64) {
    let problems = health::problems(node);
    let has = |codes: &[&str]| problems.iter().any(|problem| codes.contains(&problem.code()));
    let cluster = node.cluster();

    gauge!("conclave_initialized").set(flag(!has(&["not_initialized"])));
    gauge!("conclave_sealed").set(flag(cluster.as_ref().is_none_or(|cluster| cluster.seal.is_sealed())));
    gauge!("conclave_serving").set(flag(problems.is_empty()));
    gauge!("conclave_foreign_peers").set(node.formation.findings.lock().foreign_peers as f64);
    for code in Problem::CODES {
        gauge!("conclave_not_serving", "reason" => code).set(flag(has(&[code])));
    }

    for supply in node.disk.supplies() {
        let (free, size) = match supply.unit {
            Unit::Bytes => ("conclave_disk_free_bytes", "conclave_disk_size_bytes"),
            Unit::Inodes => ("conclave_disk_free_inodes", "conclave_disk_size_inodes"),
        };
        gauge!(free).set(supply.free as f64);
        gauge!(size).set(supply.size as f64);
    }
    for (certificate, until) in node.certificate_expiries() {
        let until = until.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        gauge!("conclave_certificate_expiry_timestamp_seconds", "certificate" => certificate).set(until);
    }
    gauge!("conclave_connections").set(node.connections.count() as f64);
    gauge!("conclave_connections_max").set(node.connections.limit() as f64);
    node.audit().observe();

    if let Some(cluster) = cluster {
        for warning in &crate::doctor::warnings::ALL {
            gauge!("conclave_warning", "code" => warning.code)
                .set(flag(!warning.findings(node, &cluster).is_empty()));
        }
        observe_audit_devices(node, &cluster);
        observe_members(&cluster, &healthy_members(&cluster, problems.is_empty(), lag_entries_max));
        observe_seals(&cluster);
        observe_queues(&cluster);
        observe_cluster(&cluster);
    }
}

fn observe_queues(cluster: &Cluster) {
    let heavy = cluster.queues.heavy.list();
    for resource in Resource::ALL {
        let callers = heavy.iter().filter(|heavy| heavy.resource == resource).count();
        gauge!("conclave_heavy_callers", "resource" => resource.name()).set(callers as f64);
        gauge!(QUEUED, "resource" => resource.name()).set(cluster.queues.waiting(resource) as f64);
    }
    for heavy in heavy {
        gauge!(HEAVY_CALLER, "resource" => heavy.resource.name(), "caller" => heavy.caller.label.clone())
            .set(heavy.held_back as f64);
    }
}

fn observe_audit_devices(node: &Node, cluster: &Cluster) {
    let devices = node.audit().devices();
    // A sealed node does not know the devices that were enabled by a command.
    if !cluster.seal.is_sealed() {
        gauge!("conclave_audit_devices").set(devices.as_ref().map_or(0, |devices| devices.count()) as f64);
    }

    let Some(devices) = devices else { return };
    for (name, ..) in devices.iter().filter(|(_, type_name, _)| *type_name == "file") {
        for supply in node.audit_disk.supplies() {
            let (free, size) = match supply.unit {
                Unit::Bytes => ("conclave_audit_disk_free_bytes", "conclave_audit_disk_size_bytes"),
                Unit::Inodes => ("conclave_audit_disk_free_inodes", "conclave_audit_disk_size_inodes"),
            };
            gauge!(free, "device" => name.to_owned()).set(supply.free as f64);
            gauge!(size, "device" => name.to_owned()).set(supply.size as f64);
        }
    }
}

/// Returns the members that could take over now. A sealed node votes here, but it does not in Vault, so alert
/// rules for Vault rely on it not counting.
fn healthy_members(cluster: &Cluster, is_serving: bool, lag_entries_max: u64) -> BTreeSet<u64> {
    let is_healthy = |node_id: &u64| {
        if *node_id == cluster.node_id {
            return is_serving && !cluster.seal.is_sealed();
        }
        let Some(contact) = cluster.contacts.get(*node_id) else { return false };
        let is_behind = cluster.member_lag(*node_id).is_some_and(|lag| lag.entries > lag_entries_max);
        let is_hung = contact.sync_latency >= Some(SYNC_HUNG);
        contact.is_reached() && !contact.sealed && contact.reasons.is_empty() && !is_behind && !is_hung
    };
    cluster.members().iter().map(|member| member.node_id).filter(is_healthy).collect()
}

fn observe_members(cluster: &Cluster, healthy: &BTreeSet<u64>) {
    let reaches = |node_id: u64| node_id == cluster.node_id || cluster.contacts.is_reached(node_id);
    let members = cluster.members();
    gauge!("conclave_majority").set(flag(!cluster.is_cut_off()));
    gauge!("conclave_watchers").set(cluster.watchers.count() as f64);
    gauge!("conclave_members").set(members.len() as f64);
    let reached = BTreeSet::from_iter(members.iter().map(|member| member.node_id).filter(|id| reaches(*id)));
    gauge!("conclave_members_reachable").set(reached.len() as f64);
    gauge!("conclave_members_healthy").set(healthy.len() as f64);

    let quorum_sets = cluster.membership.quorum_sets();
    gauge!("conclave_raft_failure_tolerance").set(failure_tolerance(&quorum_sets, &reached) as f64);
    gauge!("conclave_healthy_failure_tolerance").set(failure_tolerance(&quorum_sets, healthy) as f64);

    let remote = cluster.remote_from(cluster.node_id);
    for member in members {
        let seconds = |took: Option<Duration>| took.map_or(f64::NAN, |took| took.as_secs_f64());
        gauge!("conclave_member_sync_seconds", "member" => member.node.name.clone())
            .set(seconds(cluster.sync_latency_of(member.node_id)));
        if let Some(contact) = cluster.contacts.get(member.node_id) {
            gauge!("conclave_member_round_trip_seconds", "member" => member.node.name.clone())
                .set(seconds(contact.round_trip()));
        }
        let name = &member.node.name;
        let lag = cluster.member_lag(member.node_id);
        gauge!("conclave_member_lag_seconds", "member" => name.clone()).set(seconds(lag.map(|lag| lag.time)));
        gauge!("conclave_member_lag_entries", "member" => name.clone())
            .set(lag.map_or(f64::NAN, |lag| lag.entries as f64));
        gauge!("conclave_member_remote", "member" => name.clone()).set(flag(remote.contains(name)));
        let reached = flag(reaches(member.node_id));
        gauge!("conclave_member_reachable", "member" => member.node.name).set(reached);
    }

    gauge!("conclave_clock_ahead_seconds").set(cluster.contacts.clock_ahead_ms() as f64 / 1000.0);
}

/// Sets the gauges of the automatic seals. NaN stands for a seal that was removed, and for a cluster that
/// only key shares unseal.
fn observe_seals(cluster: &Cluster) {
    let proofs = cluster.seal.proofs.all();
    let any_works = proofs.values().flatten().map(Result::is_ok).max();
    gauge!("conclave_cold_start_ready").set(any_works.map_or(f64::NAN, flag));
    for seal in cluster.seal.configured.iter().filter(|seal| seal.kind() == "transit") {
        gauge!("conclave_seal_token_left_seconds", "seal" => seal.name().to_owned())
            .set(seal.token_time_left().map_or(f64::NAN, |left| left.as_secs_f64()));
    }
    for (name, proof) in proofs {
        gauge!("conclave_seal_working", "seal" => name)
            .set(proof.map_or(f64::NAN, |proof| flag(proof.is_ok())));
    }
}

/// Sets the gauges for the number of leases and for the lease quotas.
fn observe_leases(cluster: &Cluster) -> Result<(), conclave_kernel::Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(()) };
    let barrier = &unsealed.barrier;
    cluster.view(|view| {
        let table = MountTable::load_shared(view, barrier)?;
        gauge!(LEASES)
            .set(conclave_kernel::lease::record::count(view, barrier, "")?.unwrap_or_default() as f64);
        let (quotas, _) = LeaseQuotas::load(view, barrier)?;
        for rule in quotas.rules() {
            let uuid = table.find(&rule.path).map(Mount::uuid).unwrap_or_default();
            let count = rule.count(view, barrier, uuid)?;
            gauge!(QUOTA_LEASES, "quota" => rule.name.clone()).set(count as f64);
            gauge!(QUOTA_LEASES_MAX, "quota" => rule.name.clone()).set(rule.max_leases as f64);
        }
        Ok(())
    })
}

fn observe_cluster(cluster: &Cluster) {
    let raft = cluster.raft_metrics();
    let applied = cluster.reader.applied_index();
    gauge!("conclave_fenced").set(flag(cluster.fence.is_fenced()));
    gauge!("conclave_raft_is_leader")
        .set(flag(raft.current_leader == Some(cluster.node_id) && !cluster.is_cut_off()));
    gauge!("conclave_raft_term").set(raft.current_term as f64);
    gauge!("conclave_raft_last_log_index").set(raft.last_log_index.unwrap_or(0) as f64);
    gauge!("conclave_raft_applied_index").set(applied as f64);
    gauge!("conclave_raft_snapshot_index").set(raft.snapshot.as_ref().map_or(0, |id| id.index) as f64);
    gauge!("conclave_raft_voters").set(raft.membership_config.membership().voter_ids().count() as f64);

    if let Some(unsealed) = cluster.seal.unsealed() {
        gauge!("conclave_key_term").set(f64::from(unsealed.barrier.keyring().active_term()));
        gauge!("conclave_held").set(flag(cluster.hold().is_some()));
        gauge!("conclave_key_term_seals").set(unsealed.barrier.seals_done() as f64);
    }

    if let Err(error) = observe_leases(cluster) {
        tracing::warn!(%error, "the leases cannot be counted");
    }
    if let Err(error) = backup::observe(cluster) {
        tracing::warn!(%error, "the status of the backups cannot be read");
    }

    gauge!("conclave_record_cache_bytes").set(cluster.reader.record_cache_bytes() as f64);
    gauge!("conclave_change_feed_bytes").set(cluster.reader.changes().bytes() as f64);
    for (name, value) in cluster.reader.rocksdb_properties() {
        gauge!(format!("conclave_rocksdb_{}", name.replace(['.', '-'], "_"))).set(value as f64);
    }
}
