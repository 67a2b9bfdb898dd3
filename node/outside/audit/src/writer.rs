//! Writes the queued records of a device in batches: on the device's own thread, or *in place*, on a thread
//! that answers requests. Writing in place saves two thread switches for each write.
//! [`super::device::Device::offer_as_only`] says when it is safe.
//!
//! Writing in place gives a tenth more requests a second. It needs `sync = false` and two processors, and is
//! done only where a hanging file would stop all requests anyway: the device is the only required one, and
//! its file is on the data directory's file system. If such a write hangs, the device's thread wakes another
//! thread within 40 ms. That thread takes over all requests, refuses them after the device's limit, and still
//! answers health checks and metrics.
//!
//! A separate task wakes all requests whose records were written together. If the device's thread did that,
//! the first request would take the processor from it, and the requests would continue one by one. At a
//! follower, each client's next request would then need a read index of its own. On one core, waking them
//! together gives a sixth more token lookups at a follower, and no more at the leader.
//!
//! A device never waits for more records to share a sync. With 32 clients, a wait of up to 1 ms costs a sixth
//! of the reads a second, and saves no processor time.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use conclave_proto::backoff::Backoff;
use conclave_runtime::clock::wall_clock_ns;
use conclave_runtime::yielding::yield_now;
use conclave_system::audit::{Chain, Head, Retention};
use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};

use super::heads::HeadFile;
use super::queue::{GROUP_BYTES, Group, Queue, WATCH};
use super::room::{Room, Step};
use super::rotation::Surplus;
use super::sink::Sink;

/// Pauses before lines that a device did not accept are written again.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long the device's thread waits for further lines before it checks whether the last lines arrived.
const SETTLE_DELAY: Duration = Duration::from_secs(1);
/// Maximum number of writes whose requests have not been notified yet: beyond it, the device's thread waits.
const WRITTEN_MAX: usize = 64;
/// Maximum number of steps to free disk space at one time: deleting the rotated files, rotating the current
/// file, and deleting that file too.
const GIVING_WAY_STEPS_MAX: usize = 3;

/// The device's state, as its writer reports it.
pub(super) struct State {
    pub(super) head: Mutex<Head>,
    records: Counter,
    pub(super) failures: Counter,
    seconds: Histogram,
    /// Why the last write failed, if it did.
    pub(super) fault: Mutex<Option<String>>,
    /// Whether a record has been shortened for this device, so that the warning is logged only once.
    pub(super) has_shortened: AtomicBool,
    /// The free bytes that the node's data needs on the device's disk. 0 if the data is on another disk.
    pub(super) data_reserve: AtomicU64,
    /// When files were last deleted for lack of disk space.
    pub(super) gave_way_at: Mutex<Option<Instant>>,
    /// When records were last given up, because the queue was full or the sink has refused them.
    pub(super) dropped_at: Mutex<Option<Instant>>,
}

impl State {
    pub(super) fn new(name: &str, head: Head) -> Self {
        Self {
            head: Mutex::new(head),
            records: counter!("conclave_audit_records_total", "device" => name.to_owned()),
            failures: counter!("conclave_audit_failures_total", "device" => name.to_owned()),
            seconds: histogram!("conclave_audit_seconds", "device" => name.to_owned()),
            fault: Mutex::default(),
            has_shortened: AtomicBool::new(false),
            data_reserve: AtomicU64::new(0),
            gave_way_at: Mutex::default(),
            dropped_at: Mutex::default(),
        }
    }
}

/// The sink and the hash chain of a device. A thread takes records from the queue only while it holds the
/// writer's lock, so the records are written in order.
pub(super) struct Writer {
    pub(super) name: String,
    pub(super) sink: Box<dyn Sink>,
    pub(super) chain: Chain,
    /// The buffer for the lines of one write. It is empty between writes, and kept to reuse its memory.
    pub(super) lines: Vec<u8>,
    pub(super) heads: HeadFile,
    /// Whether the sink is a file. A file's head is read from its own lines, so it need not be saved after
    /// each write.
    pub(super) is_file: bool,
    /// `None` unless the sink is a file whose old records may be deleted.
    pub(super) room: Option<Room>,
    pub(super) queue: Arc<Queue>,
    pub(super) state: Arc<State>,
}

