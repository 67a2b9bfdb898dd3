//! Accidents that a node survives, and that need an operator all the same. `sys/health` and a metric say that there is one, to anybody;
//! `doctor` has the names and the remedy.

use conclave_core::doctor::{Finding, quoted};

use crate::cluster::Cluster;
use crate::cluster::writers::Volume;
use crate::disk::MIB;
use crate::node::Node;
use crate::node::aside::DIVERGED_PREFIX;

/// Recent logins from one address at one mount that are a flood: about 3 a second for an hour, or all at once.
const LOGINS_MAX: f64 = 3_000.0;

pub struct Warning {
    /// Also that of its findings.
    pub code: &'static str,
    /// Without names or addresses.
    pub summary: &'static str,
    /// Must not use the disk.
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

pub const ALL: [Warning; 6] = [
    Warning {
        code: "no-space",
        summary: "the cluster refuses some writes for lack of disk space",
        find: of_shortage,
    },
    Warning {
        code: "diverged",
        summary: "this node's data has diverged from another node's",
        find: of_divergence,
    },
    Warning {
        code: "files-deleted",
        summary: "files of this node's data directory were deleted",
        find: of_files,
    },
    Warning {
        code: "node-copy",
        summary: "a copy of a running node has tried to take part",
        find: of_duplicates,
    },
    Warning {
        code: "connections",
        summary: "this node has reached its limit of connections",
        find: of_connections,
    },
    Warning { code: "login-flood", summary: "one client logs in again and again", find: of_logins },
];

fn finding(problem: String, remedy: &str) -> Finding {
    Finding::new("", problem, remedy)
}

fn of_shortage(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let Some(shortage) = cluster.shortage() else { return Vec::new() };
    let problem = format!("Space is short: {}. {}", shortage.describe(), what_grows(cluster));
    let remedy = "Enlarge the disks, or delete what is not needed and purge it from the trash. Writes resume by themselves. Never \
                  delete *.log in a data directory";
    vec![
        finding(problem, remedy)
            .with_command("conclave trash list")
            .with_command("conclave trash purge PATH"),
    ]
}

/// For the end of a finding's problem.
pub fn what_grows(cluster: &Cluster) -> String {
    let stored = (cluster.reader.state_files_bytes() + cluster.reader.log_size().bytes()) / MIB;
    let describe = |volume: &Volume| {
        format!("{} MiB to {} by {}", volume.bytes as u64 / MIB, volume.writer.mount, who(volume))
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

fn who(volume: &Volume) -> String {
    let caller = &volume.writer.caller;
    match (caller.client.display_name.as_str(), caller.client.accessor.as_str()) {
        ("", "") => caller.label.clone(),
        (name, "") => format!("{name} ({})", caller.label),
        (name, accessor) => format!("{name} (accessor {accessor})"),
    }
}

fn of_logins(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let of_flood = |volume: &Volume| {
        let mount = &volume.writer.mount;
        let problem =
            format!("Thousands of logins at {mount} come from {}, and each stores a token", who(volume));
        let command = format!("conclave write sys/quotas/rate-limit/logins path={} rate=10", quoted(mount));
        finding(problem, "Let the client keep its token, give its role token_type=batch, or limit its rate")
            .with_command(command)
    };
    cluster
        .writers
        .list()
        .iter()
        .filter(|volume| volume.writer.is_login && volume.writes >= LOGINS_MAX)
        .map(of_flood)
        .collect()
}

fn of_divergence(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    for folder in cluster.files.set_aside.lock().iter().filter(|folder| folder.starts_with(DIVERGED_PREFIX)) {
        let problem = format!(
            "The node's data contradicted its cluster's. It is kept in {folder}, and may have the only copy of some writes"
        );
        let remedy = "To read it, copy the data directory to a machine without a network, run this there, and start that node. Then \
                      delete the folder";
        let command = format!("conclave operator recover -data-dir=COPY -from={} -apply", quoted(folder));
        findings.push(finding(problem, remedy).with_command(command));
    }
    let differing = cluster.differing.lock().clone();
    for other in differing.into_iter().filter_map(|node_id| cluster.node(node_id)) {
        let problem = format!(
            "The node's state differs from that of {}, so they may serve different secrets",
            other.name
        );
        let remedy = "Start all voters: a node that differs from a majority heals by itself. If none agrees, save a backup at each \
                      node, and restore the right one into a new cluster";
        findings.push(finding(problem, remedy).with_command("conclave operator snapshot save FILE"));
    }
    findings
}

fn of_files(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let restored = cluster.files.restored().map(|file| {
        let problem =
            format!("{} was deleted or emptied, and the node has saved its data again", file.display());
        finding(
            problem,
            "Keep cleanup jobs and log rotation away from the data directory: its *.log files hold data",
        )
    });
    let failure = cluster.files.failure().map(|error| {
        let problem = format!(
            "A file of the data directory cannot be restored, so the node may not start again: {error}"
        );
        finding(problem, "Save a backup now. Then restart one node at a time")
            .with_command("conclave operator snapshot save FILE")
    });
    restored.into_iter().chain(failure).collect()
}

fn of_duplicates(_: &Node, cluster: &Cluster) -> Vec<Finding> {
    let mut problems = std::collections::BTreeSet::new();
    for copy in cluster.raft().roster().incarnations.duplicates() {
        let name = cluster.membership.name(copy.node_id);
        problems.insert(format!(
            "A copy of {name} was started at {} within the last day, and was refused",
            copy.address
        ));
    }
    let remedy =
        "Stop and delete the copy: it has that node's key. To try a backup, restore it into a new cluster";
    problems.into_iter().map(|problem| finding(problem, remedy)).collect()
}

fn of_connections(node: &Node, _: &Cluster) -> Vec<Finding> {
    let Some((address, count)) = node.connections.crowded_by() else { return Vec::new() };
    let limit = node.connections.limit();
    let problem = format!(
        "The node has reached its limit of {limit} connections, and closes those of {address}, which had {count}"
    );
    vec![finding(problem, "Let that client reuse or close its connections")]
}
