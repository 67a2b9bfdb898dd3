//! How many bytes and inodes a disk of the node has left, and for how long that will last.
//!
//! The trend is that of the last day, and needs an hour of uptime.
//!
//! Beside the state, a data directory needs room for Raft's log: up to half the state's size, and at a leader twice
//! that size while a node catches up. A snapshot's files and the state before a restore each take up to the state's
//! size again.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub const MIB: u64 = 1024 * 1024;
/// What an operator can do about a lack of inodes. The node's own files are few, so deleting secrets does not help.
pub const FREE_INODES: &str = "Delete other programs' files from the disk, or enlarge it: 'df -i' shows its inodes, and \
    'du --inodes -x' what uses them";
/// The trend is taken from a sample every half hour, over a day.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(30 * 60);
const SAMPLES_MAX: usize = 49;

/// What a disk can run out of. The file system reports either shortage as "No space left on device".
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    Bytes,
    /// Each file and each folder takes one inode.
    Inodes,
}

impl Unit {
    /// Says that a disk has run out of this unit. The text follows the name of the disk in a message.
    pub fn describe_lack(self) -> &'static str {
        match self {
            Self::Bytes => "is full",
            Self::Inodes => "has run out of inodes",
        }
    }
}

/// How many bytes or inodes of a disk are free for this node, and how many the disk has.
#[derive(Debug, Clone, Copy)]
pub struct Supply {
    pub unit: Unit,
    pub free: u64,
    pub size: u64,
}

impl Supply {
    /// Returns how many bytes or inodes one flush of log and state may take. The amount is smaller on a tiny
    /// disk. The reserves are multiples of this amount.
    pub fn per_flush(self) -> u64 {
        let most = match self.unit {
            Unit::Bytes => 16 * MIB,
            Unit::Inodes => 64,
        };
        (self.size / 16).min(most)
    }

    /// Returns how much must stay free for flushes. New data is refused before it would take any of that.
    pub fn kept_free(self) -> u64 {
        3 * self.per_flush()
    }

    /// Whether the disk counts as full: what is left would not suffice for two flushes.
    pub fn is_full(self) -> bool {
        self.free < 2 * self.per_flush()
    }

    pub fn allows_flush(self) -> bool {
        self.free >= self.per_flush() / 2
    }
}

/// One measurement of a disk.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    pub bytes: Supply,
    /// `None` if the file system does not limit the number of files, or does not report its limit.
    pub inodes: Option<Supply>,
}

impl Space {
    /// Measures the file system at `path`. Returns `None` if the file system reports no size. Blocks on the disk.
    pub fn measure(path: &Path) -> std::io::Result<Option<Self>> {
        let disk = rustix::fs::statvfs(path)?;
        // Leave out the reserved blocks, because even root cannot use all of them.
        let free = disk.f_bavail.saturating_mul(disk.f_frsize);
        let size = disk.f_blocks.saturating_mul(disk.f_frsize);
        let bytes = Supply { unit: Unit::Bytes, free, size };
        Ok((size > 0).then_some(Self { bytes, inodes: reported_inodes(disk.f_favail, disk.f_files) }))
    }

    /// Returns the bytes, and then the inodes. XFS and ZFS make inodes from free bytes, so if both are short,
    /// the bytes are the cause.
    pub fn supplies(self) -> impl Iterator<Item = Supply> {
        std::iter::once(self.bytes).chain(self.inodes)
    }

    /// Returns what the disk has run out of, if anything.
    pub fn exhausted(self) -> Option<Unit> {
        self.supplies().find(|supply| supply.is_full()).map(|supply| supply.unit)
    }

    pub fn allows_flush(self) -> bool {
        self.supplies().all(Supply::allows_flush)
    }
}

/// Returns the inodes that a file system reports, unless its numbers mean "no limit". Btrfs reports a total of
/// zero, and some network file systems report more free inodes than they have.
fn reported_inodes(free: u64, size: u64) -> Option<Supply> {
    (size > 0 && free <= size).then_some(Supply { unit: Unit::Inodes, free, size })
}

/// How short of space a cluster is. The majority of voters with the most room decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// Heavy writers and large values are refused.
    Low,
    /// New data is refused.
    Full(Unit),
}

impl Shortage {
    pub fn describe(self) -> &'static str {
        match self {
            Self::Low => {
                "the cluster's disks are nearly full, so it refuses large writes and its heaviest writers"
            }
            Self::Full(Unit::Bytes) => "the cluster's disks are full, so it refuses new data",
            Self::Full(Unit::Inodes) => "the cluster's disks are out of inodes, so it refuses new data",
        }
    }

    pub fn remedy(self) -> &'static str {
        match self {
            Self::Low | Self::Full(Unit::Bytes) => {
                "Enlarge the disks, or delete data and purge it from the trash: 'conclave doctor' names what grows"
            }
            Self::Full(Unit::Inodes) => FREE_INODES,
        }
    }
}

