//! The clocks are days ahead of the cluster's time: they are wrong, or all nodes were off for that long.
//!
//! Until that is settled, nothing is deleted by the clocks, and no credential is accepted that has expired by them.

/// The default is no jump.
#[derive(Debug, Clone, Copy, Default)]
pub struct ClockJump {
    pub ahead_ms: u64,
    /// The cluster's time when it was noticed.
    pub since_ms: u64,
    /// The last log entry before that.
    pub revision: u64,
}

impl ClockJump {
    pub fn is_pending(self) -> bool {
        self.ahead_ms > 0
    }

    /// The time by which a credential expires whose record has this revision.
    pub fn time_for_record(self, revision: u64, now_ms: u64) -> u64 {
        if revision <= self.revision { now_ms.saturating_add(self.ahead_ms) } else { now_ms }
    }

    /// The time by which a credential expires that cannot be renewed.
    pub fn time_for_issued(self, issued_ms: u64, now_ms: u64) -> u64 {
        if issued_ms <= self.since_ms { now_ms.saturating_add(self.ahead_ms) } else { now_ms }
    }
}