/// The requests that wait for records that were written together, and whether the device took them.
#[derive(Default)]
struct WriteOutcome {
    waits: Vec<oneshot::Sender<bool>>,
    taken: bool,
}

impl WriteOutcome {
    fn notify(self) {
        for wait in self.waits {
            // A request that gave up waiting has been answered already.
            let _gave_up = wait.send(self.taken);
        }
    }
}

/// The loop of the device's thread: writes the queued records until the device is closed.
fn run(writer: &Mutex<Writer>, queue: &Queue, runtime: &Handle, outcomes: &mpsc::Sender<WriteOutcome>) {
    let mut is_unsettled = false;
    loop {
        queue.wait(is_unsettled.then_some(SETTLE_DELAY));

        let mut writer = lock_watching(writer, runtime);
        let Some(work) = queue.take() else {
            if writer.is_file {
                // The file may be renamed before the next start.
                writer.save_head();
            }
            return;
        };

        if work.reopen {
            writer.reopen();
        }
        let mut group = work.group;
        if group.is_empty() && writer.sink.is_unsettled() {
            // A failure is retried after `SETTLE_DELAY`, and before the next lines are sent.
            let _later = writer.sink.settle();
        }
        if !group.is_empty() && writer.sink.is_rotation_due() {
            writer.rotate();
        }
        if work.measure {
            writer.sink.sync_in_background();
        }
        if work.measure || writer.is_measurement_due() {
            writer.give_way();
        }

        let written = writer.write(&mut group);
        queue.done(group);
        is_unsettled = writer.sink.is_unsettled();
        drop(writer);

        if !written.waits.is_empty() {
            // Fails only while the node stops.
            let _nobody_waits = outcomes.blocking_send(written);
        }
    }
}

/// Locks the writer, and keeps the runtime responsive while a write in place holds the lock.
///
/// If that write hangs, its thread may be the only runtime thread that is awake, and then no thread would
/// poll sockets and timers. Spawning a task wakes another thread, which also takes over the tasks that have
/// yielded.
fn lock_watching<'w>(writer: &'w Mutex<Writer>, runtime: &Handle) -> MutexGuard<'w, Writer> {
    loop {
        if let Some(writer) = writer.try_lock_for(WATCH) {
            return writer;
        }
        runtime.spawn(async { conclave_runtime::yielding::wake_all() });
    }
}

/// The device's task on the runtime of the requests. It ends with the device's thread, and does the writes in
/// place.
///
/// The task also notifies the requests whose records the thread has written. If the thread woke these
/// requests itself, the first of them would take the thread's processor.
async fn serve(writer: Weak<Mutex<Writer>>, queue: Arc<Queue>, mut outcomes: mpsc::Receiver<WriteOutcome>) {
    loop {
        tokio::select! {
            written = outcomes.recv() => match written {
                Some(written) => written.notify(),
                None => return,
            },
            () = queue.wanted_in_place() => {
                // Let the requests that are ready to run queue their records first, so that one write takes
                // them all.
                yield_now().await;
                let Some(writer) = writer.upgrade() else { continue };
                match try_write_in_place(&writer) {
                    Some(written) => written.notify(),
                    None => queue.wake_for_jobs(),
                }
            }
        }
    }
}

/// Writes the next group on the calling thread. Returns `None` if the group must be left to the device's thread.
fn try_write_in_place(writer: &Mutex<Writer>) -> Option<WriteOutcome> {
    let mut writer = writer.try_lock()?;
    // A rotation or a measurement waits for the disk, which a thread that answers requests must not do.
    if writer.sink.is_rotation_due() || writer.is_measurement_due() {
        return None;
    }
    Some(writer.write_in_place())
}

