//! How pure rules see the replicated state: one consistent view, given by the caller.
//!
//! The server implements this over RocksDB, tests over a map. Rules never keep a view. A rule may
//! run on a view that is not consistent, and its result is then discarded: so whatever a rule
//! caches must be tied to a revision.

mod values;

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;

pub use self::values::Values;
use crate::clock_jump::ClockJump;
use crate::error::Error;
pub use crate::error::ViewError;

/// A stored record: still sealed, with the revision that a transaction can require.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The log index that wrote it.
    pub revision: u64,
    /// When the record expires, in Unix milliseconds of the cluster's time; 0: never.
    pub expires_at_ms: u64,
    pub sealed: Bytes,
}

/// The properties of a record without its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The log index that wrote it.
    pub revision: u64,
    /// When the record expires, in Unix milliseconds of the cluster's time; 0: never.
    pub expires_at_ms: u64,
}

/// A consistent view of all records.
pub trait View {
    fn get(&self, key: &[u8]) -> Result<Option<Record>, ViewError>;

    /// As [`View::get`], for callers that have the content from before: a record of one revision
    /// never changes.
    fn stamp(&self, key: &[u8]) -> Result<Option<Stamp>, ViewError> {
        let record = self.get(key)?;
        Ok(record.map(|Record { revision, expires_at_ms, .. }| Stamp { revision, expires_at_ms }))
    }

    /// The storage format that every member is known to read. A view that wraps another must pass it on.
    fn format(&self) -> u32 {
        crate::format::GRANTS
    }

    /// A view that wraps another must pass it on, if requests are decided on it.
    fn clock_jump(&self) -> ClockJump {
        ClockJump::default()
    }

    /// A cursor over the keys in byte order.
    fn cursor(&self) -> Box<dyn Cursor + '_>;

    /// A cursor for the keys that begin with `prefix`. It may return later ones, but need not search for them, which
    /// takes long if many records were deleted there.
    fn cursor_below(&self, _prefix: &[u8]) -> Box<dyn Cursor + '_> {
        self.cursor()
    }

    /// The value that `open` makes of the record at `key`, kept until the record changes. For
    /// records that are used at many requests, and cost much to open.
    fn opened(&self, _key: &[u8], open: &mut OpenValue<'_>) -> Result<Option<Value>, Error> {
        open()
    }

    /// Announces a computation that takes as long as reading this many records.
    ///
    /// # Errors
    /// It takes too long for the threads that answer: the decision is made again on a separate thread.
    fn spend(&self, _steps: usize) -> Result<(), ViewError> {
        Ok(())
    }

    /// The names in the folder whose keys begin with `parent`, as `read` returns them. They may be
    /// cached until the folder changes.
    fn folder(&self, _parent: &[u8], read: &mut ReadFolder<'_>) -> Result<Arc<Folder>, Error> {
        read().map(Arc::new)
    }
}

/// Opens the record and decodes its value; `None`: there is no record.
pub type OpenValue<'a> = dyn FnMut() -> Result<Option<Value>, Error> + 'a;

/// A decoded value, with the revision of its record.
pub type Value = (u64, Arc<dyn Any + Send + Sync>);

/// Reads a folder whole.
pub type ReadFolder<'a> = dyn FnMut() -> Result<Folder, Error> + 'a;

/// The names right below a path.
pub struct Folder {
    /// In order.
    pub names: Vec<String>,
    /// Some of the records expire.
    pub expires: bool,
}

/// Moves over a view's records. Every step is a seek, so that a scan can skip whole subtrees.
pub trait Cursor {
    /// The first record whose key is `from` or greater.
    fn seek(&mut self, from: &[u8]) -> Result<Option<(Vec<u8>, Record)>, ViewError>;
}

#[cfg(any(test, feature = "testing"))]
pub mod testing;
