//! The destination of a device's lines. A sink may block: see [`super::writer`].

use std::io::{self, Write as _};

use super::rotation::Surplus;
use crate::settings::Stream;

/// Splits `lines` into single lines, each with its newline.
pub fn split_lines(lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines.split_inclusive(|byte| *byte == b'\n')
}

/// A destination that accepts whole lines, in order.
pub trait Sink: Send {
    /// Writes all lines, each with its newline. On success, they are as durable as the sink's settings demand.
    ///
    /// # Errors
    /// The system's error. [`Sink::undoes`] and [`Sink::may_take_later`] then say how to go on.
    fn write(&mut self, lines: &[u8]) -> io::Result<()>;

    /// Whether the last failed write left nothing behind, so that later lines may reuse its numbers in the
    /// hash chain.
    fn undoes(&self) -> bool {
        false
    }

    /// Whether the same lines are to be written again after this error. If so, no others are written before them.
    fn may_take_later(&mut self, _error: &io::Error) -> bool {
        false
    }

    /// Whether it is still uncertain that the last lines arrived. If so, [`Sink::settle`] should be called
    /// after a while.
    fn is_unsettled(&self) -> bool {
        false
    }

    /// Makes sure that the last lines arrived.
    ///
    /// # Errors
    /// The system's error. The sink keeps the lines, to send them again later.
    fn settle(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Begins to bring the lines to disk that were accepted without a sync, and does not wait for that.
    fn sync_in_background(&mut self) {}

    /// Whether [`Sink::rotate`] may be called now.
    fn can_rotate(&self) -> bool {
        false
    }

    /// Whether [`Sink::rotate`] should be called before more lines are written.
    fn is_rotation_due(&self) -> bool {
        false
    }

    /// Starts a new file, and returns the rotated files that now exceed the limit. `save_head` must succeed
    /// first, because an empty file does not say where the hash chain continues.
    ///
    /// # Errors
    /// The system's error. The sink then continues as before.
    fn rotate(&mut self, _save_head: &dyn Fn() -> io::Result<()>) -> io::Result<Option<Surplus>> {
        Ok(None)
    }

    /// Reopens the sink's file or connection.
    ///
    /// # Errors
    /// The system's error. The sink then continues as before.
    fn reopen(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The `file` device with standard output or standard error as its file, which is how containers ship records.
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