impl Writer {
    /// Starts the device's thread, and its task on the current runtime.
    pub(super) fn start(self) -> io::Result<()> {
        let runtime = Handle::current();
        let queue = Arc::clone(&self.queue);
        let writer = Arc::new(Mutex::new(self));
        let (written, outcomes) = mpsc::channel(WRITTEN_MAX);
        runtime.spawn(serve(Arc::downgrade(&writer), Arc::clone(&queue), outcomes));
        let thread = std::thread::Builder::new().name("audit".to_owned());
        thread.spawn(move || run(&writer, &queue, &runtime, &written)).map(drop)
    }

    fn write_in_place(&mut self) -> WriteOutcome {
        let mut group = self.queue.take_in_place();
        let written = self.write(&mut group);
        self.queue.done(group);
        written
    }

    /// Links the group's records into the hash chain, writes them, and empties the group.
    fn write(&mut self, group: &mut Group) -> WriteOutcome {
        if group.is_empty() {
            return WriteOutcome::default();
        }

        let mut taken = self.write_group(group);
        // Something else may have filled the disk since it was measured.
        if !taken && self.sink.undoes() && self.give_way() {
            taken = self.write_group(group);
        }
        if !taken {
            *self.state.dropped_at.lock() = Some(Instant::now());
        }
        WriteOutcome { waits: group.clear(), taken }
    }

    fn write_group(&mut self, group: &Group) -> bool {
        let before = self.chain.clone();
        debug_assert!(self.lines.is_empty(), "no line of an earlier write is written again");
        self.chain.link(group.requests(), &mut self.lines);
        self.write_lines(before)
    }

    /// Writes the lines that were added to the hash chain since its state was `before`. Returns whether the
    /// device accepted them.
    fn write_lines(&mut self, before: Chain) -> bool {
        let mut lines = std::mem::take(&mut self.lines);
        let count = self.chain.number() - before.number();
        let began = Instant::now();
        let written = self.write_with_retries(&lines, count);
        if let Some(room) = &mut self.room {
            room.note_written(lines.len() as u64);
        }

        let state = &self.state;
        state.seconds.record(began.elapsed().as_secs_f64());
        match &written {
            Ok(()) => {
                state.records.increment(count);
                *state.head.lock() = self.chain.head();
                if !self.is_file {
                    self.save_head();
                }
                if state.fault.lock().take().is_some() {
                    tracing::warn!(device = self.name, "an audit device works again");
                }
            }
            // The failed write left nothing behind, so the next lines reuse its numbers.
            Err(_) if self.sink.undoes() => self.chain = before,
            Err(_) => {}
        }

        lines.clear();
        lines.shrink_to(GROUP_BYTES);
        self.lines = lines;
        written.is_ok()
    }

    /// Rotates the file, and deletes the rotated files beyond the limit.
    fn rotate(&mut self) {
        let surplus = match self.sink.rotate(&|| self.heads.write_synced(&self.chain.head())) {
            Ok(Some(surplus)) => surplus,
            Ok(None) => return,
            Err(error) => {
                return tracing::error!(device = self.name, %error, "an audit file cannot be rotated");
            }
        };

        // Record the deletion in the log before any file is deleted.
        if let Some(first_kept) = surplus.first_kept(self.chain.number() + 1)
            && !self.record_deletion(Retention { first_kept, lacks_space: false })
        {
            return;
        }
        surplus.delete();
    }

    /// Writes the record of a deletion. Returns whether the device took it.
    fn record_deletion(&mut self, retention: Retention) -> bool {
        let mut record = Vec::new();
        retention.write(wall_clock_ns(), &mut record);

        let before = self.chain.clone();
        self.chain.link([[record.as_slice()]], &mut self.lines);
        self.write_lines(before)
    }

