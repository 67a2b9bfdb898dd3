//! Devices that come and go while a node runs.

use std::fs;
use std::path::Path;

use conclave_system::audit::Head;

use super::*;

/// How long a thread may take to get its turn on a busy machine.
const PATIENCE: std::time::Duration = std::time::Duration::from_secs(20);
const PROBE: &[u8] = b"{\"probe\":1}";

fn audit_log(folder: &Path) -> Arc<AuditLog> {
    AuditLog::open(
        &Settings { folder: folder.to_owned(), data_dir: folder.to_owned(), ..Settings::default() },
        "n1",
    )
    .unwrap()
}

fn enabled(name: &str, r#type: &str, option: (&str, &str)) -> Enabled {
    Enabled {
        accessor: format!("audit_{name}_{option:?}"),
        name: name.to_owned(),
        r#type: r#type.to_owned(),
        description: String::new(),
        is_limited_by_disk: false,
        options: [(option.0.to_owned(), option.1.to_owned())].into(),
    }
}

fn table(revision: u64, devices: &[&Enabled]) -> DeviceTable {
    DeviceTable { revision, devices: devices.iter().copied().cloned().collect(), ..DeviceTable::default() }
}

async fn record(audit_log: &AuditLog) -> Result<(), NotTaken> {
    audit_log.devices().expect("a device").offer(|_| b"{\"a\":1}".to_vec().into()).taken().await
}

fn numbers(path: &Path) -> Vec<u64> {
    let text = fs::read_to_string(path).unwrap();
    text.lines().map(|line| Head::of_lines(line.as_bytes()).expect("a whole line").number).collect()
}

#[tokio::test]
async fn a_device_takes_records_while_it_is_enabled_and_its_chain_goes_on_when_it_is_again() {
    let folder = tempfile::tempdir().unwrap();
    let (audit_log, path) = (audit_log(folder.path()), folder.path().join("a.log"));
    assert!(audit_log.devices().is_none());
    let device = enabled("a", "file", ("file_path", "a.log"));
    audit_log.prepare(device.clone(), DeviceTable::default(), PROBE.to_vec().into()).await.unwrap();
    assert!(audit_log.devices().is_none(), "it is not enabled yet");
    audit_log.adopt(table(1, &[&device])).await;
    record(&audit_log).await.unwrap();
    audit_log.adopt(table(2, &[])).await;
    assert!(audit_log.devices().is_none());
    let again = Enabled { accessor: "another".to_owned(), ..device };
    audit_log.adopt(table(3, &[&again])).await;
    // Older news that comes late undoes nothing.
    audit_log.adopt(table(2, &[])).await;
    assert_eq!(audit_log.revision(), 3);
    record(&audit_log).await.unwrap();
    // The first is the probe.
    assert_eq!(numbers(&path), [1, 2, 3]);
}

#[tokio::test]
async fn where_a_required_device_cannot_be_opened_only_another_required_one_can_stand_in() {
    let folder = tempfile::tempdir().unwrap();
    let audit_log = audit_log(folder.path());
    fs::create_dir(folder.path().join("a.log")).unwrap();
    let bad = enabled("a", "file", ("file_path", "a.log"));
    assert!(audit_log.prepare(bad.clone(), DeviceTable::default(), PROBE.to_vec().into()).await.is_err());
    audit_log.adopt(table(1, &[&bad])).await;
    assert!(audit_log.is_lacking());
    assert_eq!(record(&audit_log).await, Err(NotTaken));
    let good = enabled("b", "file", ("file_path", "b.log"));
    audit_log.adopt(table(2, &[&bad, &good])).await;
    assert_eq!(record(&audit_log).await, Ok(()));
    // Tried again once it can be opened.
    fs::remove_dir(folder.path().join("a.log")).unwrap();
    audit_log.adopt(table(2, &[&bad, &good])).await;
    assert!(!audit_log.is_lacking());
    record(&audit_log).await.unwrap();
    // The other one may have been the first to take it.
    let began = std::time::Instant::now();
    while numbers(&folder.path().join("a.log")) != [1] {
        assert!(began.elapsed() < PATIENCE, "the device that was opened again took nothing");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn no_two_devices_write_to_one_file() {
    let folder = tempfile::tempdir().unwrap();
    let audit_log = audit_log(folder.path());
    let one = enabled("one", "file", ("file_path", "a.log"));
    let other = enabled("other", "file", ("file_path", "a.log"));
    let error = audit_log.prepare(other, table(1, &[&one]), PROBE.to_vec().into()).await.unwrap_err();
    assert!(error.contains("same file"), "{error}");
}

#[tokio::test]
async fn a_required_device_that_takes_nothing_is_not_enabled() {
    let folder = tempfile::tempdir().unwrap();
    let audit_log = audit_log(folder.path());
    let (_port, closed) = crate::tests::reserved_port();
    let mut device = enabled("far", "socket", ("address", &format!("tcp:{closed}")));
    let error =
        audit_log.prepare(device.clone(), DeviceTable::default(), PROBE.to_vec().into()).await.unwrap_err();
    assert!(error.contains("does not accept records"), "{error}");
    device.options.insert("required".to_owned(), "false".to_owned());
    audit_log.prepare(device, DeviceTable::default(), PROBE.to_vec().into()).await.unwrap();
}
