//! Creates a backup from one consistent view, on any node.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Seek as _, Write};
use std::path::Path;
use std::sync::Arc;

use conclave_kernel::crypto::{Backup, Kind, plain_key};
use conclave_kernel::restore::{restored_ms, unsaved_state_key};
use conclave_kernel::{Barrier, View};
use conclave_storage::{StateReader, StateView, StorageError};
use sha2::{Digest as _, Sha256};

use super::contents::part_of;
use super::file::{self, Meta};
use super::room;
use super::slot::Slot;
use crate::raft::roster::epoch;

/// How many copies of the state must fit on the disk: the draft, and one in reserve.
const COPIES: u64 = 2;

/// Why no backup was made.
#[derive(Debug, thiserror::Error)]
pub enum DraftError {
    #[error("this node is sealed")]
    Sealed,
    #[error("a backup is being restored: try again when that is done")]
    Restoring,
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A callback that takes a record's key, expiry and sealed value, and writes the record if it belongs in a
/// backup.
pub type Keep<'k> = &'k mut dyn FnMut(&[u8], u64, &[u8]) -> Result<(), DraftError>;

/// Identifies the last log entry that was applied to a state.
#[derive(Clone, Copy)]
pub struct Moment {
    pub epoch: u64,
    pub index: u64,
    pub time_ms: u64,
}

impl Moment {
    fn of(view: &StateView<'_>) -> Result<Self, DraftError> {
        let progress = view.progress()?;
        let epoch = progress.leader().map_or(0, |leader| epoch::number_of(leader.term));
        Ok(Self { epoch, index: progress.index(), time_ms: view.time_ms() })
    }
}

/// One consistent state, copied to an unnamed temporary file: a slow client that downloads the backup must
/// not keep a view of the state open.
pub struct Draft {
    meta: Meta,
    state: File,
    state_sha256: [u8; 32],
    barrier: Arc<Barrier>,
}

impl Draft {
    /// Copies this node's present state into the folder `scratch`. Blocks on the disk.
    pub fn take(
        reader: &StateReader,
        barrier: Arc<Barrier>,
        cluster_id: String,
        scratch: &Path,
    ) -> Result<Self, DraftError> {
        Self::from_records(reader, barrier, cluster_id, scratch, |keep| {
            reader.view(|view| {
                // An empty restore marker means that a node of an earlier release is overwriting the state
                // with a backup. The state is inconsistent meanwhile.
                let marker = view.get(&plain_key(Kind::RestoreMarker))?;
                if marker.as_ref().is_some_and(|marker| marker.sealed.is_empty()) {
                    return Err(DraftError::Restoring);
                }

                let slot = Slot::in_use(marker.as_ref().map(|marker| &marker.sealed[..]));
                view.export(|stored_key, record| match slot.key_at(stored_key) {
                    Some(key) => keep(&key, record.expires_at_ms, &record.sealed),
                    None => Ok(()),
                })?;
                Moment::of(view)
            })
        })
    }

    /// Like [`Draft::take`], for the state that the restore at the log index `restored_at` has replaced. Fails unless
    /// the spare slot still has that state.
    pub fn take_replaced(
        reader: &StateReader,
        barrier: Arc<Barrier>,
        cluster_id: String,
        scratch: &Path,
        restored_at: u64,
    ) -> Result<Self, DraftError> {
        Self::from_records(reader, barrier, cluster_id, scratch, |keep| {
            reader.view(|view| {
                let marker = view.get(&plain_key(Kind::RestoreMarker))?;
                let marker = marker.filter(|marker| marker.revision == restored_at);
                let (Some(marker), Some(unsaved)) = (marker, view.get(&unsaved_state_key())?) else {
                    return Err(
                        io::Error::other("the replaced state has been saved or dropped meanwhile").into()
                    );
                };

                let in_use = Slot::in_use(Some(&marker.sealed));
                view.export(|stored_key, record| {
                    // The keys have moved to the slot in use.
                    let slot =
                        if part_of(stored_key) == Some(Backup::Keys) { in_use } else { in_use.other() };
                    slot.key_at(stored_key)
                        .map_or(Ok(()), |key| keep(&key, record.expires_at_ms, &record.sealed))
                })?;
                Ok(Moment { index: restored_at, time_ms: restored_ms(&unsaved.sealed), ..Moment::of(view)? })
            })
        })
    }

