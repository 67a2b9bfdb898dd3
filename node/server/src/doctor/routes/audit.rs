//! The findings about a node's audit devices. These functions block on the disk.

use conclave_kernel::time::DAY_MS;
use conclave_runtime::clock::wall_clock_ms;
use conclave_system::doctor::Finding;

use super::allowances;
use crate::audit::settings::Target;
use crate::audit::{LimitedLog, cut_at};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::node::Node;
use crate::pipeline::plan;

/// How far back a log should reach, unless an operator has chosen its limits.
const DAYS_MIN: u64 = 30;

pub fn examine(node: &Node, cluster: &Cluster) -> Result<Vec<Finding>, Failure> {
    let Some(devices) = node.audit().devices() else {
        let problem =
            "The built-in audit file cannot be opened: nobody can tell who has read or changed a secret";
        let remedy = "Let the server's user write to audit_dir, which no other node may use. The node's log names the cause";
        return Ok(vec![Finding::new("audit", problem, remedy)]);
    };

    let mut findings = check_growth(node, cluster)?;
    findings.extend(check_remote(node));
    // A collector keeps the older records.
    if devices.iter().all(|(_, kind, _)| kind == "file") {
        findings.extend(node.audit().limited_logs().iter().filter_map(check_reach));
    }
    Ok(findings)
}

/// Reports a log that deletes recent records, because its disk allows no more.
fn check_reach(log: &LimitedLog) -> Option<Finding> {
    let oldest_ms = u64::try_from(cut_at(&log.path)?.as_millisecond()).ok()?;
    let is_short = wall_clock_ms().saturating_sub(oldest_ms) < DAYS_MIN * DAY_MS;
    (is_short && log.rotation.is_by_disk).then(|| {
        let problem = format!("The audit device {} deletes records that are less than {DAYS_MIN} days old", log.device);
        let remedy = "Send the log to a collector, enlarge the disk and restart the node, or enable a file with limits of your own";
        Finding::new("audit-short", problem, remedy)
    })
}

/// Reports the files that have no limit.
fn check_growth(node: &Node, cluster: &Cluster) -> Result<Vec<Finding>, Failure> {
    let unbounded = |name: &str, remedy: &str| {
        let problem = format!("The files of the audit device {name} grow until their disk is full");
        Finding::new("audit-rotation", problem, remedy)
    };
    let mut findings = Vec::new();
    // Checking `files_max` is enough, because it cannot be set without a size or an age.
    for device in &node.config.audit.devices {
        if matches!(&device.target, Target::File { rotation, .. } if rotation.files_max.is_none()) {
            let remedy = "Configure it as a section [[audit]] with rotate_bytes and rotate_max_files, and restart the node";
            findings.push(unbounded(&device.name, remedy));
        }
    }

    let enabled = plan::audit_devices(cluster, None)?.unwrap_or_default().devices;
    for device in enabled.iter().filter(|device| allowances::grows_without_limit(device)) {
        let remedy = "Enable it again with rotation, which deletes the oldest records. The device does not record \
            requests made between the two commands";
        let commands = allowances::enable_again(node, cluster, device).into();
        findings.push(Finding { commands, ..unbounded(&device.name, remedy) });
    }
    Ok(findings)
}

/// Reports a remote audit device that is the only required one. One working required device is enough for a
/// request, so two collectors are not a single point of failure.
fn check_remote(node: &Node) -> Option<Finding> {
    let devices = node.audit().devices()?;
    let required: Vec<_> = devices.iter().filter(|(.., is_required)| *is_required).collect();
    let [(name, "socket" | "http" | "syslog", _)] = required.as_slice() else { return None };

    let problem =
        format!("{name} is the only required audit device: without its collector, every request is refused");
    let command = "conclave audit enable -path=fallback file file_path=fallback.jsonl";
    Some(
        Finding::new("audit-collector", problem, "Enable a file audit device as a fallback")
            .with_command(command),
    )
}
