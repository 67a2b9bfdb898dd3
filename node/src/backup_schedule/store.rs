//! What a backup needs of the store for its files. All methods block: a backup has a thread of its own.

use std::io::{self, Read, Write};

/// A folder or a bucket.
pub trait Store {
    /// Takes a file whose content `fill` writes, and returns its bytes. It is no backup yet.
    ///
    /// # Errors
    /// The store's error, or that of `fill`: then nothing is left of it.
    fn write(&mut self, name: &str, fill: Fill<'_>) -> io::Result<u64>;

    /// Reads the written file back from the store, past any cache.
    fn read_back(&mut self) -> io::Result<Box<dyn Read + '_>>;

    /// The written file is a backup from now on.
    fn keep(&mut self) -> io::Result<()>;

    /// Removes the written file, which is not a valid backup.
    fn discard(&mut self);

    /// Names of files that may be older backups of the same schedule.
    fn names(&mut self) -> io::Result<Vec<String>>;

    fn delete(&mut self, name: &str) -> io::Result<()>;
}

/// Writes the content of a file.
pub type Fill<'f> = &'f mut dyn FnMut(&mut dyn Write) -> io::Result<()>;
