//! Receives a snapshot from the leader in a separate folder, and validates all of it.
//!
//! Names, sizes, order and checksums are verified before it can be installed. Only one snapshot is
//! received at a time, and an incomplete one can be resumed (`partial.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use conclave_proto::log;
use conclave_proto::peer::SnapshotFile;
use sha2::{Digest as _, Sha256};

use crate::convert::snapshot_meta_from_proto;
use crate::error::StorageError;
use crate::files;
use crate::manifest::{Manifest, is_immutable, is_snapshot_file};
use crate::partial::{unverified_path, verified_path};
use crate::snapshot::{SnapshotData, SnapshotStore, digest_file};
use crate::types::LogId;

/// Maximum size of a chunk, in bytes.
pub const SNAPSHOT_CHUNK_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of files in a snapshot. RocksDB's files have about 64 MiB each.
pub const SNAPSHOT_FILES_MAX: usize = 16_384;
/// Maximum size of a snapshot, in bytes.
pub const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;
const SHA256_BYTES: usize = 32;

/// Receives snapshots from the leader.
#[derive(Clone)]
pub struct SnapshotInbox {
    store: Arc<SnapshotStore>,
}

impl SnapshotInbox {
    pub fn new(store: Arc<SnapshotStore>) -> Self {
        Self { store }
    }

    /// Starts to receive the announced snapshot. Blocks on the disk.
    ///
    /// # Errors
    /// [`StorageError::Snapshot`]: the announcement is invalid, the disk has no room, or another snapshot is being received.
    pub fn begin(
        &self,
        meta: log::SnapshotMeta,
        files: Vec<SnapshotFile>,
    ) -> Result<SnapshotWriter, StorageError> {
        self.resume(meta, files, Vec::new())
    }

    /// Returns the number of bytes received of each file, by [`crate::snapshot_file_id`]. Blocks on the disk.
    ///
    /// # Errors
    /// [`StorageError::Snapshot`]: a snapshot is being received.
    pub fn received(&self) -> Result<BTreeMap<String, u64>, StorageError> {
        let _slot = Slot::take(self.store.clone())?;
        self.store.partial.lengths()
    }

    /// As [`SnapshotInbox::begin`], but each file continues at its offset, if it has one. An offset must be
    /// the length that [`SnapshotInbox::received`] reports for the file, or zero.
    pub fn resume(
        &self,
        meta: log::SnapshotMeta,
        files: Vec<SnapshotFile>,
        mut offsets: Vec<u64>,
    ) -> Result<SnapshotWriter, StorageError> {
        check_announcement(&files)?;
        offsets.resize(files.len(), 0);
        let (meta, id) = snapshot_meta_from_proto(meta)?;

        let slot = Slot::take(self.store.clone())?;
        let continued = files.iter().zip(&offsets).filter(|(_, offset)| **offset > 0).map(|(file, _)| file);
        let index = meta.last_log_id.as_ref().map_or(0, LogId::index);
        let folder = self.store.partial.prepare(index, continued)?;
        check_room(&folder, bytes_needed(&files, &offsets))?;
        hit(Point::IncomingBegin);

        let manifest = Manifest { meta, id, files };
        let mut writer = SnapshotWriter { manifest, offsets, position: 0, open: None, folder, slot };
        writer.open_next()?;
        Ok(writer)
    }

    /// Removes the received files of a snapshot that ends before the index `applied`. They are not removed as
    /// soon as the snapshot is installed, because the leader sends the snapshot again if the response is lost,
    /// and then need not send these files.
    pub async fn forget_before(&self, applied: u64) {
        let is_old = || self.store.partial.index().is_some_and(|index| index < applied);
        // Check again while holding the slot, because a newer snapshot may have arrived meanwhile.
        if is_old()
            && let Ok(slot) = Slot::take(self.store.clone())
            && is_old()
        {
            let _stopping = crate::blocking(move || slot.remove_partial()).await;
        }
    }
}

