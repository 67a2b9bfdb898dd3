//! Group commit: a single thread makes the log durable.
//!
//! Writers write their batch to RocksDB without a sync, and wait in a queue. The thread takes all
//! waiting writers, syncs the write-ahead log once, and notifies them; meanwhile the next group
//! gathers. Everything that must be durable (entries, votes, truncations, purges) passes through
//! the queue in order. After a failed sync the thread never syncs again: the kernel may have
//! dropped the pages, so a later success would prove nothing.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::{Bug, planted};
use openraft::storage::IOFlushed;
use tokio::sync::{mpsc, oneshot};

use crate::db::{Changes, Db};
use crate::disk::Instance;
use crate::disk_latency::DiskLatency;
use crate::error::StorageError;
use crate::high_water::HighWaterMark;
use crate::synced::SyncNotifier;
use crate::torn;
use crate::types::TypeConfig;
use crate::wal_padding::WalPadding;

/// Maximum number of queued writes. Further writers wait.
const QUEUE_WRITES_MAX: usize = 8192;
/// While nothing is written, a disk that was slow is measured again after this long.
const REMEASURE_AFTER: Duration = Duration::from_secs(5);
const FSYNC_SECONDS: &str = "conclave_log_fsync_seconds";
const ENTRIES_PER_FSYNC: &str = "conclave_log_entries_per_fsync";

/// A writer whose writes are in RocksDB but not yet on disk.
enum Waiter {
    /// An append of this many `entries`. `end` is the index after the last of them.
    Append { entries: usize, end: u64, done: IOFlushed<TypeConfig> },
    /// Any other write that its caller waits for, such as a vote.
    Write { done: oneshot::Sender<io::Result<()>> },
    /// A purge, whose sync no caller waits for.
    Purge,
}

/// Writes to the log's database, and queues each writer for the thread that syncs.
pub struct LogIo {
    log: Arc<MarkedLog>,
    failure: Failure,
    synced: SyncNotifier,
    // Both are `None` only in `drop`: closing the queue ends the thread.
    queue: Option<Queue>,
    thread: Option<JoinHandle<()>>,
}

enum Queue {
    Thread(SyncSender<Waiter>),
    /// For a custom disk, whose syncs are asynchronous.
    Task(mpsc::Sender<Waiter>),
}

impl LogIo {
    /// Starts the thread that syncs the log, or a task for a custom disk. `end` is the index after the log's
    /// last entry.
    pub fn start(db: Arc<Db>, end: u64) -> Result<Self, StorageError> {
        let log = Arc::new(MarkedLog::new(db)?);
        let failure = Failure::default();
        let synced = SyncNotifier::new(end);

        if let Db::Custom(instance) = &*log.db {
            let (queue, waiting) = mpsc::channel(QUEUE_WRITES_MAX);
            let latency = Arc::clone(&log.latency);
            tokio::spawn(run_custom(Arc::clone(instance), latency, waiting, failure.clone(), synced.clone()));
            return Ok(Self { log, failure, synced, queue: Some(Queue::Task(queue)), thread: None });
        }

        let (queue, waiting) = sync_channel(QUEUE_WRITES_MAX);
        let sync_until_closed = {
            let log = Arc::clone(&log);
            let failure = failure.clone();
            let synced = synced.clone();
            move || run(&log, &waiting, &failure, &synced)
        };
        let thread = thread::Builder::new()
            .name("log-io".to_owned())
            .spawn(sync_until_closed)
            .map_err(|source| StorageError::Io { what: "start the log thread".to_owned(), source })?;
        Ok(Self { log, failure, synced, queue: Some(Queue::Thread(queue)), thread: Some(thread) })
    }

    /// Begins a batch for the log. The batch starts with a mark that holds the last synced sequence number
    /// ([`torn::mark`]).
    pub fn changes(&self) -> Changes {
        self.log.changes()
    }

    /// Writes a batch without a sync. An error stops the log.
    pub fn write(&self, batch: Changes) -> io::Result<()> {
        self.log.write(batch).map_err(|error| self.fail(&error))
    }

    /// Returns the error that stopped the log, if there was one.
    pub fn check(&self) -> io::Result<()> {
        self.failure.check()
    }

    /// Stops the log permanently after an error.
    fn fail(&self, error: &dyn std::error::Error) -> io::Error {
        self.failure.set(error)
    }

    pub fn latency(&self) -> &Arc<DiskLatency> {
        &self.log.latency
    }

    /// Returns the notifier that tells up to which entry the log is durable.
    pub fn synced(&self) -> &SyncNotifier {
        &self.synced
    }

    /// Calls `done` when all earlier writes, up to `end`, are durable.
    pub fn append(&self, entries: usize, end: u64, done: IOFlushed<TypeConfig>) {
        if planted::is(Bug::AckBeforeFsync) {
            self.synced.mark_synced(end);
            return done.io_completed(Ok(()));
        }
        if let Err(Waiter::Append { done, .. }) = self.send(Waiter::Append { entries, end, done }) {
            done.io_completed(Err(thread_ended_error()));
        }
    }

