//! Measures the latency of the data disk: of the log's last syncs, and of operations that are still running.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The measurements of one data directory.
#[derive(Debug, Default)]
pub struct DiskLatency(Mutex<Samples>);

#[derive(Debug, Default)]
struct Samples {
    /// The durations of the last syncs, newest first.
    syncs: [Duration; 3],
    syncing_since: Option<Instant>,
    applying_since: Option<Instant>,
}

impl Samples {
    /// Returns how long the oldest unfinished operation has been running, or zero if there is none.
    fn pending(&self) -> Duration {
        let oldest = self.syncing_since.into_iter().chain(self.applying_since).min();
        oldest.map(|since| since.elapsed()).unwrap_or_default()
    }
}

impl DiskLatency {
    /// A disk counts as slow if its latency is at least this.
    pub const NOTICEABLE: Duration = Duration::from_millis(40);

    /// Returns the duration of the fastest of the last syncs, or of a running operation if that is longer. So
    /// a single slow sync counts only while it lasts, and the result grows while the disk hangs.
    pub fn sustained(&self) -> Duration {
        let samples = self.0.lock();
        samples.syncs.into_iter().min().unwrap_or_default().max(samples.pending())
    }

    /// Returns the duration of the slowest of the last syncs, or of a running operation if that is longer. So
    /// the result grows while the disk hangs.
    pub fn peak(&self) -> Duration {
        let samples = self.0.lock();
        samples.syncs.into_iter().fold(samples.pending(), Duration::max)
    }

    pub(crate) fn begin_sync(&self) {
        self.0.lock().syncing_since = Some(Instant::now());
    }

    /// Returns how long the sync took.
    pub(crate) fn end_sync(&self) -> Duration {
        let mut samples = self.0.lock();
        let took = samples.syncing_since.take().map(|since| since.elapsed()).unwrap_or_default();
        samples.syncs.rotate_right(1);
        samples.syncs[0] = took;
        took
    }

    /// Runs a write to the state, and counts it as a running operation. The write is not synced, but can
    /// still hang on the disk.
    pub(crate) fn time_apply<T>(&self, write: impl FnOnce() -> T) -> T {
        self.0.lock().applying_since = Some(Instant::now());
        let written = write();
        self.0.lock().applying_since = None;
        written
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_sync_is_a_peak_and_three_are_sustained() {
        let (latency, slow) = (DiskLatency::default(), Duration::from_secs(10));
        for is_sustained in [false, false, true] {
            latency.0.lock().syncing_since = Some(Instant::now() - slow);
            assert!(latency.sustained() >= slow, "it counts while it lasts");
            latency.end_sync();
            assert!(latency.peak() >= slow);
            assert_eq!(latency.sustained() >= slow, is_sustained);
        }
    }
}