/// The last measurement of a disk, and its trends. Requests read it instead of measuring, because a disk may
/// hang. The only request that updates it is `doctor`.
#[derive(Default)]
pub struct Disk {
    space: Mutex<Option<Space>>,
    byte_trend: Trend,
    inode_trend: Trend,
}

impl Disk {
    /// Measures the disk at `path` and remembers the result. Blocks on the disk.
    pub fn measure(&self, path: &Path) -> std::io::Result<Option<Space>> {
        let space = Space::measure(path)?;
        *self.space.lock() = space;
        Ok(space)
    }

    pub fn space(&self) -> Option<Space> {
        *self.space.lock()
    }

    /// Returns the supplies of the last measurement, or nothing without one.
    pub fn supplies(&self) -> impl Iterator<Item = Supply> + use<> {
        self.space().into_iter().flat_map(Space::supplies)
    }

    pub fn trend(&self, unit: Unit) -> &Trend {
        match unit {
            Unit::Bytes => &self.byte_trend,
            Unit::Inodes => &self.inode_trend,
        }
    }
}

/// How the headroom of one supply has changed over the last day.
#[derive(Default)]
pub struct Trend {
    /// The time and the headroom of each sample, the newest first.
    samples: Mutex<VecDeque<(Instant, i64)>>,
}

impl Trend {
    /// Notes how much is left until requests are refused.
    pub fn note_headroom(&self, headroom: i64) {
        let mut samples = self.samples.lock();
        if samples.front().is_none_or(|(taken, _)| taken.elapsed() >= SAMPLE_INTERVAL) {
            samples.push_front((Instant::now(), headroom));
            samples.truncate(SAMPLES_MAX);
        }
    }

    /// Estimates when the headroom will be used up, or returns `None` if it is not shrinking steadily. The
    /// older and the newer half of the samples each give a rate, and the slower rate counts, so that a single
    /// import is no trend.
    pub fn time_until_full(&self) -> Option<Duration> {
        let samples = self.samples.lock();
        let newest = *samples.front()?;
        let middle = *samples.get(samples.len() / 2)?;
        let oldest = *samples.back()?;
        let (_, headroom) = newest;

        let at_rate_between = |(began, before): (Instant, i64), (ended, after): (Instant, i64)| {
            let used = before - after;
            if used <= 0 {
                return None;
            }
            let seconds = (ended - began).as_secs_f64() * headroom.max(0) as f64 / used as f64;
            Duration::try_from_secs_f64(seconds).ok()
        };
        Some(at_rate_between(oldest, middle)?.max(at_rate_between(middle, newest)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_known_only_once_it_was_measured() {
        let disk = Disk::default();
        assert!(disk.space().is_none());
        disk.measure(&std::env::temp_dir()).unwrap();
        let Supply { free, size, .. } = disk.space().unwrap().bytes;
        assert!(free <= size && size > 0);
        assert!(disk.measure(Path::new("/nonexistent")).is_err());
    }

    #[test]
    fn only_a_file_system_that_counts_inodes_can_run_out_of_them() {
        let space = |free_bytes, free, size| Space {
            bytes: Supply { unit: Unit::Bytes, free: free_bytes, size: 2_000 * MIB },
            inodes: reported_inodes(free, size),
        };
        for roomy in [space(900 * MIB, 0, 0), space(900 * MIB, u64::MAX, 7), space(900 * MIB, 128, 9_000)] {
            assert!(roomy.exhausted().is_none() && roomy.allows_flush(), "{roomy:?}");
        }
        assert_eq!(space(900 * MIB, 127, 9_000).exhausted(), Some(Unit::Inodes));
        assert!(!space(900 * MIB, 0, 9_000).allows_flush());
        assert_eq!(space(0, 0, 9_000).exhausted(), Some(Unit::Bytes));
    }

    #[tokio::test(start_paused = true)]
    async fn steady_growth_is_a_trend_and_one_jump_is_none() {
        for (headrooms, intervals) in
            [(&[120, 110, 100][..], Some(10)), (&[900, 100, 100], None), (&[120, 110], None)]
        {
            let trend = Trend::default();
            for headroom in headrooms {
                trend.note_headroom(*headroom);
                tokio::time::advance(SAMPLE_INTERVAL).await;
            }
            assert_eq!(trend.time_until_full(), intervals.map(|count| SAMPLE_INTERVAL * count));
        }
    }
}
