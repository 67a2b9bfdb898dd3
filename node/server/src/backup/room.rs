//! Checks that a disk has room for copies of the state, because a full disk stops the node.

use std::io;
use std::path::Path;

use conclave_storage::StateReader;

/// The copies that a backup on the data's disk needs: the draft, the backup, and one in reserve.
pub const COPIES_FOR_BACKUP: u64 = 3;

/// Checks that `folder` has room for `copies` copies of the state.
///
/// # Errors
/// There is not enough room, or the free space is unknown.
pub fn check(reader: &StateReader, folder: &Path, copies: u64) -> io::Result<()> {
    let disk = rustix::fs::statvfs(folder)?;
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);

    let is_state_size = |name: &str| matches!(name, "state_files_bytes" | "state_memtables_bytes");
    let properties = reader.rocksdb_properties();
    let state: u64 = properties.iter().filter(|(name, _)| is_state_size(name)).map(|(_, bytes)| bytes).sum();

    if free / copies < state {
        return Err(io::Error::other(format!(
            "{} has {free} bytes free, and there must be room for {copies} copies of the state, of {state} bytes each: free \
             some space",
            folder.display()
        )));
    }
    Ok(())
}