/// An incoming snapshot. If it is dropped before [`SnapshotWriter::finish`], the received data stays.
pub struct SnapshotWriter {
    manifest: Manifest,
    /// The number of bytes of each file that earlier transfers have delivered.
    offsets: Vec<u64>,
    /// Which file is being written, in the order of the announcement.
    position: usize,
    open: Option<OpenFile>,
    folder: PathBuf,
    slot: Slot,
}

struct OpenFile {
    file: File,
    hasher: Sha256,
    written: u64,
}

impl SnapshotWriter {
    /// Writes the next chunk. Files and offsets must be in order and without gaps. Blocks on the disk.
    ///
    /// # Errors
    /// [`StorageError::Snapshot`]: the chunk does not continue the last one, is too large, or
    /// completes a file with a wrong checksum. The writer can then no longer be used.
    pub fn write(&mut self, file: u32, offset: u64, data: &[u8]) -> Result<(), StorageError> {
        if data.len() > SNAPSHOT_CHUNK_BYTES_MAX {
            return Err(StorageError::snapshot("a chunk is too large"));
        }
        let Some(open) = self.open.as_mut() else {
            return Err(StorageError::snapshot("there is more data than was announced"));
        };
        if usize::try_from(file) != Ok(self.position) || offset != open.written {
            return Err(StorageError::snapshot("a chunk does not continue the one before it"));
        }
        let announced = &self.manifest.files[self.position];
        if data.len() as u64 > announced.bytes - open.written {
            return Err(StorageError::snapshot("a file is larger than was announced"));
        }

        let path = unverified_path(&self.folder, announced);
        hit(Point::IncomingChunk);
        // If the write fails, remove the received files, so that a full disk does not stay full.
        let written = open.file.write_all(data).inspect_err(|_| self.slot.remove_partial());
        written.map_err(StorageError::io("write", &path))?;
        hit(Point::IncomingChunkWritten);

        open.hasher.update(data);
        open.written += data.len() as u64;
        if open.written == announced.bytes {
            self.close_file()?;
            self.open_next()?;
        }
        Ok(())
    }

    /// Makes the snapshot durable, and returns it for Raft. Blocks on the disk.
    ///
    /// # Errors
    /// [`StorageError::Snapshot`]: data is missing.
    pub fn finish(self) -> Result<SnapshotData, StorageError> {
        if self.open.is_some() {
            return Err(StorageError::snapshot("it ended before all announced data had come"));
        }

        // Link the verified files into a new folder, under RocksDB's names. The manifest comes last.
        let directory = self.slot.0.incoming_folder()?;
        for file in &self.manifest.files {
            files::link_or_copy(&verified_path(&self.folder, file), &directory.path().join(&file.name))?;
        }
        files::sync_directory(directory.path())?;
        hit(Point::IncomingFinish);
        self.manifest.write(directory.path())?;
        hit(Point::IncomingFinished);
        Ok(SnapshotData::new(self.manifest, directory))
    }

    /// Opens the next file that lacks content, and completes those before it.
    fn open_next(&mut self) -> Result<(), StorageError> {
        while let Some(announced) = self.manifest.files.get(self.position) {
            let offset = self.offsets[self.position];
            let bytes = announced.bytes;
            let mismatch = || {
                StorageError::snapshot(
                    "the transfer of a file does not resume where this node's partial copy ends",
                )
            };

            // A file that an earlier transfer has verified is skipped, if the sender skips it too.
            if let Ok(verified) = verified_path(&self.folder, announced).metadata() {
                if verified.len() != bytes || offset != bytes {
                    files::remove_all(&verified_path(&self.folder, announced))?;
                    return Err(mismatch());
                }
                self.position += 1;
                continue;
            }

            let path = unverified_path(&self.folder, announced);
            let file = File::options().create(true).append(true).open(&path);
            let file = file.map_err(StorageError::io("create", &path))?;
            // The part that was received earlier is read back from the disk for the checksum, because a power
            // cut may have damaged it.
            let (written, hasher) = digest_file(&path)?;
            if written != offset || written > bytes {
                return Err(mismatch());
            }

            self.open = Some(OpenFile { file, hasher, written });
            if written < bytes {
                return Ok(());
            }
            self.close_file()?;
        }
        Ok(())
    }

