//! Tracks the periods whose writes a restore may undo: from the start of a backup to the end of its restore.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts the starts and the ends of these periods, so the count is odd during a period.
#[derive(Default)]
pub struct Rewinds(AtomicU64);

impl Rewinds {
    pub async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        self.0.fetch_add(1, Ordering::SeqCst);
        let result = work.await;
        self.0.fetch_add(1, Ordering::SeqCst);
        result
    }

    pub fn is_open(&self) -> bool {
        self.before() % 2 == 1
    }

    /// Returns the current count. Take it before a write, and pass it to [`Rewinds::overlap`] afterwards.
    pub fn before(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    /// Returns whether a period was open at any time since the count `before` was taken.
    pub fn overlap(&self, before: u64) -> bool {
        before % 2 == 1 || before != self.before()
    }
}
