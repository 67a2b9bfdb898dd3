//! The latest changes of some kinds of records, in the order of the log, for watchers.
//!
//! Each node has the same changes at the same positions, so a watcher can resume at another node. They are kept in memory,
//! within their share of the cache budget; a request for older ones fails with [`ChangesMissed`].

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock, Weak};

use bytes::{Bytes, BytesMut};
use conclave_faults::{Bug, planted};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::changed_keys::ChangedKeys;
use crate::record::EncodedRecord;

/// Approximate size of a change without its key and values.
const CHANGE_BYTES: usize = 200;
/// Small keys and values are packed into shared blocks of this size, each of which is freed as a whole. If they
/// were allocated one by one, they would leave holes between longer-lived objects, and take twice the memory.
const BLOCK_BYTES: usize = 64 * 1024;
/// Maximum size of a key or value in a shared block. A larger one gets an allocation of its own.
const PACKED_BYTES_MAX: usize = BLOCK_BYTES / 16;

/// The position of a change: the index of its log entry, and the number of the write in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position {
    pub index: u64,
    pub write: u32,
}

impl Position {
    /// The position after all changes of an entry.
    pub fn end_of(index: u64) -> Self {
        Self { index, write: u32::MAX }
    }
}

/// A record that was written or deleted by a transaction. The expiry of a record is not a change.
#[derive(Clone)]
pub struct Change {
    pub at: Position,
    /// The cluster's time, Unix milliseconds.
    pub time_ms: u64,
    pub key: Bytes,
    /// The encrypted values before and after the change. `before` is `None` for a new record, and `after` is
    /// `None` for a deleted one.
    pub before: Option<Bytes>,
    pub after: Option<Bytes>,
}

impl Change {
    fn size(&self) -> usize {
        let value = |value: &Option<Bytes>| value.as_ref().map_or(0, Bytes::len);
        CHANGE_BYTES + self.key.len() + value(&self.before) + value(&self.after)
    }
}

/// Changes after the requested position are missing: they are too old, or this node skipped them with a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangesMissed;

#[derive(Default)]
struct Recent {
    changes: VecDeque<Change>,
    bytes: usize,
    /// All changes after this position are in `changes`.
    complete_after: Position,
    /// The end of the last applied entry.
    end: Position,
}

pub struct ChangeFeed {
    recent: Mutex<Recent>,
    bytes_max: usize,
    /// The unused rest of the newest block.
    block: Mutex<BytesMut>,
    /// The kinds of records whose changes are kept. A kind is the first byte of a record's key.
    kinds: OnceLock<&'static [u8]>,
    /// Incremented to wake subscribers.
    added: watch::Sender<u64>,
    collectors: Mutex<Vec<Weak<ChangedKeys>>>,
}

impl ChangeFeed {
    pub(crate) fn new(index: u64, bytes_max: usize) -> Self {
        let start = Position::end_of(index);
        let recent = Recent { complete_after: start, end: start, ..Recent::default() };
        Self {
            recent: Mutex::new(recent),
            bytes_max,
            block: Mutex::default(),
            kinds: OnceLock::new(),
            added: watch::Sender::new(0),
            collectors: Mutex::default(),
        }
    }

    /// Returns a collector of the changed keys that `is_wanted` accepts. It collects until it is dropped. The
    /// keys of entries that are being applied at this moment may be left out.
    pub fn collect_keys(&self, is_wanted: fn(&[u8]) -> bool) -> Arc<ChangedKeys> {
        let collector = Arc::new(ChangedKeys::new(is_wanted));
        let mut collectors = self.collectors.lock();
        collectors.retain(|known| known.strong_count() > 0);
        collectors.push(Arc::downgrade(&collector));
        collector
    }

