//! Collects the keys that transactions write, for a reader that goes through the state while it changes.

use std::collections::BTreeSet;

use parking_lot::Mutex;

/// Maximum number of collected keys. Beyond it, all are dropped and count as missed.
const KEYS_MAX: usize = if cfg!(test) { 2 } else { 400_000 };

/// The keys that have changed since the reader last took them. A key is added when its change is visible, and
/// before its writer is answered. The expiry of a record is not a change.
pub struct ChangedKeys {
    pub(crate) is_wanted: fn(&[u8]) -> bool,
    /// `None`: some changed keys were missed.
    keys: Mutex<Option<BTreeSet<Vec<u8>>>>,
}

impl ChangedKeys {
    pub(crate) fn new(is_wanted: fn(&[u8]) -> bool) -> Self {
        Self { is_wanted, keys: Mutex::new(Some(BTreeSet::new())) }
    }

    /// Returns the keys that have changed since the last call. Returns `None` if there were too many, or the
    /// state was replaced by a snapshot.
    pub fn take(&self) -> Option<BTreeSet<Vec<u8>>> {
        self.keys.lock().replace(BTreeSet::new())
    }

    pub(crate) fn add(&self, changed: Vec<Vec<u8>>) {
        let mut keys = self.keys.lock();
        let Some(collected) = &mut *keys else { return };
        collected.extend(changed);
        if collected.len() > KEYS_MAX {
            *keys = None;
        }
    }

    /// Makes the next [`ChangedKeys::take`] report that keys were missed.
    pub(crate) fn mark_missed(&self) {
        *self.keys.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use crate::change_feed::{ChangeFeed, PendingChanges};

    #[test]
    fn a_reader_gets_every_wanted_key_or_learns_that_it_has_missed_some() {
        let feed = ChangeFeed::new(0, 16 << 20);
        let changed = feed.collect_keys(|key| key != b"x");
        let write = |keys: &str| {
            let mut pending = PendingChanges::new(&feed);
            keys.bytes().for_each(|key| pending.note_key(&[key]));
            pending.publish(1);
            changed.take().map(|keys| keys.into_iter().flatten().collect::<Vec<u8>>())
        };
        assert_eq!(write("baxb"), Some(b"ab".to_vec()));
        assert_eq!(write("abc"), None);
        assert_eq!(write("c"), Some(b"c".to_vec()));
        feed.skip_to(9);
        assert_eq!(write("a"), None);
    }
}
