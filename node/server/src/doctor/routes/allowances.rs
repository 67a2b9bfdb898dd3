//! Compares what audit files and backups are allowed to take with the room on their disks, and suggests
//! limits for audit files that fit. These functions block on the disk.
//!
//! Raft's log needs no such check, because it is purged by its bytes whatever its settings are.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use conclave_system::audit::Enabled;
use conclave_system::backup_schedule::{CONFIGURED, Destination, Schedules, status};
use conclave_system::doctor::{Finding, quoted};
use tokio::sync::Semaphore;

use crate::audit::settings::{ROTATE_BYTES_MIN, Stream};
use crate::audit::{LimitedLog, bytes_of_log, reserve_bytes};
use crate::cluster::Cluster;
use crate::cluster::space::spare_bytes;
use crate::disk::{MIB, Space};
use crate::failure::Failure;
use crate::node::Node;
use crate::pipeline::plan;

const SUGGESTED_FILES: u64 = 10;
const SUGGESTED_FILE_BYTES_MAX: u64 = 1 << 30;
/// Suggested limits use the disk's room divided by this number. The rest is left for data and other logs.
const SUGGESTED_PART: u64 = 3;

/// Limits the threads that wait for a disk, since a folder of backups may be on a network share that hangs.
static EXAMINATIONS: Semaphore = Semaphore::const_new(8);

type Options = BTreeMap<String, String>;

/// The space that one audit device or backup schedule may take.
struct Allowance {
    owner: Owner,
    folder: PathBuf,
    bytes: u64,
    /// How many of the allowed bytes are in use already.
    used: u64,
}

enum Owner {
    AuditDevice(String),
    BackupSchedule(String),
}

/// The disk of a folder.
struct FolderDisk {
    device: u64,
    is_data_disk: bool,
    /// The free bytes beyond the disk's reserve. Negative if the reserve is being used.
    spare: i64,
}

impl FolderDisk {
    /// Measures the disk that `folder` is on or would be created on. Returns `None` if that fails.
    fn measure(folder: &Path, node: &Node, cluster: &Cluster) -> Option<Self> {
        let folder = std::path::absolute(folder).ok()?;
        let existing = folder.ancestors().find(|path| path.exists())?;
        let device = existing.metadata().ok()?.dev();
        let is_data_disk = node.config.data_dir.metadata().is_ok_and(|data| data.dev() == device);

        let space = Space::measure(existing).ok()??.bytes;
        let mut spare = space.free.cast_signed() - reserve_bytes(space.size).cast_signed();
        if is_data_disk && let Some(beside_data) = cluster.space.own().and_then(|own| spare_bytes(&own)) {
            spare = spare.min(beside_data);
        }
        Some(Self { device, is_data_disk, spare })
    }
}

/// Returns a finding for each disk of this node whose allowances do not fit together, and one if all backups share the
/// data's disk.
pub fn examine(node: &Node, cluster: &Cluster) -> Result<Vec<Finding>, Failure> {
    let Ok(_examining) = EXAMINATIONS.try_acquire() else {
        let problem = "The disk space for audit files and backups was not examined: a disk does not respond";
        return Ok(vec![Finding::new("incomplete", problem, "Check their folders on the node's machine")]);
    };

    let audit_allowances = node.audit().limited_logs().into_iter().filter_map(audit_log_allowance);
    let (backups, schedules) = backup_allowances(cluster)?;
    let shares_disk = |backups: &Allowance| {
        FolderDisk::measure(&backups.folder, node, cluster).is_some_and(|disk| disk.is_data_disk)
    };
    let mut findings = Vec::new();
    if !backups.is_empty() && backups.len() == schedules && backups.iter().all(shares_disk) {
        let problem = "All scheduled backups are on the same disk as the node's data, and are lost with it";
        findings.push(Finding::new(
            "backup-disk",
            problem,
            "Schedule backups to a bucket, or to a folder on shared storage",
        ));
    }

    let mut by_disk = BTreeMap::<u64, (i64, Vec<Allowance>)>::new();
    for allowance in audit_allowances.chain(backups) {
        if let Some(disk) = FolderDisk::measure(&allowance.folder, node, cluster) {
            by_disk.entry(disk.device).or_insert((disk.spare, Vec::new())).1.push(allowance);
        }
    }

    let enabled = plan::audit_devices(cluster, None)?.unwrap_or_default().devices;
    for (spare, allowances) in by_disk.into_values() {
        let Some(problem) = excess(&allowances, spare) else { continue };
        let remedy = "Enlarge the disk, or lower rotate_bytes and rotate_max_files of an audit device, or retain \
                      and local_max_space of a schedule. Otherwise audit records are deleted early, and backups fail";
        let mut finding = Finding::new("disk-allowance", problem, remedy);

        for device in
            enabled.iter().filter(|device| allowances.iter().any(|allowance| allowance.belongs_to(device)))
        {
            finding.commands.extend(enable_again(node, cluster, device));
        }
        findings.push(finding);
    }
    Ok(findings)
}

