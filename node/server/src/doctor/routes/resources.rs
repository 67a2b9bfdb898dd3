//! The findings about a node's disks and file descriptors. These functions block on the disk.

use std::path::Path;
use std::time::Duration;

use conclave_system::doctor::Finding;

use crate::cluster::Cluster;
use crate::disk::{Disk, FREE_INODES, MIB, Supply, Unit};
use crate::doctor::warnings::what_grows;
use crate::node::Node;
use crate::node::connections::{OPEN_FILES_ADVISED, open_files_max};

/// These thresholds match the alert rules that Conclave ships.
const FREE_PERCENT_MIN: u64 = 10;
const TIME_UNTIL_FULL_MIN: Duration = Duration::from_secs(7 * 24 * 3_600);

pub fn examine(node: &Node, cluster: &Cluster) -> Vec<Finding> {
    let audit = || format!("Audit files take {} MiB", bytes_in(&node.audit().folder().in_use()) / MIB);
    let data = || {
        let aside = cluster.files.set_aside.lock().join(", ");
        let aside = if aside.is_empty() { aside } else { format!(". Old data is kept in {aside}") };
        format!("{}. {}{aside}", what_grows(cluster), audit())
    };

    // The audit folder exists only once there is a device.
    let audit_folder =
        Some(node.audit().folder().in_use()).filter(|folder| !matches!(folder.try_exists(), Ok(false)));
    let findings = [
        check_measurable("data_dir", &node.disk, &node.config.data_dir),
        audit_folder.and_then(|folder| check_measurable("audit_dir", &node.audit_disk, &folder)),
        check_disk("data_dir", &node.disk, data),
        check_disk("audit_dir", &node.audit_disk, audit),
        cluster.files.hindrance().map(|error| hindrance_finding(&error)),
        check_open_files(node),
    ];
    findings.into_iter().flatten().collect()
}

/// Reports a disk that cannot be measured. Measures it again, since its last good measurement may be old.
fn check_measurable(setting: &str, disk: &Disk, folder: &Path) -> Option<Finding> {
    let reason = match disk.measure(folder) {
        Ok(Some(_)) => return None,
        Ok(None) => "its file system reports no size".to_owned(),
        Err(error) => error.to_string(),
    };
    let problem = format!("The free space of {setting} was not examined: {reason}");
    Some(Finding::new("incomplete", problem, "Check that folder and its disk on the node's machine"))
}

/// Reports a disk that is short of bytes or, failing that, of inodes. `content` describes what takes the disk's bytes.
fn check_disk(setting: &str, disk: &Disk, content: impl Fn() -> String) -> Option<Finding> {
    let time_left = |supply: Supply| disk.trend(supply.unit).time_until_full();
    disk.supplies().find_map(|supply| check_supply(setting, supply, time_left(supply), &content))
}

fn check_supply(
    setting: &str,
    supply: Supply,
    time_left: Option<Duration>,
    content: impl Fn() -> String,
) -> Option<Finding> {
    let Supply { unit, free, size } = supply;
    let time_left = time_left.filter(|left| *left < TIME_UNTIL_FULL_MIN);
    if free >= size / 100 * FREE_PERCENT_MIN && !supply.is_full() && time_left.is_none() {
        return None;
    }

    let trend =
        time_left.map(|left| format!(", and at this rate is full in {} hours", left.as_secs() / 3_600));
    let trend = trend.unwrap_or_default();
    let (left, remedy) = match unit {
        Unit::Bytes => (
            format!("{} of {} MiB free{trend}. {}", free / MIB, size / MIB, content()),
            "Free some space, or enlarge the disk: when it is full, requests are refused or go unrecorded",
        ),
        Unit::Inodes => {
            (format!("{free} of {size} inodes free{trend}. Each new file needs one"), FREE_INODES)
        }
    };
    Some(Finding::new("disk", format!("The disk of {setting} has {left}"), remedy))
}

fn hindrance_finding(error: &str) -> Finding {
    let problem = format!("The node cannot check or flush its files in data_dir: {error}");
    let remedy = "Check that folder's permissions, and the bytes, inodes and quotas of its disk. The node tries again \
                  by itself";
    Finding::new("disk", problem, remedy)
}

fn bytes_in(folder: &Path) -> u64 {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

fn check_open_files(node: &Node) -> Option<Finding> {
    let files = open_files_max();
    if files >= OPEN_FILES_ADVISED {
        return None;
    }

    let problem = format!(
        "The node may open only {files} files, so it accepts at most {} connections",
        node.connections.limit()
    );
    let remedy =
        "Raise its hard limit to 65536 (LimitNOFILE in systemd, --ulimit nofile in Docker), and restart it";
    Some(Finding::new("open-files", problem, remedy))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_can_no_longer_be_measured_is_a_finding() {
        let disk = Disk::default();
        assert!(check_measurable("data_dir", &disk, &std::env::temp_dir()).is_none());
        assert_eq!(
            check_measurable("data_dir", &disk, Path::new("/nonexistent")).unwrap().code,
            "incomplete"
        );
    }

    #[test]
    fn a_disk_is_a_finding_with_less_than_a_tenth_or_a_week_left() {
        let problem = |free_mib: u64, time_left| {
            let bytes = Supply { unit: Unit::Bytes, free: free_mib * MIB, size: 1_000 * MIB };
            check_supply("data_dir", bytes, time_left, || "It grows".to_owned())
                .map(|finding| finding.problem)
        };
        assert!(check_disk("data_dir", &Disk::default(), String::new).is_none());
        assert_eq!(problem(100, Some(TIME_UNTIL_FULL_MIN)), None);
        assert_eq!(problem(99, None).unwrap(), "The disk of data_dir has 99 of 1000 MiB free. It grows");
        assert!(problem(500, Some(TIME_UNTIL_FULL_MIN / 7)).unwrap().contains("is full in 24 hours"));
    }
}