    fn is_measurement_due(&self) -> bool {
        self.room.as_ref().is_some_and(Room::is_measurement_due)
    }

    /// Deletes the oldest files while the disk is short of space, as far as [`Room`] allows. Returns whether
    /// any file was deleted.
    fn give_way(&mut self) -> bool {
        let mut has_deleted = false;
        for _ in 0..GIVING_WAY_STEPS_MAX {
            let Some(room) = &mut self.room else { break };
            // A disk that cannot be measured is no reason to delete records, and `doctor` reports it.
            match room.next_step(self.state.data_reserve.load(Ordering::Relaxed)) {
                Ok(Some(Step::Rotate)) if self.sink.can_rotate() => self.rotate(),
                Ok(Some(Step::Delete { surplus, is_disk_full })) => {
                    if !self.delete_early(surplus, is_disk_full) {
                        break;
                    }
                    has_deleted = true;
                }
                _ => break,
            }
        }
        has_deleted
    }

    /// Deletes files for lack of disk space, and records that in the log. Returns whether they are gone.
    fn delete_early(&mut self, surplus: Surplus, is_disk_full: bool) -> bool {
        let first_kept = surplus.first_kept(self.chain.number() + 1);
        let mut unrecorded = first_kept.map(|first_kept| Retention { first_kept, lacks_space: true });

        // Record the deletion before it happens. On a full disk that may fail, and it is then recorded
        // afterwards.
        if let Some(retention) = unrecorded
            && self.record_deletion(retention)
        {
            unrecorded = None;
        }
        if unrecorded.is_some() && !is_disk_full {
            return false;
        }

        let Some(room) = &mut self.room else { return false };
        if let Err(error) = room.delete(surplus) {
            tracing::error!(device = self.name, %error, "an old audit file cannot be deleted");
            return false;
        }
        if let Some(retention) = unrecorded {
            self.record_deletion(retention);
        }

        *self.state.gave_way_at.lock() = Some(Instant::now());
        tracing::warn!(
            device = self.name,
            first_kept,
            "deleted the oldest audit files early, for lack of disk space"
        );
        true
    }

    /// Writes the lines, and retries while the device may accept them later, so that a collector that restarts
    /// misses none. The retries have no time limit, and stop when the device is closed. Waiting requests time out
    /// separately, in `Device`.
    fn write_with_retries(&mut self, lines: &[u8], count: u64) -> io::Result<()> {
        let mut backoff = Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX);
        // The first retry is immediate: the other side may have closed an idle connection.
        let mut pause = Duration::ZERO;
        loop {
            let Err(error) = self.sink.write(lines) else { return Ok(()) };
            let may_take_later = self.sink.may_take_later(&error);
            if may_take_later && pause.is_zero() {
                pause = backoff.pause();
                continue;
            }

            // Count the records as failed when they are given up or first delayed, but not at each retry.
            if !may_take_later || pause == RETRY_PAUSE_MIN {
                self.state.failures.increment(count);
            }
            self.note_fault(&error);
            if !may_take_later || !self.queue.pause(pause) {
                return Err(error);
            }
            pause = backoff.pause();
        }
    }

    /// Stores the error of a write, and logs it if the device worked until now.
    fn note_fault(&self, error: &io::Error) {
        if self.state.fault.lock().replace(error.to_string()).is_none() {
            tracing::error!(device = self.name, %error, "an audit device fails");
        }
    }

    fn save_head(&self) {
        if let Err(error) = self.heads.write(&self.chain.head()) {
            tracing::warn!(device = self.name, %error, "the head of an audit log could not be saved");
        }
    }

    fn reopen(&mut self) {
        // Save the head, because the new file may still be empty when the node stops.
        self.save_head();
        match self.sink.reopen() {
            Ok(()) => tracing::info!(device = self.name, "reopened an audit device"),
            Err(error) => {
                tracing::error!(device = self.name, %error, "an audit device cannot be reopened")
            }
        }
    }
}
