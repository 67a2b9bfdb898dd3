//! The bounded queue of one device, and the rules for waking the device's thread.
//!
//! A new record wakes the thread at once only if the thread is asleep or watching, if no other thread will
//! wake it ([`idle`]), or if there is enough for one write. Otherwise the thread is *dozing*: it checks the
//! queue after [`DOZE`] even if nothing woke it, so no record goes unnoticed for longer than that.
//!
//! Records that are to be written in place ([`super::writer`]) wake the thread only if it is asleep or a
//! group is full. While such records arrive, the thread is *watching*: it checks the queue after [`WATCH`].

pub mod idle;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};

use super::records::{Records, each_record};

/// Maximum number of jobs in one device's queue.
pub(super) const QUEUE_JOBS: usize = 8_192;
/// Maximum size of the records in one device's queue, in bytes.
const QUEUE_BYTES: usize = 64 * 1024 * 1024;
/// A group takes no further records once it has this many bytes.
pub(super) const GROUP_BYTES: usize = 1024 * 1024;
/// How many empty groups are kept for reuse. While one group is written, the next one fills.
const SPARE_GROUPS: usize = 2;
/// How long a device's thread waits after its last work before it checks the queue without being woken.
const DOZE: Duration = Duration::from_millis(1);
/// Replaces [`DOZE`] while records are written in place. Also how long such a write may take before it counts
/// as hanging.
pub(super) const WATCH: Duration = Duration::from_millis(20);

/// The concatenated records of several requests, which are written in one batch.
///
/// Records are copied into the group, so that a request thread can build all its records in the same memory
/// ([`Records`]). Memory that another thread frees would no longer be in the processor's cache.
#[derive(Default)]
pub(super) struct Group {
    text: Vec<u8>,
    jobs: Vec<Job>,
}

/// The records of one request that are handed over together.
struct Job {
    bytes: usize,
    /// The offset in the job's bytes at which the first record ends.
    first_end: usize,
    /// Tells the request whether the device accepted the records. `None` if the request does not wait for
    /// this device.
    taken: Option<oneshot::Sender<bool>>,
}

impl Group {
    fn add(&mut self, records: &Records, taken: Option<oneshot::Sender<bool>>) {
        self.text.extend_from_slice(records.bytes());
        self.jobs.push(Job { bytes: records.size(), first_end: records.first_end(), taken });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.jobs.is_empty()
    }

    /// The records of each request.
    pub(super) fn requests(&self) -> impl Iterator<Item = impl Iterator<Item = &[u8]>> {
        let mut rest = &self.text[..];
        self.jobs.iter().map(move |job| {
            let (bytes, later_jobs) = rest.split_at(job.bytes);
            rest = later_jobs;
            each_record(bytes, job.first_end)
        })
    }

    /// Empties the group, and returns the senders of the requests that wait for its records.
    pub(super) fn clear(&mut self) -> Vec<oneshot::Sender<bool>> {
        self.text.clear();
        self.text.shrink_to(GROUP_BYTES);
        self.jobs.drain(..).filter_map(|job| job.taken).collect()
    }
}

pub(super) struct Queue {
    waiting: Mutex<Waiting>,
    /// Wakes the device's thread.
    due: Condvar,
    /// Tells the device's task that records wait to be written in place.
    in_place: Notify,
    began: Instant,
    /// When the writer began its current work, in milliseconds since `began` plus 1. The value 0 means that
    /// the writer is idle.
    busy_since: AtomicU64,
}

/// The queued records and the requests to the device's thread, which the queue's lock protects.
#[derive(Default)]
struct Waiting {
    groups: VecDeque<Group>,
    /// The number of jobs in all groups.
    jobs: usize,
    bytes: usize,
    /// Empty groups, whose memory is reused.
    spare: Vec<Group>,
    /// Whether the thread was asked to reopen its sink.
    reopen: bool,
    /// Whether the thread was asked to measure its disk.
    measure: bool,
    closed: bool,
    /// Whether the thread should check the queue now. The code that sets this flag wakes the thread.
    due: bool,
    /// Whether the thread has stopped dozing, so that a new record must wake it.
    asleep: bool,
    /// Whether records were queued for writing in place since the thread last checked the queue.
    left_in_place: bool,
    /// Whether `left_in_place` was set when the thread last checked the queue.
    is_watching: bool,
}

/// Work that the thread found to do.
pub(super) struct Work {
    pub(super) group: Group,
    /// Reopen the sink before writing the group.
    pub(super) reopen: bool,
    /// Measure the disk, and delete old files if it is short of space.
    pub(super) measure: bool,
}

