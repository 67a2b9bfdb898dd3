//! Puts back files that are deleted or emptied while the store is open.
//!
//! People free a full disk by deleting or compressing `*.log`, and cleanup jobs remove old files. The process
//! would keep running, because it has the files open, and the data would be gone at its next start.
//!
//! | file | is saved from |
//! |---|---|
//! | a write-ahead log | the memtables, by a flush |
//! | a table | its open descriptor, unless it was emptied |
//! | RocksDB's manifest, and small files | a copy in memory |

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use rocksdb::DB;

use crate::durable;
use crate::error::{StorageError, UpkeepError};
use crate::own_wal::{self, StampedDb};
use crate::torn::write_ahead_logs;

/// Files that are only ever replaced as a whole, with their last content.
#[derive(Default)]
pub struct SmallFiles(BTreeMap<PathBuf, Vec<u8>>);

impl SmallFiles {
    /// Restores the file at `path` if it is missing or empty, and otherwise remembers its content. Returns
    /// the content, which is empty if the file has never been seen.
    pub fn guard(&mut self, path: &Path, restored: &mut Vec<PathBuf>) -> Result<&[u8], UpkeepError> {
        let known = self.0.entry(path.to_owned()).or_default();
        match durable::read(path)?.filter(|content| !content.is_empty()) {
            Some(content) => *known = content,
            None if known.is_empty() => {}
            None => {
                restore(path, &mut known.as_slice())?;
                restored.push(path.to_owned());
            }
        }
        Ok(known)
    }
}

/// The files of one RocksDB instance, as of the last check.
#[derive(Default)]
pub struct InstanceFiles {
    folder: PathBuf,
    small: SmallFiles,
    /// An open descriptor of each live table file.
    tables: BTreeMap<PathBuf, File>,
    manifest: Option<Manifest>,
    /// Path, inode and length of the newest write-ahead log.
    wal: Option<(PathBuf, u64, u64)>,
    /// When the inode of `CURRENT` last changed.
    touched: Option<(i64, i64)>,
    /// Whether the write-ahead log may have lost data, and no flush has saved that data yet.
    pub needs_flush: bool,
}

impl InstanceFiles {
    /// Restores the instance's lost files, except for the write-ahead log, and adds their paths to
    /// `restored`.
    pub fn guard(&mut self, db: &StampedDb, restored: &mut Vec<PathBuf>) -> Result<(), UpkeepError> {
        if self.folder != db.path() {
            *self = Self { folder: db.path().to_owned(), ..Self::default() };
        }

        // Restore the stamp's file (`own_wal.rs`). If it held another stamp, the next start would discard the
        // write-ahead log.
        let stamp = self.folder.join(own_wal::FILE);
        if durable::read(&stamp)?.as_deref() != Some(db.stamp()) {
            restore(&stamp, &mut db.stamp())?;
            restored.push(stamp);
        }

        // The file `CURRENT` names the manifest that is in use.
        let current_path = self.folder.join("CURRENT");
        let current = self.small.guard(&current_path, restored)?;
        if current.is_empty() {
            return Err(loss_error(&current_path, "it was deleted or emptied"));
        }

        let path = self.folder.join(String::from_utf8_lossy(current).trim());
        let number = |path: &Path| path.to_str()?.rsplit('-').next()?.parse::<u64>().ok();
        let manifest = match &mut self.manifest {
            Some(known) if known.path == path => known,
            // `CURRENT` names an earlier manifest than before, so an older copy was written over it.
            Some(known) if number(&path) < number(&known.path) => {
                let line = format!("{}\n", known.path.file_name().unwrap_or_default().display());
                restore(&current_path, &mut line.as_bytes())?;
                restored.push(current_path);
                known
            }
            other => other.insert(Manifest::open(path)?),
        };

        manifest.guard(restored)?;
        self.guard_tables(db, restored)
    }

