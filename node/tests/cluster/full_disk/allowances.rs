//! Audit files and backups that are allowed more space than their disk has.

use std::path::Path;

use rustix::process::Signal;
use serde_json::{Value, json};

use super::{SmallDisk, on_small_disks};
use crate::accidents::unseal;
use crate::doctor::Shell;
use crate::harness::{Cluster, eventually};

const TOO_LARGE: &str =
    "conclave audit enable file file_path=a.jsonl rotate_bytes=1073741824 rotate_max_files=10";
const DISK_BYTES: u64 = super::DISK_MIB as u64 * 1024 * 1024;
/// Audit records contain the names of a request's fields, so a long one fills a log quickly.
const PADDING_BYTES: usize = 128 * 1024;

/// Makes a request that changes nothing and has large audit records, and returns its status.
async fn record_much(cluster: &Cluster) -> u16 {
    let body = json!({ "input": "a", "k".repeat(PADDING_BYTES): 1 });
    cluster.call(0, "POST", "sys/audit-hash/file", body).await.status
}

fn verify(shell: &Shell, folder: &Path) -> String {
    let rotated = std::fs::read_dir(folder).unwrap().map(|file| file.unwrap().path().display().to_string());
    let mut files: Vec<_> = rotated.filter(|path| path.contains("a.jsonl-")).collect();
    files.sort();
    shell.run(&format!("conclave audit verify {} {}/a.jsonl", files.join(" "), folder.display()), 0)
}

/// One node, whose audit folder is a small disk.
async fn with_audit_disk() -> Option<(Cluster, SmallDisk)> {
    let disk = SmallDisk::mount()?;
    let mut cluster = Cluster::start(1);
    cluster.stop(0).await;
    cluster.restart_with(0, &["--audit-dir", disk.folder.path().to_str().unwrap()]);
    unseal(&cluster, 0).await;
    Some((cluster, disk))
}

#[tokio::test]
async fn default_limits_fit_the_disk_and_others_are_warned_of() {
    let Some((cluster, disks)) = on_small_disks(1).await else { return };
    let shell = Shell::at(&cluster, 0, &cluster.root_token);

    assert!(!shell.run("conclave audit enable file file_path=a.jsonl", 0).contains("may take"));
    shell.run("conclave audit disable file", 0);

    assert!(shell.run(TOO_LARGE, 0).contains("the audit device file may take 11264 MiB"));
    shell.cure("disk-allowance", Path::new("")).await;

    // The only node's data was moved to its small disk, so schedules are held.
    shell.run("conclave operator activate", 0);
    let folder = disks[0].folder.path().join("backups");
    let schedule =
        "conclave write sys/storage/raft/snapshot-auto/config/daily interval=24h storage_type=local";
    shell.run(&format!("{schedule} retain=3 local_max_space=1073741824 path_prefix={}", folder.display()), 0);
    let finding = shell.finding("disk-allowance").await.to_string();
    assert!(finding.contains("the backup schedule daily may take 1024 MiB"), "{finding}");
}

#[tokio::test]
async fn a_rotating_log_gives_way_before_any_request_is_refused() {
    let Some((cluster, _disks)) = on_small_disks(1).await else { return };
    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    shell.run(TOO_LARGE, 0);

    // The records are larger than the whole disk. The pause keeps the writes of one second within the few
    // megabytes that so small a disk allows between two measurements.
    for round in 0..DISK_BYTES / PADDING_BYTES as u64 * 2 / 3 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        assert_eq!(record_much(&cluster).await, 200);
        if round % 20 == 0 {
            cluster.put(0, "large", &"x".repeat(70_000)).await.expect(200);
        }
    }
    assert!(!cluster.log_of(0).contains("so it refuses"), "{}", cluster.log_of(0));

    shell.finding("audit-dropped").await;
    let health = cluster.call(0, "GET", "sys/health", Value::Null).await.expect(200);
    assert!(health.text.contains("or deleted them early"), "{}", health.text);

    let query = shell.run("conclave audit query secret/kept", 2);
    assert!(query.contains("were deleted for lack of disk space"), "{query}");

    // A copy is verified, because the node may delete another file at any moment.
    let copy = crate::accidents::snapshot(&cluster, 0, "copy");
    let verified = verify(&shell, &copy.join("audit"));
    assert!(verified.contains("early, for lack of disk space"), "{verified}");
}

#[tokio::test]
async fn a_rotating_log_goes_on_when_something_else_fills_its_disk() {
    let Some((cluster, disk)) = with_audit_disk().await else { return };
    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    shell.run(TOO_LARGE, 0);
    for _ in 0..20 {
        assert_eq!(record_much(&cluster).await, 200);
    }

    // The node is paused, so that the filler does not also take the space that the log gives up.
    cluster.signal(0, Signal::STOP);
    disk.fill();
    cluster.signal(0, Signal::CONT);
    for _ in 0..40 {
        assert_eq!(record_much(&cluster).await, 200);
    }
    disk.empty();
    assert!(verify(&shell, disk.folder.path()).contains("early, for lack of disk space"));
}

#[tokio::test]
async fn a_log_without_a_number_of_files_loses_nothing_and_fails_closed() {
    let Some((cluster, disk)) = with_audit_disk().await else { return };
    let shell = Shell::at(&cluster, 0, &cluster.root_token);
    shell.run("conclave audit enable file file_path=a.jsonl rotate_bytes=1000000", 0);
    for _ in 0..20 {
        assert_eq!(record_much(&cluster).await, 200);
    }

    disk.fill();
    eventually("requests are refused", async || record_much(&cluster).await == 503).await;
    disk.empty();
    assert!(!verify(&shell, disk.folder.path()).contains("has deleted"));
}
