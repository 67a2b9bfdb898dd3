//! A clock jump: the nodes' wall clocks are days ahead of the cluster's time. Either the clocks are wrong, or
//! all nodes were off for that long.
//!
//! The jump is *pending* until it is settled which of the two has happened. Meanwhile a credential that has
//! expired by the wall clocks is refused, but nothing is deleted because of them.

/// A pending clock jump. The default means that there is none.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClockJump {
    /// How far the clocks are ahead of the cluster's time.
    pub ahead_ms: u64,
    /// The cluster's time when the jump was noticed.
    pub since_ms: u64,
    /// Index of the last log entry before the jump was noticed.
    pub revision: u64,
}

impl ClockJump {
    pub fn is_pending(self) -> bool {
        self.ahead_ms > 0
    }

    /// Returns the time to compare with the expiry of a credential whose record has this revision. The jump
    /// only counts for records that were written before it.
    pub fn time_for_record(self, revision: u64, now_ms: u64) -> u64 {
        if revision <= self.revision { now_ms.saturating_add(self.ahead_ms) } else { now_ms }
    }

    /// Returns the time to compare with the expiry of a credential that cannot be renewed. The jump only
    /// counts for credentials that were issued before it.
    pub fn time_for_issued(self, issued_ms: u64, now_ms: u64) -> u64 {
        if issued_ms <= self.since_ms { now_ms.saturating_add(self.ahead_ms) } else { now_ms }
    }
}