    /// Returns when all earlier writes are durable.
    pub async fn sync(&self) -> io::Result<()> {
        let (done, synced) = oneshot::channel();
        if self.send(Waiter::Write { done }).is_err() {
            return Err(thread_ended_error());
        }
        synced.await.map_err(|_| thread_ended_error())?
    }

    /// Requests a sync for a purge, without waiting for it.
    pub fn sync_purge(&self) -> io::Result<()> {
        self.send(Waiter::Purge).map_err(|_| thread_ended_error())
    }

    /// Queues a waiter for the next sync. Hands the waiter back if the queue does not take it.
    fn send(&self, waiting: Waiter) -> Result<(), Waiter> {
        let queue = self.queue.as_ref().expect("the queue is taken only by drop");
        match queue {
            Queue::Thread(queue) => queue.send(waiting).map_err(|refused| refused.0),
            Queue::Task(queue) => queue.try_send(waiting).map_err(mpsc::error::TrySendError::into_inner),
        }
    }
}

impl Drop for LogIo {
    fn drop(&mut self) {
        self.queue.take();
        if let Some(thread) = self.thread.take() {
            // Wait for the last sync, so that the database can be closed afterwards.
            let _ = thread.join();
        }
    }
}

/// The log's instance, and its last synced sequence number. Each batch begins with a *mark* that holds this
/// number. The marks let the next start tell a write that a power cut has interrupted from damage ([`torn`]).
struct MarkedLog {
    db: Arc<Db>,
    /// RocksDB's sequence number of the last durable write.
    synced_sequence: AtomicU64,
    /// The padding and the high-water mark exist only on RocksDB.
    padding: Option<WalPadding>,
    high_water: Option<HighWaterMark>,
    latency: Arc<DiskLatency>,
}

impl MarkedLog {
    fn new(db: Arc<Db>) -> Result<Self, StorageError> {
        let folder = match &*db {
            Db::Rocks(rocks) => Some(rocks.path()),
            Db::Custom(_) => None,
        };
        let padding = folder.map(|folder| WalPadding::new(folder.to_owned()));
        let high_water = folder.map(HighWaterMark::open).transpose()?;

        // Opening the database has flushed all its data to tables.
        let marked = Self {
            synced_sequence: AtomicU64::new(db.last_sequence()),
            db,
            padding,
            high_water,
            latency: Arc::default(),
        };

        if matches!(*marked.db, Db::Rocks(_)) {
            // The new write-ahead log must begin with a mark, which shows the sequence number at which its
            // writes start.
            marked.write_mark()?;
            marked.sync()?;
        }
        Ok(marked)
    }

    fn changes(&self) -> Changes {
        let mut changes = self.db.changes();
        changes.put_log_data(&torn::mark(self.synced_sequence.load(Ordering::Acquire)));
        changes
    }

    /// Writes a mark with the last synced sequence number, without any other data.
    fn write_mark(&self) -> Result<(), StorageError> {
        self.write(self.changes())
    }

    fn write(&self, batch: Changes) -> Result<(), StorageError> {
        if let Some(padding) = &self.padding {
            padding.count(batch.wal_bytes());
        }
        self.db.write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        // The sequence number is read first, because the sync need not cover writes that arrive during it.
        let written = self.db.last_sequence();
        self.db.sync()?;

        self.synced_sequence.fetch_max(written, Ordering::AcqRel);
        if let Some(high_water) = &self.high_water {
            high_water.raise(written);
        }
        Ok(())
    }
}

/// Runs the log thread: syncs once for each group of waiting writers, until the queue is closed.
fn run(log: &MarkedLog, waiting: &Receiver<Waiter>, failure: &Failure, synced: &SyncNotifier) {
    let mut next = None;
    while let Some(first) = next.take().or_else(|| next_waiter(waiting, &log.latency)) {
        let group: Vec<Waiter> = std::iter::once(first).chain(waiting.try_iter()).collect();
        let result = sync_group(log, &group, failure);
        let is_synced = result.is_ok();
        notify(group, result, synced);

        // The mark of the next batch records this sync. If no batch is waiting, write a mark alone. Without it,
        // the next start would mistake damage to the writes just synced for a write that a power cut has
        // interrupted.
        next = waiting.try_recv().ok();
        if next.is_none()
            && is_synced
            && let Err(error) = log.write_mark()
        {
            failure.set(&error);
        }

        if is_synced && let Some(padding) = &log.padding {
            padding.refill();
        }
    }
}

