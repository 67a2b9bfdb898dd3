//! The places for backup files. All functions block, so a backup has a thread of its own.
//!
//! ```text
//! folder:   a folder of this node, or one that it shares
//! s3:       a bucket; `request` signs, sends and repeats
//! ```

mod folder;
mod request;
mod s3;

use std::io::{self, BufReader, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use conclave_system::backup_schedule::file::Series;
use conclave_system::backup_schedule::{Destination, Schedule};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

pub use self::folder::Folder;
use self::s3::Objects;
use super::contents::{Contents, verify};
use super::draft::Draft;
use super::file::FormatError;

/// The nice value of a backup's thread, so that it gives way to the threads that answer requests.
const NICENESS: i32 = 10;

/// A folder or a bucket.
pub trait Store {
    /// Stores a file whose content `fill` writes, and returns its size. In a folder, the file gets its name
    /// only when `keep` is called. In a bucket, it has its name at once.
    ///
    /// # Errors
    /// The store or `fill` failed. What was written is removed, as far as the store allows.
    fn write(&mut self, name: &str, fill: Fill<'_>) -> io::Result<u64>;

    /// Reads the written file back from the store, bypassing any cache.
    fn read_back(&mut self) -> io::Result<Box<dyn Read + '_>>;

    /// Accepts the written file as a backup.
    fn keep(&mut self) -> io::Result<()>;

    /// Removes the written file, which is not a valid backup.
    fn discard(&mut self);

    /// Names of files that may be older backups of the same schedule.
    fn names(&mut self) -> io::Result<Vec<String>>;

    /// Opens an older file, which a node may have written and not verified before it crashed. Returns `None` if
    /// the store gives only verified files their names.
    fn open_unverified(&mut self, name: &str) -> io::Result<Option<Box<dyn Read + '_>>>;

    fn delete(&mut self, name: &str) -> io::Result<()>;
}

/// Writes the content of a file.
pub type Fill<'f> = &'f mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// Returns the common part of the names of the files that the schedule `name` makes in a cluster.
pub fn series(cluster_id: &impl ToString, name: &str, schedule: &Schedule) -> Series {
    Series::new(&schedule.file_prefix, &cluster_id.to_string(), name)
}

/// Returns the URL of a schedule's file `name`.
pub fn url(schedule: &Schedule, name: &str) -> String {
    let prefix = schedule.path_prefix.trim_end_matches('/');
    match &schedule.place {
        Destination::Local { .. } => format!("file://{prefix}/{name}"),
        Destination::S3(s3) => {
            let bucket = s3.base_url().map(|url| url.to_string()).unwrap_or_default();
            let slash = if prefix.is_empty() { "" } else { "/" };
            format!("{}/{prefix}{slash}{name}", bucket.trim_end_matches('/'))
        }
    }
}

/// Opens the store of a schedule, whose files have the names of `series`.
pub fn open(schedule: &Schedule, series: Series, runtime: Handle) -> io::Result<Box<dyn Store>> {
    let path = schedule.path_prefix.as_str();
    Ok(match &schedule.place {
        Destination::Local { max_bytes } => Box::new(Folder::new(path.into(), series, *max_bytes)),
        Destination::S3(s3) => Box::new(Objects::new(s3, path, series, runtime)?),
    })
}

/// Writes `draft` as the file `name`, reads it back, and keeps it only if it is the same backup. Returns its size.
pub fn save(store: &mut dyn Store, name: &str, draft: Draft, stop: &Stop) -> io::Result<u64> {
    let (meta, barrier) = (draft.meta().clone(), draft.barrier());
    let mut draft = Some(draft);
    let bytes = store.write(name, &mut |out| {
        let draft = draft.take().ok_or_else(|| io::Error::other("a backup is written once"))?;
        draft.write_to(Stoppable { inner: out, stop })
    })?;

    let verified = store.read_back().and_then(|file| {
        let contents = stop.verify(file).map_err(io::Error::other)?;
        if contents.meta != meta || !contents.is_by(&barrier) {
            return Err(io::Error::other(
                "the store returned a different backup than the one that was written",
            ));
        }
        stop.check()
    });
    if let Err(error) = verified {
        store.discard();
        return Err(io::Error::other(format!("the backup could not be verified and is deleted: {error}")));
    }
    store.keep().map(|()| bytes)
}

/// Runs `work` on a thread of low priority. The thread may hang on a disk for ever, so nothing joins it.
pub async fn on_own_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, done) = oneshot::channel();
    std::thread::Builder::new().name("backup".to_owned()).spawn(move || {
        // Affects this thread only. If it fails, requests merely wait a little longer.
        let _as_before = rustix::process::nice(NICENESS);
        drop(sender.send(work()));
    })?;
    done.await.map_err(|_| io::Error::other("the backup's thread ended before the backup was complete"))?
}

/// Cancels a backup that this node should no longer make.
#[derive(Clone, Default)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn check(&self) -> io::Result<()> {
        if self.0.load(Ordering::Relaxed) {
            return Err(io::Error::other(
                "the node stopped or lost its cluster, or the schedule was changed, before the backup was done",
            ));
        }
        Ok(())
    }

    /// Like [`verify`], but fails once the backup is cancelled.
    pub fn verify(&self, file: impl Read) -> Result<Contents, FormatError> {
        verify(BufReader::new(Stoppable { inner: file, stop: self }))
    }
}

/// A reader or writer that fails once the backup is cancelled.
struct Stoppable<'s, T> {
    inner: T,
    stop: &'s Stop,
}

impl<T: Write> Write for Stoppable<'_, T> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.stop.check()?;
        self.inner.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}

impl<T: Read> Read for Stoppable<'_, T> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.stop.check()?;
        self.inner.read(buffer)
    }
}