impl Queue {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            waiting: Mutex::default(),
            due: Condvar::new(),
            in_place: Notify::new(),
            began: Instant::now(),
            busy_since: AtomicU64::new(0),
        })
    }

    /// Queues the records of a request, and returns whether there was room. `taken` later tells the request
    /// whether the device accepted them.
    pub(super) fn put(self: &Arc<Self>, records: &Records, taken: Option<oneshot::Sender<bool>>) -> bool {
        let is_wake_deferred = idle::defer_wake(self);
        let mut waiting = self.waiting.lock();
        if !waiting.add(records, taken) {
            return false;
        }
        if waiting.asleep || waiting.is_watching || !is_wake_deferred || waiting.bytes >= GROUP_BYTES {
            self.wake(waiting);
        }
        true
    }

    /// Like [`Queue::put`], for records that are to be written in place.
    pub(super) fn put_in_place(&self, records: &Records, taken: Option<oneshot::Sender<bool>>) -> bool {
        let mut waiting = self.waiting.lock();
        if !waiting.add(records, taken) {
            return false;
        }

        waiting.left_in_place = true;
        if waiting.asleep || waiting.bytes >= GROUP_BYTES {
            self.wake(waiting);
        } else if waiting.jobs == 1 {
            // Only the first job notifies the task, which then takes all jobs that have come meanwhile.
            drop(waiting);
            self.in_place.notify_one();
        }
        true
    }

    /// Returns when there may be records for [`Queue::take_in_place`].
    pub(super) async fn wanted_in_place(&self) {
        self.in_place.notified().await;
    }

    /// Wakes the device's thread if the queue has any jobs.
    pub(super) fn wake_for_jobs(&self) {
        let waiting = self.waiting.lock();
        if waiting.jobs > 0 {
            self.wake(waiting);
        }
    }

    /// Tells the device's thread to reopen its sink.
    pub(super) fn reopen(&self) {
        let mut waiting = self.waiting.lock();
        waiting.reopen = true;
        self.wake(waiting);
    }

    /// Tells the device's thread to measure its disk.
    pub(super) fn measure(&self) {
        let mut waiting = self.waiting.lock();
        waiting.measure = true;
        self.wake(waiting);
    }

    /// Closes the queue. The device's thread ends once it has written the queued records.
    pub(super) fn close(&self) {
        let mut waiting = self.waiting.lock();
        waiting.closed = true;
        self.wake(waiting);
    }

    fn wake(&self, mut waiting: MutexGuard<'_, Waiting>) {
        let was_due = std::mem::replace(&mut waiting.due, true);
        drop(waiting);
        if !was_due {
            self.due.notify_one();
        }
    }

    /// Called by the device's thread: waits for work, at most for `limit`.
    pub(super) fn wait(&self, limit: Option<Duration>) {
        let mut waiting = self.waiting.lock();
        let doze = if waiting.is_watching { WATCH } else { DOZE };
        self.due.wait_while_for(&mut waiting, |waiting| !waiting.due, doze);

        // Nothing arrived while the thread dozed, so it goes to sleep.
        if !waiting.due && waiting.jobs == 0 && !waiting.left_in_place {
            waiting.asleep = true;
            match limit {
                Some(limit) => drop(self.due.wait_while_for(&mut waiting, |waiting| !waiting.due, limit)),
                None => self.due.wait_while(&mut waiting, |waiting| !waiting.due),
            }
            waiting.asleep = false;
        }
    }

    /// Called by the device's thread: takes its next work, which may be empty. Returns `None` once the device
    /// is closed and no work is left.
    pub(super) fn take(&self) -> Option<Work> {
        let mut waiting = self.waiting.lock();
        let reopen = std::mem::take(&mut waiting.reopen);
        if waiting.closed && waiting.jobs == 0 && !reopen {
            return None;
        }

        let group = self.begin_group(&mut waiting);
        waiting.is_watching = std::mem::take(&mut waiting.left_in_place);
        waiting.due = waiting.closed || waiting.jobs > 0;
        Some(Work { group, reopen, measure: std::mem::take(&mut waiting.measure) })
    }

    /// Takes the next group to be written in place. The group is empty if nothing is queued.
    pub(super) fn take_in_place(&self) -> Group {
        self.begin_group(&mut self.waiting.lock())
    }

    /// Takes the oldest group, and marks the writer as busy.
    fn begin_group(&self, waiting: &mut Waiting) -> Group {
        // This is stored under the lock, so that a caller that finds room in the queue also sees since when
        // the writer is busy.
        self.busy_since.store(self.now_ms(), Ordering::Relaxed);
        let group = waiting.groups.pop_front().unwrap_or_default();
        waiting.bytes -= group.text.len();
        waiting.jobs -= group.jobs.len();
        debug_assert_eq!(waiting.jobs == 0, waiting.groups.is_empty(), "every queued group has a job");
        group
    }

    /// Called by the device's thread: waits before a failed write is retried. Returns false if the device was
    /// closed.
    pub(super) fn pause(&self, pause: Duration) -> bool {
        let mut waiting = self.waiting.lock();
        // New records wake the thread too, but must not shorten the pause.
        let until = Instant::now() + pause;
        while !waiting.closed && !self.due.wait_until(&mut waiting, until).timed_out() {}
        !waiting.closed
    }

    /// Marks the writer as idle again. `spare` is the group that it has written and emptied, which is kept
    /// for reuse.
    pub(super) fn done(&self, spare: Group) {
        self.busy_since.store(0, Ordering::Relaxed);
        let mut waiting = self.waiting.lock();
        if spare.text.capacity() > 0 && waiting.spare.len() < SPARE_GROUPS {
            waiting.spare.push(spare);
        }
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.lock().jobs
    }

    /// Whether the writer has been busy with its current work for longer than `limit`. One request has then
    /// waited in vain, and later requests need not wait at all.
    pub(super) fn is_stuck_for(&self, limit: Duration) -> bool {
        let since = self.busy_since.load(Ordering::Relaxed);
        let limit_ms = u64::try_from(limit.as_millis()).unwrap_or(u64::MAX);
        since != 0 && self.now_ms().saturating_sub(since) > limit_ms
    }

    /// Returns the milliseconds since `began` plus 1, so that the result is never 0, which means "idle".
    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX - 1) + 1
    }
}