/// Returns a warning if the files of a device that was just enabled do not fit their disk at some member.
pub fn warning_for(node: &Node, cluster: &Cluster, device: &Enabled) -> Option<String> {
    let all: Vec<_> = node.audit().limited_logs().into_iter().filter_map(audit_log_allowance).collect();
    let disk_of = |allowance: &Allowance| FolderDisk::measure(&allowance.folder, node, cluster);
    let disk = disk_of(all.iter().find(|allowance| allowance.belongs_to(device))?)?;

    let is_on_disk = |other: &Allowance| disk_of(other).is_some_and(|other| other.device == disk.device);
    let on_disk: Vec<_> = all.into_iter().filter(is_on_disk).collect();
    let problem = excess(&on_disk, spare_at_all_members(&disk, cluster))?;
    let [disable, enable] = enable_again(node, cluster, device);
    Some(format!("{problem}, so audit records will be deleted early. These limits fit: {disable}; {enable}"))
}

impl Allowance {
    fn belongs_to(&self, device: &Enabled) -> bool {
        matches!(&self.owner, Owner::AuditDevice(name) if *name == device.name)
    }
}

/// Describes the allowances of one disk if they are more than its room, and otherwise returns `None`.
fn excess(allowances: &[Allowance], spare: i64) -> Option<String> {
    let allowed = allowances.iter().map(|allowance| allowance.bytes).fold(0, u64::saturating_add);
    let room = allowances.iter().map(|allowance| allowance.used).sum::<u64>().saturating_add_signed(spare);
    if allowed <= room {
        return None;
    }

    let describe = |allowance: &Allowance| {
        let mib = allowance.bytes.div_ceil(MIB);
        match &allowance.owner {
            Owner::AuditDevice(name) => format!("the audit device {name} may take {mib} MiB"),
            Owner::BackupSchedule(name) => format!("the backup schedule {name} may take {mib} MiB"),
        }
    };
    let described: Vec<_> = allowances.iter().map(describe).collect();
    let folder = allowances.first()?.folder.display();
    Some(format!("The disk of {folder} has room for {} MiB, but {}", room / MIB, described.join(", and ")))
}

/// Returns the allowance that an operator has given an audit log, or `None` if its settings name no size.
fn audit_log_allowance(log: LimitedLog) -> Option<Allowance> {
    Some(Allowance {
        bytes: log.rotation.bytes_of_all().filter(|_| !log.rotation.is_by_disk)?,
        used: bytes_of_log(&log.path),
        folder: log.path.parent()?.to_owned(),
        owner: Owner::AuditDevice(log.device),
    })
}

/// Returns the allowances of the schedules whose last backup this node has written to a folder. That node
/// makes the next backups too. Also returns the number of all schedules.
fn backup_allowances(cluster: &Cluster) -> Result<(Vec<Allowance>, usize), Failure> {
    let (made_here, count) = plan::read_state(cluster, |ctx| {
        let mut schedules = Schedules::load(ctx.view, ctx.barrier)?.by_name;
        schedules.extend(cluster.backup.clone().map(|schedule| (CONFIGURED.to_owned(), schedule)));

        let count = schedules.len();
        let mut made_here = Vec::new();
        for (name, schedule) in schedules {
            if let Some(last) = status::load(ctx.view, ctx.barrier, &name)?.0.and_then(|status| status.last)
                && last.node_id == cluster.node_id
            {
                made_here.push((name, schedule, last.bytes));
            }
        }
        Ok((made_here, count))
    })?;

    let mut allowances = Vec::new();
    for (name, schedule, last_bytes) in made_here {
        let Destination::Local { max_bytes } = schedule.place else { continue };
        // The oldest backup is deleted only after a new one was written.
        let retained_bytes = last_bytes.saturating_mul(schedule.retention().usual_count() + 1);
        let folder = PathBuf::from(&schedule.path_prefix);
        allowances.push(Allowance {
            owner: Owner::BackupSchedule(name),
            bytes: if max_bytes > 0 { max_bytes } else { retained_bytes },
            used: bytes_with_prefix(&folder, &schedule.file_prefix),
            folder,
        });
    }
    Ok((allowances, count))
}

