//! A database instance for the log or the state: RocksDB, or a custom implementation
//! ([`crate::disk`]). Compared with using RocksDB directly, each call costs one more comparison.

use std::collections::BTreeMap;
use std::io;
use std::ops::{Bound, Deref};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{ColumnFamily, DBPinnableSlice, DBRawIterator, ReadOptions, Snapshot, WriteBatch};

use crate::cache_budget::CacheBudget;
use crate::disk::{Change, Content, Disk, Instance};
use crate::error::StorageError;
use crate::own_wal::StampedDb;
use crate::rocks;

/// The size of the write-ahead log above which RocksDB flushes before a checkpoint, set so that it never does.
/// No entry is applied while a checkpoint is created, so it must not wait for a flush. RocksDB copies its
/// write-ahead log into the checkpoint instead.
const NEVER_FLUSH: u64 = u64::MAX;

/// The disk that instances are opened on.
#[derive(Clone)]
pub enum Backing {
    Rocks(rocks::Memory),
    Custom(Arc<dyn Disk>),
}

impl Backing {
    pub fn rocks(budget: CacheBudget) -> Self {
        Self::Rocks(rocks::Memory::new(budget))
    }

    pub fn budget(&self) -> CacheBudget {
        match self {
            Self::Rocks(memory) => memory.budget,
            Self::Custom(_) => CacheBudget::default(),
        }
    }

    pub fn open_log(&self, path: &Path, create: bool) -> Result<Db, StorageError> {
        match self {
            Self::Rocks(memory) => rocks::open_log(path, memory, create).map(Db::Rocks),
            Self::Custom(disk) => open_custom(&**disk, path, create),
        }
    }

    pub fn open_state(&self, path: &Path, create: bool) -> Result<Db, StorageError> {
        match self {
            Self::Rocks(memory) => rocks::open_state(path, memory, create).map(Db::Rocks),
            Self::Custom(disk) => open_custom(&**disk, path, create),
        }
    }
}

fn open_custom(disk: &dyn Disk, path: &Path, create: bool) -> Result<Db, StorageError> {
    disk.open(path, create).map(Db::Custom).map_err(StorageError::io("open", path))
}

fn disk_error(source: io::Error) -> StorageError {
    StorageError::Io { what: "use the given disk".to_owned(), source }
}

pub enum Db {
    Rocks(StampedDb),
    Custom(Arc<dyn Instance>),
}

/// A column family of an open instance.
#[derive(Clone, Copy)]
pub enum Family<'a> {
    Rocks(&'a ColumnFamily),
    Custom(&'static str),
}

impl Family<'_> {
    fn rocks(&self) -> &ColumnFamily {
        match self {
            Self::Rocks(family) => family,
            Self::Custom(_) => unreachable!("a family is used with its own instance"),
        }
    }

    fn custom(&self) -> &'static str {
        match self {
            Self::Custom(name) => name,
            Self::Rocks(_) => unreachable!("a family is used with its own instance"),
        }
    }
}

/// Changes that are written atomically.
pub enum Changes {
    Rocks(WriteBatch),
    Custom(Vec<Change>),
}

impl Changes {
    /// Returns the size of the changes in RocksDB's write-ahead log, without the headers of its records.
    /// Returns 0 for a custom instance.
    pub fn wal_bytes(&self) -> usize {
        match self {
            Self::Rocks(batch) => batch.size_in_bytes(),
            Self::Custom(_) => 0,
        }
    }

    /// Adds data to the write-ahead log only. A custom instance ignores it.
    pub fn put_log_data(&mut self, data: &[u8]) {
        if let Self::Rocks(batch) = self {
            batch.put_log_data(data);
        }
    }

    pub fn put(&mut self, family: Family<'_>, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        match self {
            Self::Rocks(batch) => batch.put_cf(family.rocks(), key, value),
            Self::Custom(changes) => {
                let key = key.as_ref().to_vec();
                let value = value.as_ref().to_vec();
                changes.push(Change::Put { family: family.custom(), key, value });
            }
        }
    }

    pub fn delete(&mut self, family: Family<'_>, key: impl AsRef<[u8]>) {
        match self {
            Self::Rocks(batch) => batch.delete_cf(family.rocks(), key),
            Self::Custom(changes) => {
                changes.push(Change::Delete { family: family.custom(), key: key.as_ref().to_vec() });
            }
        }
    }

    /// Deletes the keys from `from` to `to`, without `to`.
    pub fn delete_range(&mut self, family: Family<'_>, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) {
        match self {
            Self::Rocks(batch) => batch.delete_range_cf(family.rocks(), from.as_ref(), to.as_ref()),
            Self::Custom(changes) => {
                let from = from.as_ref().to_vec();
                let to = to.as_ref().to_vec();
                changes.push(Change::DeleteRange { family: family.custom(), from, to });
            }
        }
    }
}

/// A value that was read.
pub enum Value<'a> {
    Rocks(DBPinnableSlice<'a>),
    Custom(Vec<u8>),
}