    fn collectors(&self) -> Vec<Arc<ChangedKeys>> {
        self.collectors.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Selects the records whose changes are kept, by the first byte of their keys. Must be called before anything is applied.
    pub fn follow(&self, kinds: &'static [u8]) {
        self.kinds.get_or_init(|| kinds);
    }

    pub(crate) fn follows(&self, key: &[u8]) -> bool {
        key.first().zip(self.kinds.get()).is_some_and(|(kind, kinds)| kinds.contains(kind))
    }

    /// Copies a key or value: into the shared block if it is small, else into an allocation of its own.
    fn copy(&self, bytes: &[u8]) -> Bytes {
        if bytes.len() > PACKED_BYTES_MAX {
            return Bytes::copy_from_slice(bytes);
        }

        let mut block = self.block.lock();
        if block.capacity() < bytes.len() {
            *block = BytesMut::with_capacity(BLOCK_BYTES);
        }
        block.extend_from_slice(bytes);
        block.split().freeze()
    }

    /// Adds the changes up to the entry at `index`, in order.
    pub(crate) fn add(&self, changes: Vec<Change>, index: u64) {
        let has_any = !changes.is_empty();
        let mut recent = self.recent.lock();
        recent.end = Position::end_of(index);
        for change in changes {
            debug_assert!(
                recent.changes.back().is_none_or(|last| last.at < change.at),
                "changes are found by a binary search, so they must be in order"
            );
            recent.bytes += change.size();
            recent.changes.push_back(change);
        }

        // Drop the oldest changes until the rest fits into the budget.
        while recent.bytes > self.bytes_max {
            let Some(oldest) = recent.changes.pop_front() else { break };
            recent.bytes -= oldest.size();
            recent.complete_after = oldest.at;
        }
        drop(recent);

        if has_any {
            self.added.send_modify(|count| *count += 1);
        }
    }

    /// Forgets all changes, because the state was replaced by a snapshot as of `index`.
    pub(crate) fn skip_to(&self, index: u64) {
        for collector in self.collectors() {
            collector.mark_missed();
        }

        let start = Position::end_of(index);
        *self.recent.lock() = Recent { complete_after: start, end: start, ..Recent::default() };
        self.added.send_modify(|count| *count += 1);
    }

    /// Returns at most `max` changes after `position`, and the position from which to continue.
    pub fn after(&self, position: Position, max: usize) -> Result<(Vec<Change>, Position), ChangesMissed> {
        let recent = self.recent.lock();
        if position < recent.complete_after {
            return Err(ChangesMissed);
        }

        let first = recent.changes.partition_point(|change| change.at <= position);
        let changes: Vec<_> = recent.changes.range(first..).take(max).cloned().collect();

        // A watcher may come from a node that is further ahead, and its position must not move back.
        let has_reached_end = first + changes.len() == recent.changes.len();
        let end = if has_reached_end {
            recent.end.max(position)
        } else {
            changes.last().map_or(position, |last| last.at)
        };
        Ok((changes, end))
    }

    /// The position that all future changes come after.
    pub fn end(&self) -> Position {
        self.recent.lock().end
    }

    /// The memory that the changes take.
    pub fn bytes(&self) -> usize {
        self.recent.lock().bytes
    }

    /// Subscribes to notifications of new changes.
    pub fn added(&self) -> watch::Receiver<u64> {
        self.added.subscribe()
    }
}

/// Buffers the changes of entries until they are in the state.
pub(crate) struct PendingChanges<'f> {
    feed: &'f ChangeFeed,
    changes: Vec<Change>,
    /// Each collector of keys, with the changed keys that it wants.
    keys: Vec<(Arc<ChangedKeys>, Vec<Vec<u8>>)>,
}

impl<'f> PendingChanges<'f> {
    pub fn new(feed: &'f ChangeFeed) -> Self {
        let keys = feed.collectors().into_iter().map(|collector| (collector, Vec::new())).collect();
        Self { feed, changes: Vec::new(), keys }
    }

    /// Remembers a changed key for each collector that wants it.
    pub fn note_key(&mut self, key: &[u8]) {
        for (collector, keys) in &mut self.keys {
            if (collector.is_wanted)(key) {
                keys.push(key.to_vec());
            }
        }
    }

