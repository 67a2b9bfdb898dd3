//! Tests of directories that were copied over older copies, and so have files that the store had removed.

use std::fs;
use std::ops::Range;
use std::path::Path;

use conclave_storage::recover::OfflineStore;
use conclave_storage::types::Entry;
use openraft::storage::{RaftLogStorage as _, RaftStateMachine as _};

use crate::common::{append, apply, batch, copy_folder, get, indexes, open, put, try_open, vote};

/// Opens the store, sets a record `k<index>` to `value` with each entry, and closes the store without a flush.
async fn run(directory: &Path, entries: Range<u64>, value: &'static str) {
    let mut opened = open(directory);
    opened.log.save_vote(&vote(1)).await.unwrap();
    let entries: Vec<Entry> =
        entries.map(|index| batch(index, 5, vec![put(format!("k{index}"), value)])).collect();
    append(&mut opened.log, entries.clone()).await;
    apply(&mut opened.state_machine, entries).await;
}

async fn assert_has_exactly(directory: &Path, entries: Range<u64>) {
    let mut opened = open(directory);
    assert_eq!(indexes(&mut opened.log).await, Vec::from_iter(entries.clone()));
    assert_eq!(opened.reader.applied_index(), entries.end - 1);
    for index in entries.clone() {
        assert_eq!(&get(&opened.reader, &format!("k{index}")).unwrap().sealed[..], b"kept");
    }
    assert!(get(&opened.reader, &format!("k{}", entries.end)).is_none());
}

/// Leaves a copy of a history that was given up in `backup`, and over it one of the history that went on from the
/// same start with the entries `kept`.
async fn mix_histories(backup: &Path, kept: Range<u64>) {
    let (abandoned, restored) = (backup.with_file_name("abandoned"), backup.with_file_name("restored"));
    run(&abandoned, 0..3, "kept").await;
    copy_folder(&abandoned, &restored);

    run(&abandoned, 3..6, "abandoned").await;
    run(&abandoned, 6..9, "abandoned").await;
    copy_folder(&abandoned, backup);

    run(&restored, kept, "kept").await;
    copy_folder(&restored, backup);
}

#[tokio::test]
async fn a_half_copied_write_ahead_log_that_was_flushed_since_does_no_harm() {
    let directory = tempfile::tempdir().unwrap();
    let (data, backup) = (directory.path().join("data"), directory.path().join("backup"));
    run(&data, 0..3, "kept").await;
    copy_folder(&data, &backup);
    for file in fs::read_dir(backup.join("log")).unwrap().map(|entry| entry.unwrap().path()) {
        if file.extension().is_some_and(|extension| extension == "log") {
            let content = fs::read(&file).unwrap();
            fs::write(&file, &content[..content.len() - 5]).unwrap();
        }
    }

    run(&data, 3..6, "kept").await;
    copy_folder(&data, &backup);
    assert_has_exactly(&backup, 0..6).await;
}

#[tokio::test]
async fn write_ahead_logs_of_another_history_are_not_replayed() {
    // The other history's last file begins after a gap, exactly at the end, and before the end of this one's.
    for end in [4, 6, 8] {
        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("backup");
        mix_histories(&backup, 3..end).await;
        assert_has_exactly(&backup, 0..end).await;
    }
}

#[tokio::test]
async fn without_stamps_a_write_ahead_log_that_is_out_of_sequence_is_refused_by_its_name() {
    for end in [4, 8] {
        let directory = tempfile::tempdir().unwrap();
        let backup = directory.path().join("backup");
        mix_histories(&backup, 3..end).await;
        for stamp in ["log/STAMP", "state/00000001/STAMP"] {
            fs::remove_file(backup.join(stamp)).unwrap();
        }

        let error = try_open(&backup).err().unwrap();
        assert!(error.is_damage() && error.to_string().contains(".log does not continue"), "{error}");
        let salvaged = OfflineStore::open_copy(&backup, directory.path()).unwrap();
        assert!(salvaged.damage().is_some() && salvaged.last().unwrap().index() < end);
    }
}

#[tokio::test]
async fn a_snapshot_of_another_history_is_neither_installed_nor_sent() {
    // The snapshot is behind the state, and ahead of it.
    for snapshot_end in [2, 9] {
        let directory = tempfile::tempdir().unwrap();
        let [leader, former, data] = ["leader", "former", "data"].map(|name| directory.path().join(name));
        run(&leader, 0..snapshot_end, "abandoned").await;
        let mut source = open(&leader);
        let snapshot = source.state_machine.get_current_snapshot().await.unwrap().unwrap();
        open(&former).state_machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();

        run(&data, 0..4, "kept").await;
        copy_folder(&former.join("snapshots"), &data.join("snapshots"));
        let mut opened = open(&data);
        let current = opened.state_machine.get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(current.meta.last_log_id.unwrap().index(), 3);
    }
}
