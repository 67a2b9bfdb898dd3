//! The `file` device with standard output or standard error as its file, as containers ship their records.

use std::io::{self, Write as _};

use super::sink::Sink;
use crate::settings::Stream;

impl Sink for Stream {
    /// The node's log takes the same lock, so none of its lines lands inside a record.
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        // Also for standard error: both are often one pipe.
        let mut output = io::stdout().lock();
        match self {
            Self::Stdout => output.write_all(lines).and_then(|()| output.flush()),
            Self::Stderr => io::stderr().write_all(lines),
        }
    }
}
