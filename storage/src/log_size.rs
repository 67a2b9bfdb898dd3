//! The size of the log in bytes, and of its newest entries. openraft only counts entries, which
//! contain one small write or hundreds of large ones.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

/// Consecutive entries are grouped until they have this many bytes, which is also the precision of
/// all results.
const PIECE_BYTES: u64 = 64 * 1024;

/// Tracks the entries that are appended, truncated and purged.
#[derive(Debug, Default)]
pub struct LogSize {
    pieces: Mutex<VecDeque<Piece>>,
    appended: AtomicU64,
}

/// A group of consecutive entries. It ends where the next piece begins.
#[derive(Debug, Clone, Copy)]
struct Piece {
    /// The index of the piece's first entry.
    first: u64,
    bytes: u64,
}

impl LogSize {
    /// The approximate size of all entries, in bytes.
    pub fn bytes(&self) -> u64 {
        self.pieces.lock().iter().map(|piece| piece.bytes).sum()
    }

    /// Returns the last index that can be purged while at least `bytes` bytes of the newest entries stay.
    /// Returns `None` if no entry can be purged.
    pub fn last_before_newest(&self, bytes: u64) -> Option<u64> {
        let pieces = self.pieces.lock();
        let mut newest = 0;
        let first_kept = pieces.iter().rev().find(|piece| {
            newest += piece.bytes;
            newest >= bytes
        })?;

        let has_older_entries = pieces.front().is_some_and(|oldest| oldest.first < first_kept.first);
        if !has_older_entries {
            return None;
        }
        first_kept.first.checked_sub(1)
    }

    /// The size of all entries that were appended since the log was opened.
    pub fn appended_bytes(&self) -> u64 {
        self.appended.load(Ordering::Relaxed)
    }

    /// Adds an entry after the last.
    pub(crate) fn append(&self, index: u64, bytes: u64) {
        self.appended.fetch_add(bytes, Ordering::Relaxed);
        let mut pieces = self.pieces.lock();
        match pieces.back_mut() {
            Some(newest) if newest.bytes < PIECE_BYTES => newest.bytes += bytes,
            _ => pieces.push_back(Piece { first: index, bytes }),
        }
    }

    /// Adds an entry before the first, for a log that is read backwards.
    pub(crate) fn prepend(&self, index: u64, bytes: u64) {
        let mut pieces = self.pieces.lock();
        match pieces.front_mut() {
            Some(oldest) if oldest.bytes < PIECE_BYTES => {
                *oldest = Piece { first: index, bytes: oldest.bytes + bytes };
            }
            _ => pieces.push_front(Piece { first: index, bytes }),
        }
    }

    /// Removes the entries from `from` on.
    pub(crate) fn truncate(&self, from: u64) {
        let mut pieces = self.pieces.lock();
        while pieces.pop_back_if(|piece| piece.first >= from).is_some() {}
    }

    /// Removes the entries up to `upto`.
    pub(crate) fn purge(&self, upto: u64) {
        let mut pieces = self.pieces.lock();
        while pieces.get(1).is_some_and(|next| next.first <= upto.saturating_add(1)) {
            pieces.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entries_are_found_by_their_bytes() {
        let size = LogSize::default();
        assert_eq!((size.bytes(), size.last_before_newest(1)), (0, None));
        (10..20).for_each(|index| size.append(index, PIECE_BYTES));
        assert_eq!(size.bytes(), 10 * PIECE_BYTES);
        assert_eq!(size.last_before_newest(3 * PIECE_BYTES), Some(16));
        assert_eq!(size.last_before_newest(3 * PIECE_BYTES - 1), Some(16), "rather one more");
        assert_eq!(size.last_before_newest(10 * PIECE_BYTES), None, "all of them are wanted");
        assert_eq!(size.last_before_newest(u64::MAX), None);
    }

    #[test]
    fn it_follows_what_is_cut_off_and_purged() {
        let size = LogSize::default();
        (0..10).for_each(|index| size.append(index, PIECE_BYTES));
        size.truncate(8);
        size.purge(2);
        assert_eq!(size.bytes(), 5 * PIECE_BYTES);
        size.append(8, 1);
        assert_eq!(size.last_before_newest(2), Some(6));
        size.purge(100);
        assert!(size.bytes() < 2 * PIECE_BYTES);
        size.truncate(0);
        assert_eq!(size.bytes(), 0);
    }

    #[test]
    fn a_log_that_is_read_from_its_end_is_counted_alike() {
        let (forwards, backwards) = (LogSize::default(), LogSize::default());
        (1..1_000).for_each(|index| forwards.append(index, 1_000));
        (1..1_000).rev().for_each(|index| backwards.prepend(index, 1_000));
        assert_eq!(forwards.bytes(), backwards.bytes());
        let (one, other) = (forwards.last_before_newest(500_000), backwards.last_before_newest(500_000));
        assert!(one.unwrap().abs_diff(other.unwrap()) <= PIECE_BYTES / 1_000 + 1, "{one:?} {other:?}");
    }
}
