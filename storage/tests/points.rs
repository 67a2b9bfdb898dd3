//! Tests the order of durable steps: nothing is acknowledged before it is synced, and there is no
//! sync between writes that belong together. The data after a power cut depends on this order,
//! which is not observable in a running process.

mod common;

use std::sync::Arc;
use std::sync::Mutex;

use common::{append, blank, log_id, open, vote};
use conclave_faults::failpoint::{self, Point};
use openraft::storage::RaftLogStorage as _;

const LOG: &[Point] = &[
    Point::LogAppend,
    Point::LogAppended,
    Point::LogSync,
    Point::LogSynced,
    Point::VoteSave,
    Point::VoteWritten,
    Point::VoteSynced,
    Point::TruncateBegin,
    Point::TruncateWritten,
    Point::TruncateSynced,
];

/// The points of the log that are passed from now on, in order.
fn passed() -> Arc<Mutex<Vec<Point>>> {
    let passed = Arc::new(Mutex::new(Vec::new()));
    for point in LOG {
        let passed = passed.clone();
        failpoint::watch(*point, move |point| passed.lock().unwrap().push(point));
    }
    passed
}

#[tokio::test]
async fn a_vote_is_one_write_and_synced_before_it_is_given() {
    let _armed = failpoint::arm().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(directory.path());
    let passed = passed();
    opened.log.save_vote(&vote(3)).await.unwrap();
    assert_eq!(
        *passed.lock().unwrap(),
        [Point::VoteSave, Point::VoteWritten, Point::LogSync, Point::LogSynced, Point::VoteSynced]
    );
}

#[tokio::test]
async fn entries_are_synced_before_they_are_reported() {
    let _armed = failpoint::arm().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(directory.path());
    let passed = passed();
    append(&mut opened.log, vec![blank(0)]).await;
    assert_eq!(
        *passed.lock().unwrap(),
        [Point::LogAppend, Point::LogAppended, Point::LogSync, Point::LogSynced]
    );
}

#[tokio::test]
async fn a_shorter_log_is_on_disk_before_it_grows_again() {
    let _armed = failpoint::arm().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(directory.path());
    append(&mut opened.log, (0..5).map(blank).collect()).await;
    let passed = passed();
    opened.log.truncate_after(Some(log_id(1, 2))).await.unwrap();
    assert_eq!(
        *passed.lock().unwrap(),
        [
            Point::TruncateBegin,
            Point::TruncateWritten,
            Point::LogSync,
            Point::LogSynced,
            Point::TruncateSynced
        ]
    );
}

/// Makes a folder impossible to open for a sync, or possible again. The files in the folder stay usable.
#[cfg(target_os = "linux")]
fn set_unreadable(folder: &std::path::Path, is_unreadable: bool) {
    use std::os::unix::fs::PermissionsExt as _;

    use rustix::thread::{CapabilitySet, capabilities, set_capabilities};

    let mode = if is_unreadable { 0o300 } else { 0o700 };
    std::fs::set_permissions(folder, std::fs::Permissions::from_mode(mode)).unwrap();

    // The mode binds root only while the calling thread does without its capabilities.
    let mut sets = capabilities(None).unwrap();
    sets.effective = if is_unreadable { CapabilitySet::empty() } else { sets.permitted };
    set_capabilities(None, sets).unwrap();
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn an_installed_state_stays_if_the_sync_of_its_pointer_fails() {
    use openraft::storage::RaftStateMachine as _;

    let _armed = failpoint::arm().unwrap();
    let directory = tempfile::tempdir().unwrap();
    let mut source = open(&directory.path().join("a"));
    source.log.save_vote(&vote(1)).await.unwrap();
    append(&mut source.log, vec![blank(0), blank(1)]).await;
    common::apply(&mut source.state_machine, vec![blank(0), blank(1)]).await;
    let snapshot = source.state_machine.get_current_snapshot().await.unwrap().unwrap();

    let path = directory.path().join("b");
    let mut target = open(&path);
    target.log.save_vote(&vote(1)).await.unwrap();
    append(&mut target.log, vec![blank(0)]).await;

    // The pointer is replaced, and then its folder cannot be synced.
    let states = path.join("state");
    failpoint::watch(Point::InstallKept, move |_| set_unreadable(&states, true));
    let installed = target.state_machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await;
    set_unreadable(&path.join("state"), false);
    assert!(installed.is_err());
    assert_eq!(std::fs::read_to_string(path.join("state/ACTIVE")).unwrap(), "00000002\n");

    drop(target);
    assert_eq!(open(&path).reader.applied_index(), 1);
}
