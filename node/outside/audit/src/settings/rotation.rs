//! The settings for when the file of an audit device is rotated, and how many rotated files are kept. They
//! have the same names as the settings of Vault's server log.

use std::path::Path;
use std::time::Duration;

use conclave_proto::duration;

/// The smallest `rotate_bytes`. A smaller number is refused, because it was probably meant as megabytes.
pub const BYTES_MIN: u64 = 64 * 1024;

/// A log without limits of its own takes a quarter of its disk, up to this size, in `FILES_BY_DISK` files.
const BYTES_BY_DISK_MAX: u64 = 32 << 30;
const FILES_BY_DISK: usize = 16;

/// The limits of an audit file. `None` means no limit.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Rotation {
    pub bytes: Option<u64>,
    pub age: Option<Duration>,
    pub files_max: Option<usize>,
    /// Whether the limits follow from the size of the disk, because no operator has chosen any.
    pub is_by_disk: bool,
}

impl Rotation {
    /// Returns limits that fit the disk that `folder` is on, or would be created on.
    pub fn by_disk(folder: &Path) -> Self {
        let disk = folder.ancestors().find_map(|folder| rustix::fs::statvfs(folder).ok());
        let size = disk.map(|disk| disk.f_blocks.saturating_mul(disk.f_frsize)).filter(|size| *size > 0);
        let all = size.map_or(BYTES_BY_DISK_MAX, |size| BYTES_BY_DISK_MAX.min(size / 4));
        Self {
            bytes: Some(BYTES_MIN.max(all / FILES_BY_DISK as u64)),
            age: None,
            files_max: Some(FILES_BY_DISK - 1),
            is_by_disk: true,
        }
    }

    /// Returns the size that the limits allow for all files together, if they bound it.
    pub fn bytes_of_all(&self) -> Option<u64> {
        Some(self.bytes?.saturating_mul((self.files_max? as u64).saturating_add(1)))
    }

    /// Validates the rotation settings. A value of 0 is the same as no value.
    pub(super) fn new(
        bytes: Option<u64>,
        age: Option<&str>,
        files_max: Option<usize>,
    ) -> Result<Self, String> {
        let age = age
            .map(duration::parse)
            .transpose()
            .map_err(|_| "rotate_duration must be a duration such as 24h")?;
        let rotation = Self {
            bytes: bytes.filter(|bytes| *bytes > 0),
            age: age.filter(|age| !age.is_zero()),
            files_max: files_max.filter(|files| *files > 0),
            is_by_disk: false,
        };

        if rotation.bytes.is_some_and(|bytes| bytes < BYTES_MIN) {
            return Err(format!("rotate_bytes must be at least {BYTES_MIN}, such as 100000000 for 100 MB"));
        }
        if rotation.age.is_some_and(|age| age.as_secs() == 0) {
            return Err("rotate_duration must be at least one second".to_owned());
        }
        if rotation.files_max.is_some() && rotation.bytes.is_none() && rotation.age.is_none() {
            return Err(
                "rotate_max_files has no effect alone: set rotate_bytes or rotate_duration".to_owned()
            );
        }
        Ok(rotation)
    }
}
