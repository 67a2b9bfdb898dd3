//! The ballast: an empty file that holds disk space for the day when something else has taken all the rest.
//!
//! The ballast is released piece by piece, because whatever fills the disk may take each piece too. The last
//! third is released only to let the node start.

use std::fs::File;
use std::io;
use std::path::Path;

use conclave_storage::Store;
use rustix::fs::{FallocateFlags, fallocate};

use super::StartError;
use crate::disk::{MIB, Space};

const FILE: &str = "ballast";
const BYTES_MAX: u64 = 256 * MIB;
/// No ballast is created while more space than this is free, so that copies of most data directories do not
/// carry it.
const NEEDED_BELOW_BYTES: u64 = 8 * 1024 * MIB;

fn length(data_dir: &Path) -> u64 {
    std::fs::metadata(data_dir.join(FILE)).map_or(0, |file| file.len())
}

fn open(data_dir: &Path) -> io::Result<File> {
    File::options().create(true).truncate(false).write(true).open(data_dir.join(FILE))
}

fn shrink(data_dir: &Path, length: u64) -> io::Result<()> {
    tracing::warn!("the disk of the data directory is full: the node gives up a part of its reserve");
    open(data_dir)?.set_len(length)
}

/// Shrinks the ballast if the disk is full, and restores it if that leaves `needed` bytes free. Blocks on the disk.
pub fn adjust(data_dir: &Path, space: Space, needed: u64) -> io::Result<()> {
    let whole = (space.size / 16).clamp(3 * space.flush_bytes(), BYTES_MAX);
    let held = length(data_dir);
    if !space.allows_flush() && held > whole / 3 {
        return shrink(data_dir, held.saturating_sub(space.flush_bytes()).max(whole / 3));
    }

    if held >= whole || !(needed + whole - held..NEEDED_BELOW_BYTES).contains(&space.free) {
        return Ok(());
    }
    Ok(fallocate(open(data_dir)?, FallocateFlags::empty(), 0, whole)?)
}

/// Releases as much of the ballast as opening the store needs. Without that room, RocksDB would silently wait
/// for it.
pub fn release_for_start(data_dir: &Path) -> Result<(), StartError> {
    // A directory that does not exist yet has no ballast, and opening it reports other errors.
    let Ok(Some(space)) = Space::of(data_dir) else { return Ok(()) };
    let needed = Store::bytes_to_open(data_dir) + MIB;
    let held = length(data_dir);

    // Each RocksDB instance also preallocates its next write-ahead log.
    let released = (needed + 2 * space.flush_bytes()).saturating_sub(space.free).min(held);
    if released > 0 {
        shrink(data_dir, held - released).map_err(StartError::Ballast)?;
    }

    if space.free + released < needed {
        let missing_mib = (needed + 2 * space.flush_bytes()).div_ceil(MIB);
        return Err(StartError::DiskFull { data_dir: data_dir.to_owned(), missing_mib });
    }
    Ok(())
}
