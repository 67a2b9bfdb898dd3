//! Notices that the host has slept: the monotonic clock stands still meanwhile, and the boot clock does not.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The longest that reading the clocks may take. Readings that are further apart are discarded.
const READING_MAX: Duration = Duration::from_millis(1);
/// If the gap between the clocks grows by more than this, the host has slept. A smaller growth may be the
/// time between reading one clock and the other.
const SLEEP_MIN: Duration = Duration::from_millis(5);

/// Both clocks at about one moment, in nanoseconds.
#[derive(Clone, Copy)]
pub struct Clocks {
    /// The monotonic clock, which stands still while the host sleeps.
    monotonic: u64,
    /// The boot clock, which runs on while the host sleeps.
    boot: u64,
}

impl Clocks {
    /// Reads both clocks. Returns `None` if the process was paused between the readings, so that they do not
    /// belong together.
    pub fn read() -> Option<Self> {
        let before = nanoseconds(ClockId::Boottime);
        let monotonic = nanoseconds(ClockId::Monotonic);
        let boot = nanoseconds(ClockId::Boottime);
        let together = boot.saturating_sub(before) <= READING_MAX.as_nanos() as u64;
        together.then_some(Self { monotonic, boot })
    }

    /// Reads both clocks, and tries again until the readings belong together.
    pub fn at_start() -> Self {
        loop {
            if let Some(clocks) = Self::read() {
                return clocks;
            }
        }
    }
}

fn nanoseconds(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let nanoseconds = i128::from(time.tv_sec) * 1_000_000_000 + i128::from(time.tv_nsec);
    u64::try_from(nanoseconds).unwrap_or(0)
}

pub struct SleepWatch {
    /// How far the boot clock is ahead of the monotonic one, in nanoseconds.
    slept: AtomicU64,
    /// When sleep was noticed last, on the monotonic clock.
    noticed: AtomicU64,
}

impl SleepWatch {
    pub fn new(clocks: Clocks) -> Self {
        let slept = clocks.boot.saturating_sub(clocks.monotonic);
        Self { slept: AtomicU64::new(slept), noticed: AtomicU64::new(0) }
    }

    /// Returns how long the host has been awake, as far as this watch knows.
    pub fn awake_for(&self, now: Clocks) -> Duration {
        let slept = now.boot.saturating_sub(now.monotonic);
        let known = self.slept.load(Ordering::Acquire);
        if slept > known.saturating_add(SLEEP_MIN.as_nanos() as u64) {
            // The order matters: a reader that sees the new difference must also see when it was noticed.
            self.noticed.fetch_max(now.monotonic, Ordering::Release);
            self.slept.store(slept, Ordering::Release);
        }
        Duration::from_nanos(now.monotonic.saturating_sub(self.noticed.load(Ordering::Acquire)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn at(monotonic: u64, slept: u64) -> Clocks {
        Clocks { monotonic, boot: monotonic + slept }
    }

    #[test]
    fn a_machine_that_never_slept_since_the_start_is_awake() {
        let watch = SleepWatch::new(at(10 * SECOND, 3 * SECOND));
        assert_eq!(watch.awake_for(at(11 * SECOND, 3 * SECOND)), Duration::from_secs(11));
    }

    #[test]
    fn sleep_is_noticed_at_the_first_look_and_counts_from_there() {
        let watch = SleepWatch::new(at(10 * SECOND, 0));
        assert_eq!(watch.awake_for(at(11 * SECOND, SECOND)), Duration::ZERO);
        assert_eq!(watch.awake_for(at(12 * SECOND, SECOND)), Duration::from_secs(1));
        assert_eq!(watch.awake_for(at(13 * SECOND, 2 * SECOND)), Duration::ZERO, "a second sleep");
    }

    #[test]
    fn the_time_between_two_readings_is_no_sleep() {
        let watch = SleepWatch::new(at(10 * SECOND, 0));
        assert!(watch.awake_for(at(11 * SECOND, SLEEP_MIN.as_nanos() as u64 / 2)) > Duration::ZERO);
    }
}
