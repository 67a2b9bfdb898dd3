//! The `file` device with standard output or standard error as its file, as containers ship their records.

use std::io::{self, Write as _};

use super::sink::Sink;
use crate::settings::Stream;

impl Sink for Stream {
    /// Writes under the lock of standard output. The node's own log takes the same lock, so none of its lines
    /// lands inside a record.
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        // Take this lock for standard error too, because both streams are often one pipe.
        let mut output = io::stdout().lock();
        match self {
            Self::Stdout => output.write_all(lines).and_then(|()| output.flush()),
            Self::Stderr => io::stderr().write_all(lines),
        }
    }
}
