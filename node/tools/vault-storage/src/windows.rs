//! Provides Unix's reads and writes at an offset on Windows. They are not in the toolkit's module `platform`,
//! because this crate must not depend on the toolkit.

use std::fs::File;
use std::io;
use std::os::windows::fs::FileExt as _;

pub trait FileExt {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

// Windows transfers less than was asked for only at the end of a file or of the disk.
impl FileExt for File {
    fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if self.seek_read(buffer, offset)? < buffer.len() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        if self.seek_write(bytes, offset)? < bytes.len() {
            return Err(io::ErrorKind::WriteZero.into());
        }
        Ok(())
    }
}