    /// Syncs the open file, verifies its checksum, and renames it to mark it as verified.
    fn close_file(&mut self) -> Result<(), StorageError> {
        let announced = &self.manifest.files[self.position];
        let path = unverified_path(&self.folder, announced);
        let open = self.open.take().expect("only an open file is closed");

        // A failed sync is not retried (I12).
        let synced = open.file.sync_all().inspect_err(|_| self.slot.remove_partial());
        synced.map_err(StorageError::io("sync", &path))?;
        hit(Point::IncomingFileSynced);

        let is_whole = open.hasher.finalize().as_slice() == announced.sha256;
        if !is_whole && !planted::is(Bug::SnapshotUnchecked) {
            files::remove_all(&path)?;
            return Err(StorageError::snapshot("the checksum of a file is wrong"));
        }

        fs::rename(&path, verified_path(&self.folder, announced))
            .map_err(StorageError::io("rename", &path))?;
        self.position += 1;
        Ok(())
    }
}

fn check_announcement(files: &[SnapshotFile]) -> Result<(), StorageError> {
    if files.len() > SNAPSHOT_FILES_MAX {
        return Err(StorageError::snapshot("it has too many files"));
    }

    let mut names = BTreeSet::new();
    let mut bytes_total = 0_u64;
    for file in files {
        if !is_snapshot_file(&file.name) {
            return Err(StorageError::snapshot("a file's name is not valid in a snapshot"));
        }
        if !names.insert(&file.name) {
            return Err(StorageError::snapshot("a file's name occurs twice"));
        }
        if file.sha256.len() != SHA256_BYTES {
            return Err(StorageError::snapshot("a file's checksum has the wrong length"));
        }
        bytes_total = bytes_total.saturating_add(file.bytes);
    }

    if bytes_total > SNAPSHOT_BYTES_MAX {
        return Err(StorageError::snapshot("it is too large"));
    }
    Ok(())
}

/// Returns the disk space for the data that is still to come, and for the copies that installing makes:
/// RocksDB gets its own copy of the write-ahead log, and writes that into a table.
fn bytes_needed(files: &[SnapshotFile], offsets: &[u64]) -> u64 {
    let copies = |file: &SnapshotFile| if is_immutable(&file.name) { 0 } else { 2 * file.bytes };
    files.iter().zip(offsets).map(|(file, offset)| file.bytes.saturating_sub(*offset) + copies(file)).sum()
}

/// Refuses a snapshot that does not fit on the disk. Otherwise a disk that is too small would be filled again
/// and again.
fn check_room(folder: &Path, needed: u64) -> Result<(), StorageError> {
    // Some file systems report no size. On those, only a failing write shows that the disk is full.
    let disk = rustix::fs::statvfs(folder).ok().filter(|disk| disk.f_blocks > 0);
    match disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)) {
        Some(free) if free < needed => Err(StorageError::snapshot(format!(
            "it needs {needed} bytes, and {} has {free} free: free some space, or enlarge the disk",
            folder.display()
        ))),
        _ => Ok(()),
    }
}

/// The exclusive right to receive a snapshot, which is released on drop.
struct Slot(Arc<SnapshotStore>);

impl Slot {
    fn take(store: Arc<SnapshotStore>) -> Result<Self, StorageError> {
        if store.receiving.swap(true, Ordering::AcqRel) {
            return Err(StorageError::snapshot("another one is being received"));
        }
        Ok(Self(store))
    }

