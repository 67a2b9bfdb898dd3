//! Accidents that a node survives, but that still need an operator. `sys/health` and a metric tell anybody
//! that there is one. `doctor` gives the names and the remedy.

use std::time::Duration;

use conclave_kernel::time::time_text;
use conclave_system::doctor::{Finding, quoted};

use crate::cluster::Cluster;
use crate::cluster::clock::ACCEPT_COMMAND;
use crate::cluster::writers::Volume;
use crate::disk::{MIB, Shortage, Unit};
use crate::node::Node;

/// This many recent logins from one address at one mount are a flood. The count halves every ten minutes, so
/// it is reached by one burst, or by about 3.5 logins a second for an hour.
const LOGINS_MAX: f64 = 3_000.0;
/// How far the cluster's time may be ahead of the clocks without a warning.
const AHEAD_MS_MAX: u64 = 10 * 60 * 1_000;
/// How long lost audit records and an early deletion of audit files are reported.
const AUDIT_DROPPED_TIME: Duration = Duration::from_secs(24 * 60 * 60);

pub struct Warning {
    /// The warning's code, which its findings have too.
    pub code: &'static str,
    /// A summary without names or addresses, which anybody may read.
    pub summary: &'static str,
    /// Looks for the warning's findings. It must not use the disk.
    find: fn(&Node, &Cluster) -> Vec<Finding>,
}

impl Warning {
    pub fn findings(&self, node: &Node, cluster: &Cluster) -> Vec<Finding> {
        (self.find)(node, cluster)
            .into_iter()
            .map(|finding| Finding { code: self.code.to_owned(), ..finding })
            .collect()
    }
}

pub const ALL: [Warning; 10] = [
    Warning {
        code: "no-space",
        summary: "the cluster refuses some writes for lack of disk space",
        find: check_disk_space,
    },
    Warning {
        code: "audit-dropped",
        summary: "this node has lost audit records, or deleted them early",
        find: check_dropped_audit_records,
    },
    Warning {
        code: "diverged",
        summary: "this node's data has diverged from another node's",
        find: check_divergence,
    },
    Warning {
        code: "files-deleted",
        summary: "files of this node's data directory were deleted",
        find: check_files,
    },
    Warning {
        code: "node-copy",
        summary: "a copy of a node has tried to take part in the cluster",
        find: check_duplicates,
    },
    Warning {
        code: "connections",
        summary: "this node has reached its limit of connections",
        find: check_connections,
    },
    Warning { code: "login-flood", summary: "one client logs in again and again", find: check_logins },
    Warning {
        code: "clock-jump",
        summary: "the cluster's time and the clocks are or were far apart",
        find: check_clocks,
    },
    Warning {
        code: "lost-writes",
        summary: "this node keeps writes that a promotion or a restore may have lost",
        find: check_superseded_data,
    },
    Warning {
        code: "dns",
        summary: "this node cannot resolve the name of a member",
        find: check_member_names,
    },
];

fn finding(problem: String, remedy: &str) -> Finding {
    Finding::new("", problem, remedy)
}

fn check_disk_space(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let Some(shortage) = cluster.shortage() else { return Vec::new() };
    if shortage == Shortage::Full(Unit::Inodes) {
        let remedy = format!(
            "{}. Writes resume by themselves. Never delete *.log in a data directory",
            shortage.remedy()
        );
        return vec![finding(format!("Space is short: {}", shortage.describe()), &remedy)];
    }

    let problem = format!("Space is short: {}. {}", shortage.describe(), what_grows(cluster));
    let remedy = "Enlarge the disks, or delete what is not needed and purge it from the trash. Writes resume by themselves. Never \
                  delete *.log in a data directory";
    vec![
        finding(problem, remedy)
            .with_command("conclave trash list")
            .with_command("conclave trash purge PATH"),
    ]
}

fn check_dropped_audit_records(node: &Node, _: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    for log in node.audit().limited_logs() {
        if log.gave_way_at.is_some_and(|at| at.elapsed() < AUDIT_DROPPED_TIME) {
            let problem = format!(
                "The audit device {} has deleted its oldest files early within the last day, because its disk was nearly full",
                log.device
            );
            findings
                .push(finding(problem, "Enlarge the disk or free some space, or lower the device's limits"));
        }
    }
    for (device, at) in node.audit().drops() {
        if at.elapsed() < AUDIT_DROPPED_TIME {
            let problem = format!("The audit device {device} has lost records within the last day");
            findings
                .push(finding(problem, "Repair its disk or its collector. The node's log names the cause"));
        }
    }
    findings
}

/// Describes the size of the data and its heaviest writers, for the end of a finding's message.
pub fn what_grows(cluster: &Cluster) -> String {
    let stored = (cluster.reader.state_files_bytes() + cluster.reader.log_size().bytes()) / MIB;
    let describe = |volume: &Volume| {
        format!("{} MiB to {} by {}", volume.bytes as u64 / MIB, volume.writer.mount, describe_caller(volume))
    };
    let volumes = cluster.writers.list();
    let heaviest: Vec<_> =
        volumes.iter().take(3).filter(|volume| volume.bytes as u64 >= MIB).map(describe).collect();
    match heaviest.as_slice() {
        [] => format!("The cluster's data takes {stored} MiB"),
        _ => format!(
            "The cluster's data takes {stored} MiB. Recent writes, refused ones included: {}",
            heaviest.join(", ")
        ),
    }
}

fn describe_caller(volume: &Volume) -> String {
    let caller = &volume.writer.caller;
    match (caller.client.display_name.as_str(), caller.client.accessor.as_str()) {
        ("", "") => caller.label.clone(),
        (name, "") => format!("{name} ({})", caller.label),
        (name, accessor) => format!("{name} (accessor {accessor})"),
    }
}

