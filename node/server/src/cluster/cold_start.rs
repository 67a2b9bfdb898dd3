//! What a node had when it started, and whether the cluster has made sure since that it is not an older copy of itself.
//! `recovery/task/cold_start.rs` finds that out.

use std::sync::atomic::{AtomicBool, Ordering};

pub struct ColdStart {
    is_examined: AtomicBool,
    /// The index of the last log entry, and the time of the state, when Raft started.
    pub last_index: u64,
    pub data_ms: u64,
}

impl ColdStart {
    pub(super) fn new(has_earlier_data: bool, last_index: u64, data_ms: u64) -> Self {
        Self { is_examined: AtomicBool::new(!has_earlier_data), last_index, data_ms }
    }

    /// Whether work with effects in other systems may begin, unless the cluster is held.
    pub fn is_examined(&self) -> bool {
        self.is_examined.load(Ordering::Acquire)
    }

    pub fn finish(&self) {
        self.is_examined.store(true, Ordering::Release);
    }
}
