//! Reusable buffers in which audit records are built.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

/// Maximum capacity of a buffer that a thread keeps, in bytes. A write that waits for its effect may hold a
/// buffer of this size.
const KEPT_BYTES_MAX: usize = 8 * 1024;
/// The number of buffers that a thread keeps: as many as are in use at once while it makes the records of a
/// request.
const KEPT_MAX: usize = 2;

thread_local! {
    /// The buffers that this thread used last.
    static KEPT: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// A buffer that returns to a per-thread pool when dropped. A reused buffer is more likely to be in the CPU
/// cache than newly allocated memory.
pub struct Memory(Vec<u8>);

impl Default for Memory {
    fn default() -> Self {
        Self(KEPT.with_borrow_mut(Vec::pop).unwrap_or_default())
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        let mut bytes = std::mem::take(&mut self.0);
        if bytes.capacity() > KEPT_BYTES_MAX {
            return;
        }

        bytes.clear();
        // A thread that ends keeps nothing.
        let _ended = KEPT.try_with(|kept| {
            let mut kept = kept.borrow_mut();
            if kept.len() < KEPT_MAX {
                kept.push(bytes);
            }
        });
    }
}

impl From<Vec<u8>> for Memory {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes)
    }
}

impl Deref for Memory {
    type Target = Vec<u8>;

    fn deref(&self) -> &Vec<u8> {
        &self.0
    }
}

impl DerefMut for Memory {
    fn deref_mut(&mut self) -> &mut Vec<u8> {
        &mut self.0
    }
}
