//! Decides when an audit log *gives way*: when it deletes its oldest files early, because its disk is running
//! out of space.
//!
//! Only a log with `rotate_max_files` gives way, because its operator has agreed that old records are deleted.
//! Any other log keeps its records, and fails when its disk is full.
//!
//! The room is measured every second, after a quarter of the remaining room is written, and after a failed
//! write. The `retention` record then has `"reason":"disk-space"`. On a full disk it is written after the
//! deletion, so a crash between the two leaves a log that `verify` reports as cut.
//!
//! A log gives way when less than a sixteenth of the disk, at most 256 MiB, is free, or shortly before clients' writes
//! would be refused. It shrinks to 1/64 of the disk or 16 MiB, whichever is less, and to 128 KiB on a full disk.

use std::io;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use super::rotation::{self, Surplus};

const MIB: u64 = 1024 * 1024;
/// A log of at most this size keeps its files, so that a client that fills the disk with other data cannot
/// erase the records of its own requests. On a small disk the limit is lower.
const SMALL_LOG_BYTES_MAX: u64 = 16 * MIB;
const SMALL_LOG_BYTES_MIN: u64 = MIB / 8;
/// With less free space than this, the next write may fail.
const FULL_BELOW_BYTES: u64 = MIB;
/// Writes cause a measurement of the disk at most once for this many written bytes.
const UNMEASURED_BYTES_MIN: u64 = MIB / 16;
/// How long a file system such as ZFS may take to report the space of a deleted file as free.
const FREEING_TIME: Duration = Duration::from_secs(10);

/// Returns how many bytes an audit log leaves free on a disk of this size.
pub fn reserve_bytes(disk_bytes: u64) -> u64 {
    (disk_bytes / 16).min(256 * MIB)
}

/// What an audit log must do next to stay within its disk.
pub(super) enum Step {
    /// Begin a new file early. The log's only file has grown large, and deleting it would also delete the
    /// newest records.
    Rotate,
    /// Delete the oldest files. If `is_disk_full`, there may be no space to record the deletion beforehand.
    Delete { surplus: Surplus, is_disk_full: bool },
}

/// The disk space of one audit log.
pub(super) struct Room {
    /// The log's current file.
    path: PathBuf,
    /// How many more bytes may be written before the disk is measured again.
    unmeasured_bytes: u64,
    /// When files were deleted last, and how many of their bytes were not reported as free at once.
    being_freed: Option<(Instant, u64)>,
}

impl Room {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, unmeasured_bytes: 0, being_freed: None }
    }

    pub(super) fn note_written(&mut self, bytes: u64) {
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_sub(bytes);
    }

    pub(super) fn is_measurement_due(&self) -> bool {
        self.unmeasured_bytes == 0
    }

    /// Measures the disk, and returns what the log must do, if anything. `data_reserve` is the free space that
    /// the node's data needs on this disk.
    pub(super) fn next_step(&mut self, data_reserve: u64) -> io::Result<Option<Step>> {
        self.unmeasured_bytes = UNMEASURED_BYTES_MIN;
        let (free, size) = self.free_and_size()?;
        // A file system that reports no size gives no reason to delete anything.
        if size == 0 {
            return Ok(None);
        }

        let is_disk_full = free < FULL_BELOW_BYTES;
        let being_freed = match self.being_freed {
            Some((since, bytes)) if since.elapsed() < FREEING_TIME && !is_disk_full => bytes,
            _ => 0,
        };
        let available = free.saturating_add(being_freed);

        // Compare the available space with the reserve. At most one of `spare` and `lacking` is not 0.
        let reserve = reserve_bytes(size).max(data_reserve);
        let spare = available.saturating_sub(reserve);
        let lacking = reserve.saturating_sub(available);
        self.unmeasured_bytes = (spare / 4).max(UNMEASURED_BYTES_MIN);

        let current = rotation::length(&self.path);
        if lacking == 0 && current <= spare {
            return Ok(None);
        }

        let small_log = if is_disk_full {
            SMALL_LOG_BYTES_MIN
        } else {
            (size / 64).clamp(SMALL_LOG_BYTES_MIN, SMALL_LOG_BYTES_MAX)
        };
        let rotated = rotation::rotated_lengths(&self.path)?;
        if rotated.is_empty() && current > small_log / 2 {
            return Ok(Some(Step::Rotate));
        }

        let deleted = count_to_delete(&rotated, current, lacking, small_log);
        let surplus = Surplus::find(&self.path, rotated.len() - deleted)?;
        Ok(surplus.map(|surplus| Step::Delete { surplus, is_disk_full }))
    }

    /// Deletes the files, and waits for that so that the next measurement sees their space.
    pub(super) fn delete(&mut self, surplus: Surplus) -> io::Result<()> {
        let (free_before, _) = self.free_and_size()?;
        let deleted_bytes = surplus.delete_now()?;
        let (free_after, _) = self.free_and_size()?;

        let unreported = (free_before + deleted_bytes).saturating_sub(free_after);
        self.being_freed = Some((Instant::now(), unreported));
        Ok(())
    }

    fn free_and_size(&self) -> io::Result<(u64, u64)> {
        let disk = rustix::fs::statvfs(self.path.parent().unwrap_or(&self.path))?;
        Ok((disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize)))
    }
}

/// Returns how many of the oldest files must go to free `lacking` bytes. `rotated` has the lengths of the
/// rotated files, oldest first. No file goes once the log has at most `small_log` bytes.
fn count_to_delete(rotated: &[u64], current: u64, lacking: u64, small_log: u64) -> usize {
    let total = current + rotated.iter().sum::<u64>();
    let mut freed = 0;
    for (count, length) in rotated.iter().enumerate() {
        if freed >= lacking || total - freed <= small_log {
            return count;
        }
        freed += length;
    }
    rotated.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_as_many_files_go_as_are_needed_and_a_small_log_stays() {
        let count = |lacking, small_log| count_to_delete(&[10, 10, 10], 5, lacking, small_log);
        assert_eq!([0, 1, 10, 11, 99].map(|lacking| count(lacking, 1)), [0, 1, 1, 2, 3]);
        assert_eq!([15, 34, 35].map(|small_log| count(99, small_log)), [2, 1, 0]);
    }
}
