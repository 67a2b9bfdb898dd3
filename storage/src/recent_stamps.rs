//! The stamps that a thread has looked up since the state last changed.
//!
//! Every request asks for the same few: those of the keyring, the mount table, the policies and its token. In the cache of
//! records, each lookup takes a lock that all threads share.

use std::cell::RefCell;

use crate::cache_version::CacheVersion;
use crate::record::Stamp;

/// Places of a thread's table. A request asks for about eight stamps.
const PLACES: usize = 128;
/// Longer keys are those of secrets deep in their folders, which few requests share.
const KEY_BYTES_MAX: usize = 128;

thread_local! {
    static TABLE: RefCell<[Place; PLACES]> = const { RefCell::new([Place::EMPTY; PLACES]) };
}

struct Place {
    version: Option<CacheVersion>,
    key: Vec<u8>,
    /// `None`: there is no record at the key.
    stamp: Option<Stamp>,
}

impl Place {
    const EMPTY: Self = Self { version: None, key: Vec::new(), stamp: None };
}

/// What this thread has kept for `key` at this version of the state.
pub fn get(version: CacheVersion, key: &[u8]) -> Option<Option<Stamp>> {
    TABLE.with_borrow(|table| {
        let place = &table[place_of(key)];
        (place.version == Some(version) && place.key == key).then_some(place.stamp)
    })
}

/// Keeps a stamp in place of an older one.
pub fn keep(version: CacheVersion, key: &[u8], stamp: Option<Stamp>) {
    if key.len() > KEY_BYTES_MAX {
        return;
    }
    TABLE.with_borrow_mut(|table| {
        let place = &mut table[place_of(key)];
        (place.version, place.stamp) = (Some(version), stamp);
        key.clone_into(&mut place.key);
    });
}

/// A key is the byte of its kind alone, or ends in a hash.
fn place_of(key: &[u8]) -> usize {
    key.last().map_or(0, |last| usize::from(*last) % PLACES)
}
