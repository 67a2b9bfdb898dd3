//! The ballast: placeholder files that reserve bytes and inodes, to be released when something else fills the
//! disk. One file holds the bytes, and a folder of empty files holds the inodes.
//!
//! The ballast is released piece by piece, because whatever fills the disk may take each piece too. The last
//! third is released only to let the node or an offline command start.
//!
//! The file `ballast` has 48 to 256 MiB. It does not help on ZFS, which cannot allocate space ahead. `ballast-inodes`
//! has 384 files, and a node with fewer than 192 free inodes has no headroom. While a node cannot create files, it
//! postpones its flushes and snapshots. It stops only if several MiB are written meanwhile, or if the failure begins
//! during a flush or a compaction.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use conclave_storage::Store;
use rustix::fs::{FallocateFlags, fallocate};

use crate::disk::{MIB, Space, Supply, Unit};
use crate::failure::StartError;

const BYTES_MAX: u64 = 256 * MIB;
/// No ballast is created while more than this is free, so that most data directories and their copies have
/// none. `NEEDED_BELOW_INODES` is about the number of inodes that ext4 gives a disk of this size.
const NEEDED_BELOW_BYTES: u64 = 8 * 1024 * MIB;
const NEEDED_BELOW_INODES: u64 = 500_000;
/// How many files a start creates, for both RocksDB instances and a checkpoint.
const INODES_TO_OPEN: u64 = 32;

/// The ballast of one supply.
struct Ballast {
    path: PathBuf,
    supply: Supply,
}

impl Ballast {
    fn new(data_dir: &Path, supply: Supply) -> Self {
        let name = match supply.unit {
            Unit::Bytes => "ballast",
            Unit::Inodes => "ballast-inodes",
        };
        Self { path: data_dir.join(name), supply }
    }

    /// Returns how much the ballast holds when none of it is released.
    fn full_size(&self) -> u64 {
        match self.supply.unit {
            Unit::Bytes => (self.supply.size / 16).clamp(self.supply.kept_free(), BYTES_MAX),
            // The last third must be enough for the offline commands, which copy the store's small files.
            Unit::Inodes => 2 * self.supply.kept_free(),
        }
    }

    fn is_needed(&self) -> bool {
        match self.supply.unit {
            Unit::Bytes => self.supply.free < NEEDED_BELOW_BYTES,
            Unit::Inodes => self.supply.free < NEEDED_BELOW_INODES,
        }
    }

    /// Returns how many bytes or inodes the ballast holds at present.
    fn held(&self) -> u64 {
        match self.supply.unit {
            Unit::Bytes => fs::metadata(&self.path).map_or(0, |file| file.len()),
            Unit::Inodes => fs::read_dir(&self.path).map_or(0, |files| files.count() as u64),
        }
    }

    fn open(&self) -> io::Result<File> {
        File::options().create(true).truncate(false).write(true).open(&self.path)
    }

    fn fill(&self) -> io::Result<()> {
        match self.supply.unit {
            Unit::Bytes => fallocate(self.open()?, FallocateFlags::empty(), 0, self.full_size())?,
            Unit::Inodes => {
                fs::create_dir_all(&self.path)?;
                for number in 0..self.full_size() {
                    File::create(self.path.join(number.to_string()))?;
                }
            }
        }
        Ok(())
    }

    fn shrink_to(&self, kept: u64) -> io::Result<()> {
        let state = self.supply.unit.describe_lack();
        tracing::warn!("the disk of the data directory {state}: the node gives up a part of its reserve");
        match self.supply.unit {
            Unit::Bytes => self.open()?.set_len(kept),
            Unit::Inodes => {
                let files: Vec<_> = fs::read_dir(&self.path)?.collect::<io::Result<_>>()?;
                files.iter().skip(kept as usize).try_for_each(|file| fs::remove_file(file.path()))
            }
        }
    }
}

/// Shrinks the ballast if `supply` is used up, and restores it if that leaves `needed` free. Blocks on the disk.
pub fn adjust(data_dir: &Path, supply: Supply, needed: u64) -> io::Result<()> {
    let ballast = Ballast::new(data_dir, supply);
    let full_size = ballast.full_size();
    let kept_for_start = full_size / 3;
    let held = ballast.held();
    if !supply.allows_flush() && held > kept_for_start {
        return ballast.shrink_to(held.saturating_sub(supply.per_flush()).max(kept_for_start));
    }

    if held < full_size && ballast.is_needed() && supply.free >= needed + full_size - held {
        ballast.fill()?;
    }
    Ok(())
}

/// Releases as much of the ballast as opening the store needs. Without that room, RocksDB would fail, or
/// silently wait for it.
pub fn release_for_start(data_dir: &Path) -> Result<(), StartError> {
    for unit in [Unit::Bytes, Unit::Inodes] {
        // Each unit gets a new measurement, because released bytes are also inodes on some file systems. A
        // directory that does not exist yet has no ballast, and opening it reports other errors.
        let Ok(Some(space)) = Space::measure(data_dir) else { return Ok(()) };
        if let Some(supply) = space.supplies().find(|supply| supply.unit == unit) {
            release(data_dir, supply)?;
        }
    }
    Ok(())
}

/// Releases the ballast of one supply for a start. Fails if the store still lacks room to open.
fn release(data_dir: &Path, supply: Supply) -> Result<(), StartError> {
    let needed = match supply.unit {
        Unit::Bytes => Store::bytes_to_open(data_dir) + MIB,
        Unit::Inodes => INODES_TO_OPEN,
    };
    // Each RocksDB instance also preallocates its next write-ahead log, and soon flushes.
    let wanted = needed + 2 * supply.per_flush();

    let ballast = Ballast::new(data_dir, supply);
    let held = ballast.held();
    let released = wanted.saturating_sub(supply.free).min(held);
    if released > 0 {
        ballast
            .shrink_to(held - released)
            .map_err(|error| StartError::Ballast { path: ballast.path, error })?;
    }

    if supply.free + released >= needed {
        return Ok(());
    }
    let data_dir = data_dir.to_owned();
    Err(match supply.unit {
        Unit::Bytes => StartError::DiskFull { data_dir, missing_mib: wanted.div_ceil(MIB) },
        Unit::Inodes => StartError::NoInodes { data_dir, missing: wanted },
    })
}
