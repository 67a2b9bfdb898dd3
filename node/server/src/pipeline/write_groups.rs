//! At a node that is busy with reads, a write waits a moment for others, so that they share a log entry.
//!
//! An entry costs every node a sync and several messages, whatever it holds. Frequent writes share entries without
//! any help. But a few writes among many reads would each get an entry of their own, and take that time from the
//! reads. A write that is the only one at its node never waits.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

const WAIT_MAX: Duration = Duration::from_millis(10);
/// A group's target size is the recent peak of concurrent reads divided by this number. So only a small share of
/// the clients waits, and the others keep the node busy.
const READS_PER_WRITE: usize = 4;
/// The minimum size of a group. A smaller group is not worth a wait.
const WRITES_MIN: usize = 3;
/// The maximum size of a group. A larger group saves little more.
const WRITES_MAX: usize = 8;
/// The number of writes that do not wait after a group has stayed too small. So two clients that write in
/// sequence are hardly slowed.
const UNGROUPED: usize = 16;

#[derive(Default)]
pub struct WriteGroups {
    writes: AtomicUsize,
    reads: AtomicUsize,
    /// The highest number of concurrent reads since a write last took this value. Reads come and go in
    /// bursts.
    peak: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    open: Option<Group>,
    /// How many of the next writes do not wait. See [`UNGROUPED`].
    ungrouped: usize,
}

#[derive(Clone)]
struct Group {
    writes: usize,
    wanted: usize,
    until: Instant,
    full: CancellationToken,
}

/// Keeps a request counted as running until this guard is dropped.
pub struct Counted<'a>(&'a AtomicUsize);

impl Drop for Counted<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl WriteGroups {
    pub fn count(&self, is_write: bool) -> Counted<'_> {
        if is_write {
            self.writes.fetch_add(1, Ordering::Relaxed);
            return Counted(&self.writes);
        }

        let reads = self.reads.fetch_add(1, Ordering::Relaxed) + 1;
        self.peak.fetch_max(reads, Ordering::Relaxed);
        Counted(&self.reads)
    }

    /// Waits until the write's group is full or its time is up. Returns at once if the write joins no group.
    pub async fn gather(&self) {
        if let Some(Group { until, full, .. }) = self.join() {
            let _not_full = Box::pin(timeout_at(until, full.cancelled())).await;
        }
    }

    /// Adds a write to the open group, or opens a group. Returns the group to wait for, if the write is to
    /// wait.
    fn join(&self) -> Option<Group> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if let Some(expired) = state.open.take_if(|group| group.until <= now)
            && expired.writes < WRITES_MIN
        {
            state.ungrouped = UNGROUPED;
        }

        if let Some(group) = &mut state.open {
            debug_assert!(group.writes < group.wanted, "a full group is closed");
            group.writes += 1;
            if group.writes == group.wanted {
                group.full.cancel();
                state.open = None;
            }
        } else if state.ungrouped > 0 {
            state.ungrouped -= 1;
        } else {
            let wanted = (self.peak.swap(0, Ordering::Relaxed) / READS_PER_WRITE).min(WRITES_MAX);
            if wanted >= WRITES_MIN && self.writes.load(Ordering::Relaxed) > 1 {
                state.open =
                    Some(Group { writes: 1, wanted, until: now + WAIT_MAX, full: CancellationToken::new() });
            }
        }
        state.open.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;

    /// When each write goes on, in milliseconds, if they arrive one a millisecond after so many concurrent reads.
    async fn proposed(groups: &WriteGroups, reads: usize, writes: u64) -> Vec<u128> {
        drop((0..reads).map(|_| groups.count(false)).collect::<Vec<_>>());
        let began = Instant::now();
        let write = async |number| {
            tokio::time::sleep(Duration::from_millis(number)).await;
            let _counted = groups.count(true);
            groups.gather().await;
            began.elapsed().as_millis()
        };
        join_all((0..writes).map(write)).await
    }

    #[tokio::test(start_paused = true)]
    async fn writes_wait_for_each_other_only_among_many_reads() {
        let groups = WriteGroups::default();
        let _under_way = groups.count(true);
        assert_eq!(proposed(&groups, 11, 3).await, [0, 1, 2]);
        assert_eq!(proposed(&groups, 16, 6).await, [3, 3, 3, 3, 4, 5]);
        assert_eq!(proposed(&groups, 32, 3).await, [10; 3]);
        assert_eq!(proposed(&groups, 1000, 8).await, [7; 8]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sole_writer_never_waits_and_a_second_rarely() {
        let (groups, began) = (WriteGroups::default(), Instant::now());
        assert_eq!(proposed(&groups, 32, 1).await, [0]);
        let _under_way = groups.count(true);
        for _ in 0..2 * (1 + UNGROUPED) {
            proposed(&groups, 32, 1).await;
        }
        assert_eq!(began.elapsed(), 2 * WAIT_MAX);
    }
}
