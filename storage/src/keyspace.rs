//! The interface of the replicated state for `apply`: an ordered map of records, the expiry index,
//! and a summary. It is implemented on RocksDB (`chunk.rs`) and on ordered maps ([`crate::model`]),
//! which must behave alike.

use bytes::Bytes;

use crate::change_feed::Position;
use crate::hash::StateHash;
use crate::record::EncodedRecord;

pub trait Keyspace {
    /// The error of a failed read. Writes cannot fail: they are buffered, and committed together.
    type Error;

    /// Returns the record at `key`, expired or not. The earlier writes of this batch are visible.
    fn record(&mut self, key: &[u8]) -> Result<Option<EncodedRecord>, Self::Error>;

    fn put(&mut self, key: Bytes, record: EncodedRecord);

    fn delete(&mut self, key: Bytes);

    /// Called for each write of a transaction, for the change feed. It must not change the state.
    fn note_change(
        &mut self,
        _at: Position,
        _key: &[u8],
        _before: Option<EncodedRecord>,
        _after: Option<&[u8]>,
    ) {
    }

    /// Adds the record at `key` to the expiry index.
    fn index_expiry(&mut self, expires_at_ms: u64, key: &Bytes);

    /// Removes the record at `key` from the expiry index.
    fn unindex_expiry(&mut self, expires_at_ms: u64, key: &Bytes);

    /// The first entries of the expiry index whose time is `time_ms` or earlier, oldest first, at
    /// most `limit`.
    fn due(&mut self, time_ms: u64, limit: usize) -> Result<Vec<(u64, Bytes)>, Self::Error>;

    /// The cluster's time and the hash of all records; `apply` keeps both up to date.
    fn summary(&mut self) -> &mut Summary;
}

/// The part of the state that is not records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Summary {
    /// The cluster's time, Unix milliseconds: the greatest that any entry carried.
    pub time_ms: u64,
    pub hash: StateHash,
}
