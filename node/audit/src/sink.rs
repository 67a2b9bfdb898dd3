//! The destination of a device's lines. A sink may block: see [`super::writer`].

use std::io;

use super::rotation::Surplus;

/// Each line, with its newline.
pub fn each(lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    lines.split_inclusive(|byte| *byte == b'\n')
}

/// Takes lines, whole and in order.
pub trait Sink: Send {
    /// Writes all lines, each with its newline, so that they survive the failures that the sink is set to survive.
    ///
    /// # Errors
    /// The system's error; then see [`Sink::undoes`] and [`Sink::may_take_later`].
    fn write(&mut self, lines: &[u8]) -> io::Result<()>;

    /// Whether lines that could not be written have left nothing behind, so that others may take their numbers.
    fn undoes(&self) -> bool {
        false
    }

    /// Whether the same lines are to be written again after this error. If so, no others are written before them.
    fn may_take_later(&mut self, _error: &io::Error) -> bool {
        false
    }

    /// Whether it is not certain yet that the last lines arrived: [`Sink::settle`] should be called in a while.
    fn is_unsettled(&self) -> bool {
        false
    }

    /// Makes sure that the last lines arrived.
    ///
    /// # Errors
    /// The system's error; they are not given up.
    fn settle(&mut self) -> io::Result<()> {
        Ok(())
    }

    /// Whether [`Sink::rotate`] should be called before more lines are written.
    fn is_rotation_due(&self) -> bool {
        false
    }

    /// Begins a new file, once `save_head` has succeeded: an empty file does not say where the hash chain goes on. Returns the old files
    /// that are too many now.
    ///
    /// # Errors
    /// The system's error; then it goes on as before.
    fn rotate(&mut self, _save_head: &dyn Fn() -> io::Result<()>) -> io::Result<Option<Surplus>> {
        Ok(None)
    }

    /// Reopens its target.
    ///
    /// # Errors
    /// The system's error; then it goes on as before.
    fn reopen(&mut self) -> io::Result<()> {
        Ok(())
    }
}
