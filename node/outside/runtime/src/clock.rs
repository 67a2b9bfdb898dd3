//! This machine's wall clock. Do not use it to decide what has expired: the cluster's time decides that.

use std::time::{SystemTime, UNIX_EPOCH};

/// Returns this machine's time, in Unix milliseconds.
pub fn wall_clock_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX)
}

/// Returns this machine's time, in Unix nanoseconds. Audit records use it, because they carry the node's own
/// time.
pub fn wall_clock_ns() -> i128 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i128::try_from(since_epoch.as_nanos()).unwrap_or(i128::MAX)
}
