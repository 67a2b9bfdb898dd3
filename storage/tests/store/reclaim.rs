//! The disk space that the store reserves.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use conclave_storage::Opened;
use conclave_storage::reclaim::{Reclaimer, reserved_bytes};

use crate::common::{append, apply, batch, blank, open, put};

const MIB: u64 = 1024 * 1024;

fn allocated_bytes(path: &Path) -> u64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.map(|entry| allocated_bytes(&entry.unwrap().path())).sum(),
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

fn committed_bytes(opened: &Opened, directory: &Path) -> u64 {
    allocated_bytes(directory) + reserved_bytes(&opened.reader).unwrap()
}

#[tokio::test]
async fn each_write_commits_four_times_its_size_before_it_is_flushed() {
    let directory = tempfile::tempdir().unwrap();
    let mut opened = open(directory.path());
    append(&mut opened.log, vec![blank(0)]).await;
    apply(&mut opened.state_machine, vec![blank(0)]).await;
    // This flushes the state, so that its next write allocates a write-ahead log.
    assert!(Reclaimer::default().round(&opened.reader, u64::MAX, true).unwrap());
    for index in 1..=4 {
        let before = committed_bytes(&opened, directory.path());
        let entry = batch(index, index, vec![put(format!("k{index}"), vec![1; MIB as usize])]);
        append(&mut opened.log, vec![entry.clone()]).await;
        apply(&mut opened.state_machine, vec![entry]).await;
        // In log and state, and for the compaction of each. A memtable also grows by blocks of 1 MiB; a write-ahead log has over 8.
        let added = committed_bytes(&opened, directory.path()) - before;
        assert!((7 * MIB / 2..8 * MIB).contains(&added), "write {index} took {added} bytes");
    }
}