fn check_logins(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let flood_finding = |volume: &Volume| {
        let mount = &volume.writer.mount;
        let problem = format!(
            "Thousands of logins at {mount} come from {}, and each stores a token",
            describe_caller(volume)
        );
        let command = format!("conclave write sys/quotas/rate-limit/logins path={} rate=10", quoted(mount));
        finding(problem, "Make the client reuse its token, give its role token_type=batch, or limit its rate")
            .with_command(command)
    };
    cluster
        .writers
        .list()
        .iter()
        .filter(|volume| volume.writer.is_login && volume.writes >= LOGINS_MAX)
        .map(flood_finding)
        .collect()
}

fn check_divergence(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    let differing = cluster.differing.lock().clone();
    for other in differing.into_iter().filter_map(|node_id| cluster.node(node_id)) {
        let problem = format!(
            "The node's state differs from that of {}, so they may serve different secrets",
            other.name
        );
        let remedy = "Start all voters: a node that differs from a majority repairs itself. If no majority agrees, \
            save a backup at each node, and restore the right one into a new cluster";
        findings.push(finding(problem, remedy).with_command("conclave operator snapshot save FILE"));
    }
    findings
}

fn check_files(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let restored = cluster.files.restored().map(|file| {
        let problem =
            format!("{} was deleted or emptied, and the node has saved its data again", file.display());
        finding(
            problem,
            "Keep cleanup jobs and log rotation away from the data directory: its *.log files hold data",
        )
    });
    let failure = cluster.files.loss().map(|error| {
        let problem = format!(
            "A file of the data directory cannot be restored, so the node may not start again: {error}"
        );
        finding(problem, "Save a backup now. Then restart one node at a time")
            .with_command("conclave operator snapshot save FILE")
    });
    restored.into_iter().chain(failure).collect()
}

fn check_duplicates(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let mut problems = std::collections::BTreeSet::new();
    for copy in cluster.raft().roster().incarnations.duplicates() {
        let name = cluster.membership.name(copy.node_id);
        problems.insert(format!(
            "A copy of {name} was started at {} within the last day, and was refused",
            copy.address
        ));
    }
    let remedy = "Unless you have restored that node yourself, stop and delete the copy, and restart the original, \
        which replaces its key. If the refused node is the original, a copy has the root key: remove the \
        copy, and then run 'conclave operator rotate-root -replace-ca'. To test a backup, restore it \
        into a new cluster";
    problems.into_iter().map(|problem| finding(problem, remedy)).collect()
}

fn check_connections(node: &Node, _: &Cluster) -> Vec<Finding> {
    let Some((address, count)) = node.connections.crowded_by() else { return Vec::new() };
    let limit = node.connections.limit();
    let problem = format!(
        "The node has reached its limit of {limit} connections, and closes those of {address}, which had {count}"
    );
    vec![finding(problem, "Let that client reuse or close its connections")]
}

fn check_clocks(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    if !cluster.knows_time() {
        return Vec::new();
    }

    if let Some(ahead_ms) = cluster.clocks_ahead_ms() {
        let problem = format!(
            "The clocks are {} ahead of the cluster's time: either the clocks are wrong, or all nodes \
             were down. Nothing was purged because of the jump yet",
            format_roughly(ahead_ms)
        );
        let remedy = "If the clocks are wrong, set them now: that repairs everything. Accept their time only if it \
            is right. Accepting cannot be undone, and happens by itself within a day";
        return vec![finding(problem, remedy).with_command(ACCEPT_COMMAND)];
    }

    let now_ms = cluster.now_ms();
    let behind_ms = now_ms.saturating_sub(cluster.agreed_ms(now_ms));
    if behind_ms > AHEAD_MS_MAX {
        let problem = format!(
            "The cluster's time is {} ahead of the clocks, and so are the dates that it shows",
            format_roughly(behind_ms)
        );
        let remedy = "If the clocks are wrong, set them. Otherwise the cluster's time runs slower until it is \
            right, which takes five times as long as the difference";
        return vec![finding(problem, remedy)];
    }

    let Some(jump) = *cluster.clock_jump.lock() else { return Vec::new() };
    let Some(ended_ms) = jump.ended_ms else { return Vec::new() };
    let problem = format!(
        "The clocks were {} ahead until {}. The cluster's time did not follow, and nothing was purged",
        format_roughly(jump.ahead_ms),
        time_text(ended_ms)
    );
    let remedy = "Check the time servers, and the dates of certificates that were issued meanwhile. Then clear this finding";
    vec![finding(problem, remedy).with_command(ACCEPT_COMMAND)]
}

fn format_roughly(duration_ms: u64) -> String {
    match (duration_ms + 30_000) / 60_000 {
        minutes @ ..120 => format!("{minutes} minutes"),
        minutes @ 120..2_880 => format!("{} hours", minutes / 60),
        minutes => format!("{} days", minutes / 1_440),
    }
}

fn check_superseded_data(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    if cluster.files.with_lost_writes.lock().is_empty() {
        return Vec::new();
    }
    let problem = "The node keeps data from before a promotion or a restore, which may have writes that the cluster lacks";
    let remedy = "Fetch or repeat what you need, and then delete the data with -drop";
    vec![finding(problem.to_owned(), remedy).with_command("conclave operator lost")]
}

fn check_member_names(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let names = cluster.book.names();
    let addresses = cluster.members().into_iter().map(|member| member.node.cluster_addr);
    let describe = |address| {
        let problem = format!(
            "The name in {address} cannot be resolved, so that member is lost if its IP address changes"
        );
        finding(problem, "Repair the name server, or the member's DNS record")
    };
    addresses.filter(|address| names.is_failing(address)).map(describe).collect()
}