impl Deref for Value<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Rocks(value) => value,
            Self::Custom(value) => value,
        }
    }
}

/// Returns the options for reading one record. The record's block is not cached: most keys are hashes, so
/// neighbouring records are unrelated, and `record_cache.rs` keeps the record itself.
fn point_read() -> ReadOptions {
    let mut options = ReadOptions::default();
    options.fill_cache(false);
    options
}

static POINT_READ: LazyLock<ReadOptions> = LazyLock::new(point_read);

impl Db {
    /// Returns the column family of this name.
    ///
    /// # Panics
    /// The instance has no such family. That is a bug, because an instance is opened with all of its families.
    pub fn family(&self, name: &'static str) -> Family<'_> {
        match self {
            Self::Rocks(db) => {
                let family = db.cf_handle(name);
                Family::Rocks(family.expect("the instance was opened with all of its column families"))
            }
            Self::Custom(_) => Family::Custom(name),
        }
    }

    /// Begins an empty batch of changes for this instance.
    pub fn changes(&self) -> Changes {
        match self {
            Self::Rocks(_) => Changes::Rocks(WriteBatch::default()),
            Self::Custom(_) => Changes::Custom(Vec::new()),
        }
    }

    /// Writes without waiting for the disk.
    pub fn write(&self, changes: Changes) -> Result<(), StorageError> {
        match (self, changes) {
            (Self::Rocks(db), Changes::Rocks(batch)) => Ok(db.write(batch)?),
            (Self::Custom(instance), Changes::Custom(changes)) => instance.write(changes).map_err(disk_error),
            _ => unreachable!("changes are written to the instance they were made for"),
        }
    }

    /// Reads a value without copying it out of RocksDB's cache.
    pub fn get(&self, family: Family<'_>, key: &[u8]) -> Result<Option<Value<'_>>, StorageError> {
        match self {
            Self::Rocks(db) => Ok(db.get_pinned_cf(family.rocks(), key)?.map(Value::Rocks)),
            Self::Custom(instance) => Ok(lookup(&instance.content(), family, key).map(Value::Custom)),
        }
    }

    /// Reads a copy of a value, without filling the block cache.
    pub fn read_owned(&self, family: Family<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match self {
            Self::Rocks(db) => Ok(db.get_cf_opt(family.rocks(), key, &POINT_READ)?),
            Self::Custom(instance) => Ok(lookup(&instance.content(), family, key)),
        }
    }

    /// As [`Db::read_owned`] for each key, in their order, but faster.
    pub fn read_many(
        &self,
        family: Family<'_>,
        keys: &[&Bytes],
    ) -> Result<Vec<Option<Vec<u8>>>, StorageError> {
        match self {
            Self::Rocks(db) => {
                let values =
                    db.batched_multi_get_cf_opt(family.rocks(), keys.iter().copied(), false, &POINT_READ);
                values.into_iter().map(|value| Ok(value?.map(|pinned| pinned.to_vec()))).collect()
            }
            Self::Custom(_) => keys.iter().map(|key| self.read_owned(family, key)).collect(),
        }
    }

    pub fn iterate(&self, family: Family<'_>, options: ReadOptions) -> Rows<'_> {
        match self {
            Self::Rocks(db) => Rows::Rocks(db.raw_iterator_cf_opt(family.rocks(), options)),
            Self::Custom(instance) => Rows::custom(&instance.content(), family),
        }
    }

    /// A consistent view of the current content, as long as it is in use.
    pub fn snapshot(&self) -> DbSnapshot<'_> {
        match self {
            Self::Rocks(db) => DbSnapshot::Rocks(db.snapshot()),
            Self::Custom(instance) => DbSnapshot::Custom(instance.content()),
        }
    }

    /// Returns RocksDB's sequence number of the last write; 0 for a custom instance.
    pub fn last_sequence(&self) -> u64 {
        match self {
            Self::Rocks(db) => db.latest_sequence_number(),
            Self::Custom(_) => 0,
        }
    }

    /// Makes all earlier writes durable, by syncing the write-ahead log. This blocks. For a custom instance,
    /// [`Instance::sync`] does the same asynchronously.
    pub fn sync(&self) -> Result<(), StorageError> {
        match self {
            Self::Rocks(db) => Ok(db.flush_wal(true)?),
            Self::Custom(instance) => instance.flush().map_err(disk_error),
        }
    }

    /// Writes all memtables to disk and waits for it.
    ///
    /// # Errors
    /// After [`StorageError::NoNewFiles`] the instance is unchanged, and goes on accepting writes.
    pub fn flush(&self, families: &[&'static str]) -> Result<(), StorageError> {
        let families: Vec<_> = families.iter().map(|name| self.family(name)).collect();
        match self {
            Self::Rocks(db) => {
                rocks::check_new_files(db.path())?;
                let families: Vec<&ColumnFamily> = families.iter().map(Family::rocks).collect();
                Ok(db.flush_cfs_opt(&families, &rocksdb::FlushOptions::default())?)
            }
            Self::Custom(instance) => instance.flush().map_err(disk_error),
        }
    }

    /// Writes a consistent copy of the instance into `folder`, which must not exist yet.
    pub fn checkpoint(&self, folder: &Path) -> Result<(), StorageError> {
        match self {
            Self::Rocks(db) => {
                rocks::check_new_files(db.path())?;
                Ok(Checkpoint::new(db)?.create_checkpoint_with_log_size(folder, NEVER_FLUSH)?)
            }
            Self::Custom(instance) => {
                instance.checkpoint(folder).map_err(StorageError::io("make a checkpoint in", folder))
            }
        }
    }

    /// The value of a RocksDB property; 0 if there is none.
    pub fn property(&self, family: Family<'_>, name: &str) -> u64 {
        match self {
            Self::Rocks(db) => {
                db.property_int_value_cf(family.rocks(), name).ok().flatten().unwrap_or_default()
            }
            Self::Custom(_) => 0,
        }
    }
}

fn lookup(content: &Content, family: Family<'_>, key: &[u8]) -> Option<Vec<u8>> {
    content.rows(family.custom()).get(key).cloned()
}

/// The content of an instance at one moment.
pub enum DbSnapshot<'a> {
    Rocks(Snapshot<'a>),
    Custom(Content),
}

impl DbSnapshot<'_> {
    pub fn read_owned(&self, family: Family<'_>, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match self {
            Self::Rocks(snapshot) => Ok(snapshot.get_cf_opt(family.rocks(), key, point_read())?),
            Self::Custom(content) => Ok(lookup(content, family, key)),
        }
    }

    pub fn iterate(&self, family: Family<'_>, options: ReadOptions) -> Rows<'_> {
        match self {
            Self::Rocks(snapshot) => Rows::Rocks(snapshot.raw_iterator_cf_opt(family.rocks(), options)),
            Self::Custom(content) => Rows::custom(content, family),
        }
    }
}

/// Iterates over a family in key order. A new iterator has no position until one of its `seek` methods is called.
pub enum Rows<'a> {
    Rocks(DBRawIterator<'a>),
    Custom { rows: Arc<BTreeMap<Vec<u8>, Vec<u8>>>, at: Option<Vec<u8>> },
}

impl Rows<'_> {
    fn custom(content: &Content, family: Family<'_>) -> Self {
        Self::Custom { rows: content.rows(family.custom()), at: None }
    }

    pub fn seek(&mut self, key: impl AsRef<[u8]>) {
        match self {
            Self::Rocks(rows) => rows.seek(key),
            Self::Custom { rows, at } => *at = first_from(rows, Bound::Included(key.as_ref())),
        }
    }

    pub fn seek_to_first(&mut self) {
        match self {
            Self::Rocks(rows) => rows.seek_to_first(),
            Self::Custom { rows, at } => *at = rows.keys().next().cloned(),
        }
    }

    pub fn seek_to_last(&mut self) {
        match self {
            Self::Rocks(rows) => rows.seek_to_last(),
            Self::Custom { rows, at } => *at = rows.keys().next_back().cloned(),
        }
    }

    pub fn next(&mut self) {
        match self {
            Self::Rocks(rows) => rows.next(),
            Self::Custom { rows, at } => {
                *at = at.take().and_then(|key| first_from(rows, Bound::Excluded(&key)));
            }
        }
    }

    pub fn prev(&mut self) {
        match self {
            Self::Rocks(rows) => rows.prev(),
            Self::Custom { rows, at } => {
                let before = |key: Vec<u8>| rows.range(..key).next_back().map(|(key, _)| key.clone());
                *at = at.take().and_then(before);
            }
        }
    }

    pub fn valid(&self) -> bool {
        match self {
            Self::Rocks(rows) => rows.valid(),
            Self::Custom { at, .. } => at.is_some(),
        }
    }

    pub fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Rocks(rows) => rows.key(),
            Self::Custom { at, .. } => at.as_deref(),
        }
    }

    pub fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Rocks(rows) => rows.value(),
            Self::Custom { rows, at } => rows.get(at.as_deref()?).map(Vec::as_slice),
        }
    }

    pub fn item(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Self::Rocks(rows) => rows.item(),
            Self::Custom { .. } => self.key().zip(self.value()),
        }
    }

    /// The error that stopped the iteration, if it did not reach the end.
    pub fn status(&self) -> Result<(), StorageError> {
        match self {
            Self::Rocks(rows) => Ok(rows.status()?),
            Self::Custom { .. } => Ok(()),
        }
    }
}

fn first_from(rows: &BTreeMap<Vec<u8>, Vec<u8>>, from: Bound<&[u8]>) -> Option<Vec<u8>> {
    rows.range::<[u8], _>((from, Bound::Unbounded)).next().map(|(key, _)| key.clone())
}
