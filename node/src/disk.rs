//! How much room a disk of the node has, and for how long that will last.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub const MIB: u64 = 1024 * 1024;
/// The trend is taken from a sample every half hour, over a day.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(30 * 60);
const SAMPLES_MAX: usize = 49;

/// The free space and the size of a disk, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    pub free: u64,
    pub size: u64,
}

impl Space {
    /// Measures the file system at `path`. Returns `None` if that reports no size. Blocks on the disk.
    pub fn of(path: &Path) -> std::io::Result<Option<Self>> {
        let disk = rustix::fs::statvfs(path)?;
        // Leave out the reserved blocks, because even root cannot use all of them.
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let size = disk.f_blocks.saturating_mul(disk.f_frsize);
        Ok((size > 0).then_some(Self { free, size }))
    }

    /// Returns how many bytes a flush of log and state writes, or less on a tiny disk. The reserves are
    /// multiples of this.
    pub fn flush_bytes(self) -> u64 {
        (self.size / 16).min(16 * MIB)
    }

    /// Whether only the reserve is left.
    pub fn is_full(self) -> bool {
        self.free < 2 * self.flush_bytes()
    }

    pub fn allows_flush(self) -> bool {
        self.free >= self.flush_bytes() / 2
    }
}

/// The last measurement of a disk, and its trend. Requests never measure, because a disk may hang.
#[derive(Default)]
pub struct Disk {
    space: Mutex<Option<Space>>,
    samples: Mutex<VecDeque<(Instant, i64)>>,
}

impl Disk {
    /// Measures the disk at `path` and remembers the result. Blocks on the disk.
    pub fn measure(&self, path: &Path) -> std::io::Result<Option<Space>> {
        let space = Space::of(path)?;
        *self.space.lock() = space;
        Ok(space)
    }

    /// Returns the bytes that are free for this node and the disk's size, or `None` without a measurement.
    pub fn bytes(&self) -> Option<(u64, u64)> {
        self.space().map(|space| (space.free, space.size))
    }

    pub fn space(&self) -> Option<Space> {
        *self.space.lock()
    }

    /// Notes how many bytes are left until requests are refused.
    pub fn note_headroom(&self, bytes: i64) {
        let mut samples = self.samples.lock();
        if samples.front().is_none_or(|(taken, _)| taken.elapsed() >= SAMPLE_INTERVAL) {
            samples.push_front((Instant::now(), bytes));
            samples.truncate(SAMPLES_MAX);
        }
    }

    /// Estimates when the headroom will be used up, or returns `None` if it is not shrinking steadily. The
    /// older and the newer half of the samples each give a rate, and the slower rate counts, so that a single
    /// import is no trend.
    pub fn time_until_full(&self) -> Option<Duration> {
        let samples = self.samples.lock();
        let [newest, middle, oldest] = [samples.front()?, samples.get(samples.len() / 2)?, samples.back()?];
        let at_rate = |from: &(Instant, i64), to: &(Instant, i64)| {
            let used = Some(from.1 - to.1).filter(|used| *used > 0)?;
            Duration::try_from_secs_f64((to.0 - from.0).as_secs_f64() * newest.1.max(0) as f64 / used as f64)
                .ok()
        };
        Some(at_rate(oldest, middle)?.max(at_rate(middle, newest)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_known_only_once_it_was_measured() {
        let disk = Disk::default();
        assert!(disk.bytes().is_none());
        disk.measure(&std::env::temp_dir()).unwrap();
        let (free, size) = disk.bytes().unwrap();
        assert!(free <= size && size > 0);
        assert!(disk.measure(Path::new("/nonexistent")).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn steady_growth_is_a_trend_and_one_jump_is_none() {
        for (headrooms, intervals) in
            [(&[120, 110, 100][..], Some(10)), (&[900, 100, 100], None), (&[120, 110], None)]
        {
            let disk = Disk::default();
            for headroom in headrooms {
                disk.note_headroom(*headroom);
                tokio::time::advance(SAMPLE_INTERVAL).await;
            }
            assert_eq!(disk.time_until_full(), intervals.map(|count| SAMPLE_INTERVAL * count));
        }
    }
}
