//! How much room the disk has that the node keeps its data on.

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

/// With less free space the node uses up what RocksDB has preallocated, and then stops (I12).
const FULL_BELOW_BYTES: u64 = 1024 * 1024;

/// The last measurement. Requests never measure, because a disk may hang.
pub struct Disk {
    free_bytes: AtomicU64,
    size_bytes: AtomicU64,
}

impl Default for Disk {
    /// Not measured yet.
    fn default() -> Self {
        Self { free_bytes: AtomicU64::new(u64::MAX), size_bytes: AtomicU64::new(0) }
    }
}

impl Disk {
    /// Blocks on the disk.
    pub fn measure(&self, data_dir: &Path) -> std::io::Result<()> {
        let disk = rustix::fs::statvfs(data_dir)?;
        // Some blocks are kept for root.
        let free = if rustix::process::geteuid().is_root() { disk.f_bfree } else { disk.f_bavail };
        self.free_bytes.store(free.saturating_mul(disk.f_frsize), Ordering::Relaxed);
        self.size_bytes.store(disk.f_blocks.saturating_mul(disk.f_frsize), Ordering::Relaxed);
        Ok(())
    }

    /// Free for this node, and in all; `None`: it has not been looked at.
    pub fn bytes(&self) -> Option<(u64, u64)> {
        let (free, size) = (self.free_bytes.load(Ordering::Relaxed), self.size_bytes.load(Ordering::Relaxed));
        (size > 0).then_some((free, size))
    }

    pub fn is_full(&self) -> bool {
        self.bytes().is_some_and(|(free, _)| free < FULL_BELOW_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_only_once_it_was_seen_so() {
        let disk = Disk::default();
        assert!(!disk.is_full() && disk.bytes().is_none());
        disk.measure(&std::env::temp_dir()).unwrap();
        let (free, size) = disk.bytes().unwrap();
        assert!(free <= size && size > 0);
        disk.free_bytes.store(FULL_BELOW_BYTES - 1, Ordering::Relaxed);
        assert!(disk.is_full());
        assert!(disk.measure(Path::new("/nonexistent")).is_err());
    }
}