    fn remove_partial(&self) {
        if let Err(error) = self.0.partial.remove() {
            tracing::warn!(%error, "the received files of a snapshot cannot be removed");
        }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.receiving.store(false, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Fixture {
        directory: tempfile::TempDir,
        inbox: SnapshotInbox,
    }

    fn fixture() -> Fixture {
        open(tempfile::tempdir().unwrap())
    }

    fn open(directory: tempfile::TempDir) -> Fixture {
        let path = directory.path();
        let store = SnapshotStore::open(path.join("snapshots"), path.join("incoming"), |_| true).unwrap();
        Fixture { directory, inbox: SnapshotInbox::new(Arc::new(store)) }
    }

    fn meta() -> log::SnapshotMeta {
        let last_membership =
            log::StoredMembership { log_id: None, membership: Some(log::Membership::default()) };
        log::SnapshotMeta {
            last_log_id: None,
            last_membership: Some(last_membership),
            snapshot_id: "x".into(),
        }
    }

    fn file(name: &str, content: &[u8]) -> SnapshotFile {
        SnapshotFile {
            name: name.into(),
            bytes: content.len() as u64,
            sha256: Sha256::digest(content).to_vec().into(),
        }
    }

    fn refused<T>(result: Result<T, StorageError>, part: &str) {
        match result {
            Err(StorageError::Snapshot(why)) if why.contains(part) => {}
            Err(other) => panic!("refused for another reason: {other}"),
            Ok(_) => panic!("not refused: {part}"),
        }
    }

    #[test]
    fn a_snapshot_arrives_in_chunks_with_empty_files_in_between() {
        let fixture = fixture();
        let files = vec![file("000001.sst", b""), file("CURRENT", b"abcd"), file("000002.log", b"")];
        let mut writer = fixture.inbox.begin(meta(), files).unwrap();
        writer.write(1, 0, b"ab").unwrap();
        writer.write(1, 2, b"cd").unwrap();
        let snapshot = writer.finish().unwrap();
        assert_eq!(snapshot.files().unwrap().len(), 3);
        let chunks: Vec<SnapshotChunk> = snapshot.chunks(3).map(Result::unwrap).collect();
        assert!(
            chunks
                == [
                    SnapshotChunk { file: 1, offset: 0, data: "abc".into() },
                    SnapshotChunk { file: 1, offset: 3, data: "d".into() },
                ]
        );
        let path = snapshot.path().to_owned();
        drop(snapshot);
        assert!(!path.exists(), "what was received but not installed is removed");
    }

    use crate::snapshot::SnapshotChunk;

    fn offsets(inbox: &SnapshotInbox, files: &[SnapshotFile]) -> Vec<u64> {
        let received = inbox.received().unwrap();
        files.iter().map(|file| received.get(&crate::snapshot_file_id(file)).copied().unwrap_or(0)).collect()
    }

    /// A restarted node that has the first of these files, and half of the second.
    fn interrupted() -> (Fixture, Vec<SnapshotFile>) {
        let fixture = fixture();
        let files = vec![file("1.sst", b"abcd"), file("2.sst", b"efgh"), file("CURRENT", b"i")];
        let mut writer = fixture.inbox.begin(meta(), files.clone()).unwrap();
        writer.write(0, 0, b"abcd").unwrap();
        writer.write(1, 0, b"ef").unwrap();
        (open(fixture.directory), files)
    }

    #[tokio::test]
    async fn a_snapshot_goes_on_where_it_broke_off_and_stays_until_the_log_goes_on() {
        let (fixture, files) = interrupted();
        let inbox = &fixture.inbox;
        assert_eq!(offsets(inbox, &files), [4, 2, 0]);
        let mut writer = inbox.resume(meta(), files.clone(), vec![4, 2, 0]).unwrap();
        writer.write(1, 2, b"gh").unwrap();
        writer.write(2, 0, b"i").unwrap();
        drop(writer.finish().unwrap());
        inbox.forget_before(0).await;
        let again = inbox.resume(meta(), files, vec![4, 4, 1]).unwrap().finish().unwrap();
        inbox.forget_before(1).await;
        assert!(inbox.received().unwrap().is_empty());
        let from = |offsets| {
            again.chunks_from(offsets, 3).flat_map(|chunk| chunk.unwrap().data).collect::<Vec<u8>>()
        };
        assert_eq!(from(Vec::new()), b"abcdefghi");
        assert_eq!(from(vec![4, 2, 0]), b"ghi");
    }

    #[test]
    fn another_snapshot_keeps_only_the_files_with_the_same_content() {
        let (fixture, mut files) = interrupted();
        files[1] = file("2.sst", b"EFGH");
        assert_eq!(offsets(&fixture.inbox, &files), [4, 0, 0]);
        drop(fixture.inbox.resume(meta(), files.clone(), vec![4]).unwrap());
        assert_eq!(fixture.inbox.received().unwrap().values().sum::<u64>(), 4);
        // As a sender of an earlier release does.
        fixture.inbox.begin(meta(), files).unwrap().write(0, 0, b"abcd").unwrap();
    }

    #[test]
    fn a_file_that_was_damaged_meanwhile_is_sent_again() {
        let (fixture, files) = interrupted();
        let folder = fixture.directory.path().join("incoming/partial-0");
        fs::write(unverified_path(&folder, &files[1]), [0; 2]).unwrap();
        let resumed = fixture.inbox.resume(meta(), files.clone(), vec![4, 2]);
        refused(resumed.unwrap().write(1, 2, b"gh"), "checksum of a file is wrong");
        assert_eq!(offsets(&fixture.inbox, &files), [4, 0, 0]);

        fs::write(verified_path(&folder, &files[0]), [0; 4]).unwrap();
        let restarted = open(fixture.directory);
        refused(restarted.inbox.resume(meta(), files.clone(), vec![4]), "checksum of a file is wrong");
        assert_eq!(offsets(&restarted.inbox, &files), [0, 0, 0]);
    }

    #[test]
    fn offsets_that_leave_a_gap_or_overlap_are_refused() {
        for wrong in [[4, 1], [4, 3], [4, 4], [3, 2], [u64::MAX, 2]] {
            let (fixture, files) = interrupted();
            refused(fixture.inbox.resume(meta(), files, wrong.to_vec()), "does not resume");
        }
    }

    #[test]
    fn room_is_needed_for_what_is_missing_and_what_is_copied() {
        let files = [file("1.sst", &[0; 1000]), file("2.sst", &[0; 500]), file("3.log", &[0; 10])];
        assert_eq!(bytes_needed(&files, &[1000, 100, 0]), 430);
        refused(check_room(fixture().directory.path(), u64::MAX), "free some space");
    }

    #[test]
    fn bad_announcements_are_refused() {
        let inbox = fixture().inbox;
        refused(inbox.begin(meta(), vec![file("../CURRENT", b"")]), "name is not valid");
        refused(inbox.begin(meta(), vec![file("CURRENT", b""), file("CURRENT", b"")]), "twice");
        let mut short = file("CURRENT", b"");
        short.sha256 = short.sha256.slice(..31);
        refused(inbox.begin(meta(), vec![short]), "checksum has the wrong length");
        let mut huge = file("CURRENT", b"");
        huge.bytes = SNAPSHOT_BYTES_MAX + 1;
        refused(inbox.begin(meta(), vec![huge]), "too large");
        let many = (0..=SNAPSHOT_FILES_MAX).map(|number| file(&format!("{number}.sst"), b"")).collect();
        refused(inbox.begin(meta(), many), "too many");
        assert!(inbox.begin(log::SnapshotMeta::default(), Vec::new()).is_err());
    }

    #[test]
    fn bad_content_is_refused() {
        let inbox = fixture().inbox;
        let begin = || inbox.begin(meta(), vec![file("CURRENT", b"abcd"), file("000001.sst", b"x")]).unwrap();
        refused(begin().write(1, 0, b"x"), "does not continue");
        refused(begin().write(0, 1, b"b"), "does not continue");
        refused(begin().write(0, 0, b"abcde"), "larger than was announced");
        refused(begin().write(0, 0, b"abcX"), "checksum of a file is wrong");
        refused(begin().write(0, 0, &vec![0; SNAPSHOT_CHUNK_BYTES_MAX + 1]), "chunk is too large");
        let mut early = begin();
        early.write(0, 0, b"abcd").unwrap();
        refused(early.finish(), "ended before");
        let mut late = begin();
        late.write(0, 0, b"abcd").unwrap();
        late.write(1, 0, b"x").unwrap();
        refused(late.write(2, 0, b"y"), "more data");
    }

    #[test]
    fn one_snapshot_is_received_at_a_time() {
        let inbox = fixture().inbox;
        let first = inbox.begin(meta(), vec![file("CURRENT", b"a")]).unwrap();
        refused(inbox.begin(meta(), Vec::new()), "another one");
        drop(first);
        assert!(inbox.begin(meta(), Vec::new()).is_ok());
    }
}
