//! Caches the stamps that a thread has looked up since the state last changed. A record's *stamp* is its
//! revision and its expiry.
//!
//! Every request asks for the same few stamps: those of the keyring, the mount table, the policies and its
//! token. This table avoids the record cache, where each lookup takes a lock that all threads share.

use std::cell::RefCell;

use crate::cache_version::CacheVersion;
use crate::record::Stamp;

/// Size of a thread's table. A request asks for about eight stamps.
const SLOTS: usize = 128;
/// Maximum length of a cached key. Longer keys belong to deeply nested secrets, which few requests share.
const KEY_BYTES_MAX: usize = 128;

thread_local! {
    static TABLE: RefCell<[Slot; SLOTS]> = const { RefCell::new([Slot::EMPTY; SLOTS]) };
}

struct Slot {
    version: Option<CacheVersion>,
    key: Vec<u8>,
    /// `None`: there is no record at the key.
    stamp: Option<Stamp>,
}

impl Slot {
    const EMPTY: Self = Self { version: None, key: Vec::new(), stamp: None };
}

/// Returns the stamp that this thread has cached for `key` at this version of the state. `None` is a cache
/// miss, and `Some(None)` says that there is no record at the key.
pub fn get(version: CacheVersion, key: &[u8]) -> Option<Option<Stamp>> {
    TABLE.with_borrow(|table| {
        let slot = &table[slot_index(key)];
        (slot.version == Some(version) && slot.key == key).then_some(slot.stamp)
    })
}

/// Caches a stamp, and evicts the one in its slot.
pub fn insert(version: CacheVersion, key: &[u8], stamp: Option<Stamp>) {
    if key.len() > KEY_BYTES_MAX {
        return;
    }
    TABLE.with_borrow_mut(|table| {
        let slot = &mut table[slot_index(key)];
        slot.version = Some(version);
        slot.stamp = stamp;
        key.clone_into(&mut slot.key);
    });
}

/// Chooses the slot by the key's last byte. That byte is well distributed, because a key is a single kind
/// byte or ends in a hash.
fn slot_index(key: &[u8]) -> usize {
    key.last().map_or(0, |last| usize::from(*last) % SLOTS)
}