/// Waits for the next reason to sync. `None`: the log is closed.
fn next_waiter(waiting: &Receiver<Waiter>, latency: &DiskLatency) -> Option<Waiter> {
    if latency.peak() < DiskLatency::NOTICEABLE {
        return waiting.recv().ok();
    }

    // The disk was slow. If no write comes, sync anyway, to find out whether it still is.
    match waiting.recv_timeout(REMEASURE_AFTER) {
        Err(RecvTimeoutError::Timeout) => Some(Waiter::Write { done: oneshot::channel().0 }),
        received => received.ok(),
    }
}

/// As [`run`], for a disk whose syncs are asynchronous.
async fn run_custom(
    instance: Arc<dyn Instance>,
    latency: Arc<DiskLatency>,
    mut waiting: mpsc::Receiver<Waiter>,
    failure: Failure,
    synced: SyncNotifier,
) {
    let mut group = Vec::new();
    while waiting.recv_many(&mut group, QUEUE_WRITES_MAX).await > 0 {
        latency.begin_sync();
        let result = match failure.check() {
            Ok(()) => instance.sync().await.map_err(|error| failure.set(&error)),
            Err(error) => Err(error),
        };
        latency.end_sync();
        notify(std::mem::take(&mut group), result.map_err(|error| error.to_string()), &synced);
    }
}

/// Reports the result of a sync to the state machine, and to each writer of the group.
fn notify(group: Vec<Waiter>, result: Result<(), String>, synced: &SyncNotifier) {
    let end = group.iter().rev().find_map(|waiter| match waiter {
        Waiter::Append { end, .. } => Some(*end),
        Waiter::Write { .. } | Waiter::Purge => None,
    });
    match (&result, end) {
        (Ok(()), Some(end)) => synced.mark_synced(end),
        (Ok(()), None) => {}
        (Err(_), _) => synced.stop(),
    }

    for waiter in group {
        let result = result.as_ref().copied().map_err(|why| io::Error::other(why.clone()));
        match waiter {
            Waiter::Append { done, .. } => done.io_completed(result),
            // The caller may have stopped waiting.
            Waiter::Write { done } => drop(done.send(result)),
            Waiter::Purge => hit(Point::PurgeSynced),
        }
    }
}

/// Syncs the log once for a group of writers, unless the log has failed before. An error stops the log.
fn sync_group(log: &MarkedLog, group: &[Waiter], failure: &Failure) -> Result<(), String> {
    if planted::is(Bug::SyncErrorIgnored) {
        drop(log.sync());
        return Ok(());
    }

    failure.check().map_err(|error| error.to_string())?;
    log.latency.begin_sync();
    hit(Point::LogSync);
    log.sync().map_err(|error| failure.set(&error).to_string())?;
    hit(Point::LogSynced);

    metrics::histogram!(FSYNC_SECONDS).record(log.latency.end_sync().as_secs_f64());
    let entries: usize = group
        .iter()
        .map(|waiter| match waiter {
            Waiter::Append { entries, .. } => *entries,
            Waiter::Write { .. } | Waiter::Purge => 0,
        })
        .sum();
    if entries > 0 {
        metrics::histogram!(ENTRIES_PER_FSYNC).record(entries as f64);
    }
    Ok(())
}

fn thread_ended_error() -> io::Error {
    io::Error::other("the log thread has ended")
}

/// The first error of the log, which is permanent.
#[derive(Clone, Default)]
struct Failure(Arc<OnceLock<String>>);

impl Failure {
    fn check(&self) -> io::Result<()> {
        match self.0.get() {
            Some(why) => Err(StorageError::Stopped(why.clone()).into()),
            None => Ok(()),
        }
    }

    /// Records `error` unless an earlier error is recorded. Returns the first error.
    fn set(&self, error: &dyn std::error::Error) -> io::Error {
        let why = self.0.get_or_init(|| {
            tracing::error!(%error, "the log cannot be written; this node stops");
            error.to_string()
        });
        StorageError::Stopped(why.clone()).into()
    }
}

#[cfg(test)]
mod tests {
    use openraft::type_config::TypeConfigExt as _;

    use super::*;

    #[tokio::test]
    async fn after_one_failure_nothing_is_reported_as_synced() {
        let directory = tempfile::tempdir().unwrap();
        let memory = crate::rocks::Memory::new(crate::CacheBudget::default());
        let db = Db::Rocks(crate::rocks::open_log(directory.path(), &memory, true).unwrap());
        let io = LogIo::start(Arc::new(db), 0).unwrap();
        io.sync().await.unwrap();
        io.fail(&io::Error::other("no space left on device"));
        for _ in 0..2 {
            let error = io.sync().await.unwrap_err();
            assert!(error.to_string().contains("no space left on device"), "{error}");
        }
        let (done, synced) = TypeConfig::oneshot();
        io.append(1, 1, IOFlushed::signal(done));
        assert!(synced.await.unwrap().is_err());
        assert!(io.check().is_err());
    }
}
