//! Files that rotate: no line is lost, and the hash chain holds across restarts, crashes and deleted files.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::tests::{PATIENCE, file_device, open, record_one, unsynced_file_device, whole};
use super::*;
use crate::settings::{Rotation, Target};

/// Three records of [`write`] fill a file.
const SMALL: Rotation = Rotation { bytes: Some(700), age: None, files_max: None, is_by_disk: false };

fn rotating(mut device: DeviceSettings, wanted: Rotation) -> Vec<DeviceSettings> {
    let Target::File { rotation, .. } = &mut device.target else { panic!("it is a file") };
    *rotation = wanted;
    vec![device]
}

async fn write(audit_log: &AuditLog, numbers: std::ops::Range<usize>) {
    for number in numbers {
        let record = format!("{{\"time\":\"2020-01-01T00:00:00Z\",\"type\":\"request\",\"n\":{number}}}");
        audit_log.devices().unwrap().offer(|_| record.clone().into_bytes().into()).taken().await.unwrap();
    }
}

/// As the shell expands `a.log-* a.log`.
fn files(folder: &Path) -> Vec<PathBuf> {
    let all = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = all.filter(|path| path.to_str().unwrap().contains("a.log-")).collect();
    files.sort();
    files.push(folder.join("a.log"));
    files
}

fn numbers(folder: &Path) -> Vec<u64> {
    whole(&files(folder).iter().map(PathBuf::as_path).collect::<Vec<_>>(), None)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_file_is_rotated_and_the_chain_goes_on() {
    for device in [file_device("a"), unsynced_file_device("a")] {
        let folder = tempfile::tempdir().unwrap();
        write(&open(folder.path(), rotating(device, SMALL)), 0..20).await;
        assert_eq!(numbers(folder.path()), (0..20).collect::<Vec<_>>());
        assert_eq!(files(folder.path()).len(), 7);
    }
}

#[tokio::test]
async fn a_crash_between_the_steps_of_a_rotation_breaks_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let audit_log = open(folder.path(), rotating(file_device("a"), SMALL));
    write(&audit_log, 0..4).await;
    // What a kill leaves after the renaming, and after the new file was made.
    for has_new_file in [false, true] {
        let crashed = tempfile::tempdir().unwrap();
        for file in [files(folder.path()).remove(0), folder.path().join("a.head")] {
            fs::copy(&file, crashed.path().join(file.file_name().unwrap())).unwrap();
        }
        if has_new_file {
            fs::write(crashed.path().join("a.log"), "{\"torn").unwrap();
        }
        write(&open(crashed.path(), rotating(file_device("a"), SMALL)), 3..5).await;
        assert_eq!(numbers(crashed.path()), [0, 1, 2, 3, 4]);
    }
}

#[tokio::test]
async fn the_age_of_a_file_is_that_of_its_first_record_also_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let daily = || {
        rotating(file_device("a"), Rotation { age: Some(Duration::from_secs(86_400)), ..Rotation::default() })
    };
    write(&open(folder.path(), daily()), 0..2).await;
    assert_eq!(files(folder.path()).len(), 1);
    // The records say that they are of 2020.
    let audit_log = open(folder.path(), daily());
    for number in 2..4 {
        record_one(&audit_log, number).await.unwrap();
    }
    assert_eq!((files(folder.path()).len(), numbers(folder.path())), (2, vec![0, 1, 2, 3]));
}

#[tokio::test]
async fn verification_accepts_the_deletions_of_the_node_and_no_others() {
    let folder = tempfile::tempdir().unwrap();
    let audit_log = open(folder.path(), rotating(file_device("a"), Rotation { files_max: Some(2), ..SMALL }));
    write(&audit_log, 0..30).await;
    let began = Instant::now();
    while files(folder.path()).len() > 3 {
        assert!(began.elapsed() < PATIENCE, "old files stay");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let kept = files(folder.path());
    let verify = |files: &[PathBuf]| verify::run(files, 1, None).unwrap();
    let report = verify(&kept);
    assert_eq!((kept.len(), &report["findings"]), (3, &json!([])));
    assert!(report["first"].as_u64().unwrap() > 20, "{report}");
    assert_eq!(verify(&kept[1..])["whole"], Value::Bool(false));
    assert_eq!(verify(&[kept[0].clone(), kept[2].clone()])["whole"], Value::Bool(false));
}