    pub fn follows(&self, key: &[u8]) -> bool {
        self.feed.follows(key)
    }

    pub fn push(
        &mut self,
        at: Position,
        time_ms: u64,
        key: &[u8],
        before: Option<EncodedRecord>,
        after: Option<&[u8]>,
    ) {
        if planted::is(Bug::ChangeUntold) && at.index.is_multiple_of(16) {
            return;
        }

        // The key and the values are copied, because a slice would keep the whole log entry in memory.
        self.changes.push(Change {
            at,
            time_ms,
            key: self.feed.copy(key),
            before: before.map(|record| self.feed.copy(record.sealed())),
            after: after.map(|value| self.feed.copy(value)),
        });
    }

    /// Hands the buffered keys and changes to their readers. `index` is the last entry that was applied.
    pub fn publish(self, index: u64) {
        for (collector, keys) in self.keys {
            collector.add(keys);
        }
        self.feed.add(self.changes, index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEPT_BYTES: usize = 1024 * 1024;

    fn change(index: u64, write: u32, bytes: usize) -> Change {
        let after = Some(Bytes::from(vec![0; bytes]));
        Change {
            at: Position { index, write },
            time_ms: 0,
            key: Bytes::from_static(b"k"),
            before: None,
            after,
        }
    }

    fn told(
        feed: &ChangeFeed,
        from: Position,
        max: usize,
    ) -> Result<(Vec<(u64, u32)>, Position), ChangesMissed> {
        let (changes, end) = feed.after(from, max)?;
        Ok((changes.iter().map(|change| (change.at.index, change.at.write)).collect(), end))
    }

    #[test]
    fn changes_are_told_from_any_position_on_and_in_parts() {
        let feed = ChangeFeed::new(4, KEPT_BYTES);
        assert_eq!(told(&feed, Position::end_of(3), 9), Err(ChangesMissed), "it began at 4");
        feed.add(vec![change(5, 0, 1), change(5, 2, 1), change(7, 1, 1)], 8);
        let whole = (vec![(5, 0), (5, 2), (7, 1)], Position::end_of(8));
        assert_eq!(told(&feed, Position::end_of(4), 9), Ok(whole));
        let (part, end) = told(&feed, Position { index: 5, write: 0 }, 1).unwrap();
        assert_eq!(part, [(5, 2)]);
        assert_eq!(told(&feed, end, 9), Ok((vec![(7, 1)], Position::end_of(8))));
        assert_eq!(
            told(&feed, Position::end_of(20), 9),
            Ok((vec![], Position::end_of(20))),
            "another node is ahead"
        );
    }

    #[test]
    fn copies_of_any_size_outlast_those_that_follow() {
        let feed = ChangeFeed::new(0, KEPT_BYTES);
        let values: Vec<_> = (0..=u8::MAX).map(|byte| vec![byte; usize::from(byte) * 20]).collect();
        let copies: Vec<_> = values.iter().map(|value| feed.copy(value)).collect();
        assert!(copies == values);
        assert_eq!(copies[1].as_ptr_range().end, copies[2].as_ptr(), "small ones share a block");
    }

    #[test]
    fn what_is_too_old_or_was_skipped_is_gone() {
        let feed = ChangeFeed::new(0, KEPT_BYTES);
        let added = feed.added();
        feed.add(vec![change(1, 0, KEPT_BYTES / 2), change(2, 0, KEPT_BYTES / 2)], 2);
        assert_eq!(told(&feed, Position::end_of(0), 9), Err(ChangesMissed));
        assert_eq!(told(&feed, Position::end_of(1), 9).unwrap().0, [(2, 0)]);
        feed.skip_to(9);
        assert_eq!(told(&feed, Position::end_of(2), 9), Err(ChangesMissed));
        assert_eq!(told(&feed, Position::end_of(9), 9), Ok((vec![], Position::end_of(9))));
        assert!(added.has_changed().unwrap());
    }
}