    /// Like [`Draft::take`], for the records of the backup in `file`, but with the keyring and the seal of the state
    /// `keys`.
    pub fn with_other_keys(
        reader: &StateReader,
        barrier: Arc<Barrier>,
        (file, meta): (File, &Meta),
        scratch: &Path,
        keys: &dyn View,
    ) -> Result<Self, DraftError> {
        Self::from_records(reader, barrier, meta.cluster_id.clone(), scratch, |keep| {
            let copy = &mut |record: file::Record| {
                let is_key =
                    part_of(&record.key) == Some(Backup::Keys) && record.key != plain_key(Kind::SealCount);
                let present = if is_key { keys.get(&record.key).map_err(io::Error::other)? } else { None };
                let sealed = present.as_ref().map_or(&record.sealed[..], |present| &present.sealed[..]);
                keep(&record.key, record.expires_at_ms, sealed).map_err(io::Error::other)
            };
            file::read(BufReader::new(file), copy).map_err(io::Error::other)?;
            Ok(Moment { epoch: meta.epoch.unwrap_or(0), index: meta.index, time_ms: meta.time_ms })
        })
    }

    /// Like [`Draft::take`], but copies the records that `fill` passes on, which must be in key order.
    /// `reader` serves only to estimate the disk space that they need.
    pub fn from_records(
        reader: &StateReader,
        barrier: Arc<Barrier>,
        cluster_id: String,
        scratch: &Path,
        fill: impl FnOnce(Keep<'_>) -> Result<Moment, DraftError>,
    ) -> Result<Self, DraftError> {
        room::check(reader, scratch, COPIES)?;

        let mut out = HashingWriter {
            inner: BufWriter::new(tempfile::tempfile_in(scratch)?),
            hash: Sha256::new(),
            bytes: 0,
        };
        let mut records = 0;
        let Moment { epoch, index, time_ms } = fill(&mut |key, expires_at_ms, sealed| {
            let is_backed_up = matches!(part_of(key), Some(Backup::Restored(_) | Backup::Keys));
            if is_backed_up && key[0] != Kind::RolledBack.byte() {
                records += 1;
                file::write_record(&mut out, key, expires_at_ms, sealed)?;
            }
            Ok(())
        })?;

        let mut state = out.inner.into_inner().map_err(|error| error.into_error())?;
        state.rewind()?;
        let mut meta = Meta::new(cluster_id, index, time_ms, records, out.bytes);
        meta.epoch = (epoch > 0).then_some(epoch);
        meta.recipient = barrier.recipient().to_string();
        Ok(Self { meta, state, state_sha256: out.hash.finalize().into(), barrier })
    }

    pub fn meta(&self) -> &Meta {
        &self.meta
    }

    /// Returns the keys that sign the file.
    pub fn barrier(&self) -> Arc<Barrier> {
        Arc::clone(&self.barrier)
    }

    /// Writes the whole backup file to `out`. Blocks whenever `out` blocks.
    ///
    /// # Errors
    /// Writing to `out` or reading from this node's disk failed: the file is not a valid backup.
    pub fn write_to(self, out: impl Write) -> io::Result<()> {
        file::write(out, &self.barrier, &self.meta, self.state, &self.state_sha256)
    }
}

/// Counts and hashes written bytes.
struct HashingWriter<W> {
    inner: W,
    hash: Sha256,
    bytes: u64,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hash.update(&bytes[..written]);
        self.bytes += written as u64;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
