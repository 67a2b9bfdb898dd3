//! Snapshots: the file that an operator uploads, and the parts that a leader sends.

use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use conclave_proto::peer::snapshot_part::Part;
use conclave_proto::peer::{FileChunk, SnapshotHeader, SnapshotPart};
use conclave_server::backup::{self, FormatError, Meta, read_record, write_record};
use conclave_storage::snapshot::SnapshotStore;
use conclave_storage::snapshot_writer::SNAPSHOT_CHUNK_BYTES_MAX;
use conclave_storage::{SnapshotInbox, StorageError};
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tempfile::TempDir;

use crate::sealing::BARRIER;

const PARTS_MAX: usize = 64;

/// Fuzzes backup files. The first byte selects whether the rest is the file, its uncompressed content, or the
/// state in a valid file.
pub fn file(input: &[u8]) {
    let Some((&kind, rest)) = input.split_first() else { return };
    match kind & 3 {
        0 => refused(rest),
        1 => {
            let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
            packed.write_all(rest).expect("memory takes every write");
            refused(&packed.finish().expect("memory takes every write"));
        }
        _ => good(rest),
    }
}

/// Asserts that a file made without the keys neither passes for the cluster's, nor unpacks to more than gzip
/// allows.
fn refused(file: &[u8]) {
    let mut unpacked = 0;
    let result = backup::read(file, &mut |record| {
        unpacked += record.key.len() + record.sealed.len();
        assert!(unpacked <= INPUT_BYTES_MAX * GZIP_RATIO_MAX, "more comes out than went in");
        Ok(())
    });
    match result {
        Ok((_, signed)) => assert!(!signed.is_by(&BARRIER), "a file that this cluster did not make"),
        Err(error) => assert!(!matches!(error, FormatError::Disk(_)), "memory does not fail"),
    }
}

/// The most bytes that gzip can expand one byte to.
const GZIP_RATIO_MAX: usize = 1_032;
const INPUT_BYTES_MAX: usize = 64 * 1024;

/// Writes the records at the start of `state` into a valid backup, and asserts that they read back unchanged.
fn good(state: &[u8]) {
    let (mut reader, mut again, mut records) = (state, Vec::new(), 0);
    while let Ok(Some(record)) = read_record(&mut reader) {
        write_record(&mut again, &record.key, record.expires_at_ms, &record.sealed).expect("it was read");
        records += 1;
    }
    assert!(state.starts_with(&again), "records change on their way");

    let meta = Meta::new("fuzz".to_owned(), 1, 2, records, again.len() as u64);
    let (mut file, mut back) = (Vec::new(), Vec::new());
    let sha256 = Sha256::digest(&again).into();
    backup::write(&mut file, &BARRIER, &meta, again.as_slice(), &sha256).expect("it fits");
    let read = backup::read(file.as_slice(), &mut |record| {
        write_record(&mut back, &record.key, record.expires_at_ms, &record.sealed)
    });
    let (read, signed) = read.expect("it reads its own");
    assert!(read == meta && signed.is_by(&BARRIER));
    assert_eq!(back, again);
}

/// Creates the folder in which a snapshot arrives. It is in memory if possible, because each file is synced.
fn folder() -> TempDir {
    let memory = Path::new("/dev/shm");
    let folder = if memory.is_dir() { tempfile::tempdir_in(memory) } else { tempfile::tempdir() };
    folder.expect("a temporary folder can be made")
}

/// Fuzzes a snapshot's transfer. The input is its messages, length-delimited, one after the other.
pub fn parts(mut input: &[u8]) {
    let mut next = || SnapshotPart::decode_length_delimited(&mut input).ok()?.part;
    let Some(Part::Header(header)) = next() else { return };
    let chunks = std::iter::from_fn(next).take(PARTS_MAX);
    let chunks = chunks.filter_map(|part| if let Part::Chunk(chunk) = part { Some(chunk) } else { None });

    let folder = folder();
    let store = SnapshotStore::open(folder.path().join("kept"), folder.path().join("incoming"), |_| true);
    let inbox = SnapshotInbox::new(Arc::new(store.expect("the folder is empty")));
    match receive(&inbox, header, chunks) {
        Ok(()) => {}
        Err(StorageError::Snapshot(_) | StorageError::Convert(_)) => {}
        Err(error) => panic!("the sender is to blame: {error}"),
    }

    let left = folder.path().join("incoming").read_dir().expect("it is there").count();
    assert!(left <= 1, "more stays behind than the folder to resume from");
    let outside = folder.path().read_dir().expect("it is there").count();
    assert!(outside <= 2, "a file was written outside the folder");
}

fn receive(
    inbox: &SnapshotInbox,
    header: SnapshotHeader,
    chunks: impl Iterator<Item = FileChunk>,
) -> Result<(), StorageError> {
    let announced = header.files.clone();
    let mut writer = inbox.resume(header.meta.unwrap_or_default(), header.files, header.offsets)?;
    let mut content: Vec<Vec<u8>> = vec![Vec::new(); announced.len()];
    for chunk in chunks {
        writer.write(chunk.file, chunk.offset, &chunk.data)?;
        let file = usize::try_from(chunk.file).expect("it was taken, so there is such a file");
        content[file].extend_from_slice(&chunk.data);
    }

    let snapshot = writer.finish()?;
    for (file, content) in announced.iter().zip(&content) {
        assert_eq!((file.bytes, &file.sha256[..]), (content.len() as u64, &Sha256::digest(content)[..]));
    }

    let mut back: Vec<Vec<u8>> = vec![Vec::new(); announced.len()];
    for chunk in snapshot.chunks(SNAPSHOT_CHUNK_BYTES_MAX) {
        let chunk = chunk.expect("the files are there");
        back[usize::try_from(chunk.file).expect("few files")].extend_from_slice(&chunk.data);
    }
    assert_eq!(back, content, "what is stored is not what was sent");
    Ok(())
}
