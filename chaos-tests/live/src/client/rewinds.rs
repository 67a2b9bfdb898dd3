//! The times whose writes a restore may take back: from the begin of a backup to the end of its restore.

use std::sync::atomic::{AtomicU64, Ordering};

/// Counts their begins and ends, so it is odd during one.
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

    /// Taken before a write, for [`Rewinds::overlap`] after it.
    pub fn before(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub fn overlap(&self, before: u64) -> bool {
        before % 2 == 1 || before != self.before()
    }
}
