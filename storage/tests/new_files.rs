//! A store that cannot create files for a while goes on, and loses nothing. The test takes away all file
//! descriptors, which no measurement of the disk shows. It is a program of its own, since that limit belongs to the
//! whole process.

mod common;

use std::time::Duration;

use common::{append, apply, batch, blank, get, open, put};
use conclave_storage::error::UpkeepError;
use conclave_storage::reclaim::Reclaimer;
use conclave_storage::{Opened, StorageError, Upkeep};
use openraft::storage::{RaftSnapshotBuilder as _, RaftStateMachine as _};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

async fn write(opened: &mut Opened, index: u64) {
    let entry = if index == 0 { blank(0) } else { batch(index, index, vec![put(format!("k{index}"), "v")]) };
    append(&mut opened.log, vec![entry.clone()]).await;
    apply(&mut opened.state_machine, vec![entry]).await;
}

#[tokio::test]
async fn flushes_and_snapshots_wait_until_files_can_be_created_again() {
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(directory.path());
    write(&mut opened, 0).await;
    write(&mut opened, 1).await;
    let mut upkeep = Upkeep::new(opened.reader.clone(), directory.path(), &[]);
    upkeep.round(true).unwrap();

    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(0), ..limit }).unwrap();
    assert!(matches!(upkeep.round(true), Err(UpkeepError::Hindered(_))));
    let reclaimed = Reclaimer::default().round(&opened.reader, u64::MAX, true);
    assert!(matches!(reclaimed, Err(StorageError::NoNewFiles { .. })), "{reclaimed:?}");
    let offered = opened.state_machine.get_current_snapshot().await.unwrap().unwrap();
    assert!(offered.snapshot.is_placeholder());
    let mut builder = opened.state_machine.try_create_snapshot_builder(false).await.unwrap();
    let mut building = Box::pin(builder.build_snapshot());
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut building).await.is_err());
    write(&mut opened, 2).await;

    setrlimit(Resource::Nofile, limit).unwrap();
    assert_eq!(building.await.unwrap().meta.last_log_id.unwrap().index, 1);
    write(&mut opened, 3).await;
    let offered = opened.state_machine.get_current_snapshot().await.unwrap().unwrap();
    assert!(!offered.snapshot.files().unwrap().is_empty());
    assert!(upkeep.close(true).unwrap().is_empty());
    assert!((1..=3).all(|index| get(&opened.reader, &format!("k{index}")).is_some()));
}