    /// Keeps each live table file open, and restores a deleted one from its open descriptor. Fails if a table
    /// was truncated, or was deleted before it could be opened here.
    fn guard_tables(&mut self, db: &DB, restored: &mut Vec<PathBuf>) -> Result<(), UpkeepError> {
        let live = live_tables(db)?;
        self.tables.retain(|path, _| live.contains_key(path));

        for (path, bytes) in live {
            // A table that is intact needs only a fresh descriptor. Any other table is deleted or too short.
            let is_deleted = match File::open(&path) {
                Ok(file) if file.metadata()?.len() < bytes => false,
                Ok(file) => {
                    self.tables.insert(path, file);
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::NotFound => true,
                Err(error) => return Err(StorageError::io("open", &path)(error).into()),
            };

            // A compaction may have finished and removed the table meanwhile.
            if !live_tables(db)?.contains_key(&path) {
                continue;
            }

            if !is_deleted {
                return Err(loss_error(&path, "it was emptied or cut short"));
            }
            let Some(file) = self.tables.get_mut(&path) else {
                return Err(loss_error(&path, "it was deleted"));
            };
            file.rewind()?;
            restore(&path, file)?;
            restored.push(path);
        }
        Ok(())
    }

    /// Whether another program has touched the instance's files since the last call, judged by the change time
    /// of `CURRENT`. This detects that an older copy was written over the folder. The length of the write-ahead
    /// log would not show that, because the file is padded with zeros.
    pub fn was_touched(&mut self) -> bool {
        let Ok(current) = fs::metadata(self.folder.join("CURRENT")) else { return false };
        let time = (current.ctime(), current.ctime_nsec());
        self.touched.replace(time).is_some_and(|before| before != time)
    }

    /// Whether the write-ahead log in use was deleted, replaced or emptied. This stays true until a flush has
    /// started a new one.
    pub fn has_lost_wal(&mut self) -> io::Result<bool> {
        let Some(path) = write_ahead_logs(&self.folder)?.pop() else { return Ok(true) };
        let file = File::open(&path)?;
        let found = file.metadata()?;
        let is_replaced = self.wal.as_ref().is_some_and(|(known, inode, length)| {
            *known == path && (*inode != found.ino() || *length > found.len())
        });

        // RocksDB goes on writing at its own offset. So after the next write, an emptied file is as long as
        // before, but begins with zeros.
        let mut head = [0; 8];
        let is_emptied = file.read_at(&mut head, 0)? > 0 && head == [0; 8] && !is_padding(file)?;
        if is_replaced || is_emptied {
            return Ok(true);
        }

        self.wal = Some((path, found.ino(), found.len()));
        Ok(false)
    }
}

/// Whether the file contains only zeros. A new write-ahead log may be padded before its first write.
fn is_padding(mut file: File) -> io::Result<bool> {
    let mut content = Vec::new();
    file.read_to_end(&mut content)?;
    Ok(content.iter().all(|byte| *byte == 0))
}

/// Returns the paths and lengths of the table files that the instance uses.
fn live_tables(db: &DB) -> io::Result<BTreeMap<PathBuf, u64>> {
    let live = db.live_files().map_err(io::Error::other)?;
    Ok(live
        .iter()
        .map(|table| (db.path().join(table.name.trim_start_matches('/')), table.size as u64))
        .collect())
}

/// RocksDB's manifest, which lists its files, with a copy in memory. RocksDB keeps appending to the file that
/// it has open, even a deleted one, so a restored manifest must be copied again after each change.
struct Manifest {
    path: PathBuf,
    open: File,
    content: Vec<u8>,
}

impl Manifest {
    fn open(path: PathBuf) -> Result<Self, UpkeepError> {
        match File::options().read(true).write(true).open(&path) {
            Ok(open) => Ok(Self { path, open, content: Vec::new() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Err(loss_error(&path, "it was deleted")),
            Err(error) => Err(StorageError::io("open", &path)(error).into()),
        }
    }

    /// Restores the manifest if it was emptied, overwritten or deleted, and updates the copy in memory.
    fn guard(&mut self, restored: &mut Vec<PathBuf>) -> Result<(), UpkeepError> {
        // Compare the open file with the copy: rewrite it if it lost content, and remember what RocksDB has
        // appended.
        let open = self.open.metadata()?;
        if open.len() != self.content.len() as u64 {
            let mut found = Vec::new();
            self.open.rewind()?;
            self.open.read_to_end(&mut found)?;
            if !found.starts_with(&self.content) {
                let rewritten = self.open.write_all_at(&self.content, 0).and_then(|()| self.open.sync_data());
                rewritten.map_err(|error| loss_error(&self.path, error))?;
                restored.push(self.path.clone());
            }
            self.content.extend_from_slice(found.get(self.content.len()..).unwrap_or_default());
        }

        // The path must lead to the open file, or to a restored copy that is up to date.
        match fs::metadata(&self.path) {
            Ok(named) if named.ino() == open.ino() || named.len() == self.content.len() as u64 => {
                return Ok(());
            }
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => restored.push(self.path.clone()),
            Err(error) => return Err(error.into()),
        }
        restore(&self.path, &mut self.content.as_slice())
    }
}

/// Returns the error for a lost file that cannot be put back.
pub fn loss_error(path: &Path, reason: impl Display) -> UpkeepError {
    UpkeepError::Lost(io::Error::other(format!("{}: {reason}", path.display())))
}

/// Puts back a lost file.
fn restore(path: &Path, content: &mut impl io::Read) -> Result<(), UpkeepError> {
    write_with_folder(path, content).map_err(|error| loss_error(path, error))
}

/// Writes a file durably, also if its folder is gone.
fn write_with_folder(path: &Path, content: &mut impl io::Read) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }

    let draft = path.with_file_name("restoring");
    let mut file = File::create(&draft)?;
    io::copy(content, &mut file)?;
    file.sync_all()?;

    fs::rename(draft, path)?;
    durable::sync_parent(path)
}