impl Waiting {
    /// Adds the records of a request, and returns whether there was room.
    fn add(&mut self, records: &Records, taken: Option<oneshot::Sender<bool>>) -> bool {
        if self.jobs >= QUEUE_JOBS || self.bytes + records.size() > QUEUE_BYTES {
            return false;
        }
        self.bytes += records.size();
        self.jobs += 1;
        self.open_group().add(records, taken);
        true
    }

    /// Returns the group that takes the next records. Starts a new group if there is none or the last one is
    /// full.
    fn open_group(&mut self) -> &mut Group {
        if self.groups.back().is_none_or(|group| group.text.len() >= GROUP_BYTES) {
            let spare = self.spare.pop();
            self.groups.push_back(spare.unwrap_or_default());
        }
        self.groups.back_mut().expect("one is there")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(queue: &Arc<Queue>, bytes: usize) -> bool {
        queue.put(&vec![b' '; bytes].into(), None)
    }

    fn is_due(queue: &Queue) -> bool {
        queue.waiting.lock().due
    }

    /// On a thread of its own: what it promises ends with it.
    fn on_a_thread(run: impl FnOnce() + Send) {
        std::thread::scope(|scope| scope.spawn(run).join().unwrap());
    }

    #[test]
    fn a_thread_that_tells_when_it_sleeps_wakes_once_for_all_that_it_left() {
        on_a_thread(|| {
            let queue = Queue::new();
            idle::before_sleep();
            assert!(put(&queue, 1) && put(&queue, 1));
            assert!(!is_due(&queue));
            idle::before_sleep();
            assert!(is_due(&queue));
            assert_eq!(queue.take().unwrap().group.jobs.len(), 2);
            idle::before_sleep();
            assert!(!is_due(&queue), "there is nothing left");
        });
    }

    #[test]
    fn a_thread_that_makes_no_promise_wakes_for_each_record() {
        on_a_thread(|| {
            let queue = Queue::new();
            for _ in 0..2 {
                assert!(put(&queue, 1) && is_due(&queue));
                assert_eq!(queue.take().unwrap().group.jobs.len(), 1);
            }
        });
    }

    #[test]
    fn a_thread_that_sleeps_is_woken_by_the_first_and_enough_for_one_write_is_not_waited_for() {
        on_a_thread(|| {
            let queue = Queue::new();
            idle::before_sleep();
            queue.waiting.lock().asleep = true;
            assert!(put(&queue, 1) && is_due(&queue));
            let queue = Queue::new();
            assert!(put(&queue, GROUP_BYTES - 1) && !is_due(&queue));
            assert!(put(&queue, 1) && is_due(&queue));
        });
    }

    #[test]
    fn what_does_not_fit_into_one_write_is_due_at_once_and_all_of_it_before_the_end() {
        on_a_thread(|| {
            let queue = Queue::new();
            idle::before_sleep();
            (0..3).for_each(|_| assert!(put(&queue, GROUP_BYTES)));
            queue.close();
            for _ in 0..3 {
                assert_eq!(queue.take().unwrap().group.jobs.len(), 1);
                assert!(is_due(&queue));
            }
            assert!(queue.take().is_none());
        });
    }
}