fn bytes_with_prefix(folder: &Path, prefix: &str) -> u64 {
    let files = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let matching = files.filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    matching.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// Returns the spare bytes of `disk` at the member that has the fewest. Members report only their data disks.
fn spare_at_all_members(disk: &FolderDisk, cluster: &Cluster) -> i64 {
    if !disk.is_data_disk {
        return disk.spare;
    }
    let contacts = cluster.members().into_iter().filter_map(|member| cluster.contacts.get(member.node_id));
    let reports = contacts.filter(|contact| contact.is_reached()).filter_map(|contact| contact.disk_space);
    reports.filter_map(|report| spare_bytes(&report)).fold(disk.spare, i64::min)
}

/// Returns the two commands that replace a file device by the same one with limits that fit its disk.
pub fn enable_again(node: &Node, cluster: &Cluster, device: &Enabled) -> [String; 2] {
    let name = quoted(&device.name);
    let options = with_rotation(node, cluster, device.options.clone());
    let description = match device.description.as_str() {
        "" => String::new(),
        text => format!(" -description={}", quoted(text)),
    };
    [
        format!("conclave audit disable {name}"),
        format!("conclave audit enable -path={name}{description} file {options}"),
    ]
}

/// Formats the options of a file device as command arguments, with limits that fit the file's disk.
fn with_rotation(node: &Node, cluster: &Cluster, mut options: Options) -> String {
    let path = node.config.audit.folder.join(file_path(&options).unwrap_or_default());
    let disk = path.parent().and_then(|folder| FolderDisk::measure(folder, node, cluster));
    let room = disk.map_or(u64::MAX, |disk| {
        bytes_of_log(&path).saturating_add_signed(spare_at_all_members(&disk, cluster))
    });

    let (bytes, files) =
        fitting_limits(room, number(&options, "rotate_bytes"), number(&options, "rotate_max_files"));
    options.insert("rotate_bytes".to_owned(), bytes.to_string());
    options.insert("rotate_max_files".to_owned(), files.to_string());

    let arguments: Vec<_> = options.iter().map(|(name, text)| quoted(&format!("{name}={text}"))).collect();
    arguments.join(" ")
}

/// Returns `rotate_bytes` and `rotate_max_files` for a log that has `room` bytes. The limits that the operator
/// has set are kept as far as they fit.
fn fitting_limits(room: u64, bytes: Option<u64>, files: Option<u64>) -> (u64, u64) {
    let budget = room / SUGGESTED_PART;
    let files_max = (budget / ROTATE_BYTES_MIN).saturating_sub(1).max(1);
    let files = files.unwrap_or(SUGGESTED_FILES).min(files_max);

    // Round down to a power of two, so that all members suggest the same size, even while their disks fill a little.
    let bytes_max: u64 = 1 << (budget / (files + 1)).max(ROTATE_BYTES_MIN).ilog2();
    (bytes.unwrap_or(SUGGESTED_FILE_BYTES_MAX).min(bytes_max), files)
}

/// Whether a device writes to a disk, and deletes nothing there.
pub fn grows_without_limit(device: &Enabled) -> bool {
    let is_stream = file_path(&device.options).is_some_and(|path| Stream::of_file_path(path).is_some());
    let is_limited = device.is_limited_by_disk || number(&device.options, "rotate_max_files").is_some();
    device.r#type == "file" && !is_stream && !is_limited
}

fn file_path(options: &Options) -> Option<&str> {
    options.get("file_path").or(options.get("path")).map(String::as_str)
}

/// Parses a numeric option. Returns `None` if the option is missing, malformed or 0.
fn number(options: &Options, name: &str) -> Option<u64> {
    options.get(name)?.parse().ok().filter(|number| *number > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggested_limits_fit_and_keep_what_the_operator_has_set() {
        assert_eq!(fitting_limits(u64::MAX, None, None), (1 << 30, 10));
        assert_eq!(fitting_limits(1_500 * MIB, None, None), (32 * MIB, 10));
        assert_eq!(fitting_limits(1_500 * MIB, Some(100_000), Some(50)), (100_000, 50));
        assert_eq!(fitting_limits(1_500 * MIB, Some(1 << 30), Some(50)), (8 * MIB, 50));
        assert_eq!(fitting_limits(3 * MIB, None, Some(u64::MAX)), (ROTATE_BYTES_MIN, 15));
        assert_eq!(fitting_limits(0, None, None), (ROTATE_BYTES_MIN, 1));
    }
}
