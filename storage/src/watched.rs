//! Detects changes of key prefixes, for readers that cache all records below a prefix.
//!
//! Such a reader checks here whether its records are still current. A prefix is marked as changed
//! before the change is visible, so unmarked records are as new as the state.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// Watches one key prefix, until one of the records below it changes.
pub struct PrefixWatch {
    prefix: Vec<u8>,
    is_unchanged: AtomicBool,
}

impl PrefixWatch {
    fn is_unchanged(&self) -> bool {
        self.is_unchanged.load(Ordering::SeqCst)
    }
}

/// The watched prefixes of one state instance.
#[derive(Default)]
pub struct PrefixWatches(Mutex<Vec<Weak<PrefixWatch>>>);

impl PrefixWatches {
    pub fn watch(&self, prefix: &[u8]) -> Arc<PrefixWatch> {
        let watch = Arc::new(PrefixWatch { prefix: prefix.to_owned(), is_unchanged: AtomicBool::new(true) });
        self.0.lock().push(Arc::downgrade(&watch));
        watch
    }

    /// Whether no record below the watched prefix has changed. Returns `false` for a watch that was
    /// registered with another state instance.
    pub fn is_unchanged(&self, watch: &Arc<PrefixWatch>) -> bool {
        watch.is_unchanged() && self.0.lock().iter().any(|known| known.as_ptr() == Arc::as_ptr(watch))
    }

    /// Marks the prefixes of these keys as changed. Must be called before the records change.
    pub fn mark_changed<'k>(&self, keys: impl Iterator<Item = &'k [u8]> + Clone) {
        // A watch leaves the list when it is marked, or when its reader has dropped it.
        self.0.lock().retain(|known| {
            let Some(watch) = known.upgrade() else { return false };
            let is_hit = keys.clone().any(|key| key.starts_with(&watch.prefix));
            if is_hit {
                watch.is_unchanged.store(false, Ordering::SeqCst);
            }
            !is_hit
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_the_same_until_something_in_it_changes() {
        let (watched, other) = (PrefixWatches::default(), PrefixWatches::default());
        let [a, b] = [b"a/", b"b/"].map(|prefix| watched.watch(prefix));
        let change = |key: &[u8]| watched.mark_changed([key].into_iter());
        change(b"a");
        assert!(watched.is_unchanged(&a) && !other.is_unchanged(&a));
        change(b"a/x");
        assert!(!watched.is_unchanged(&a) && watched.is_unchanged(&b));
        drop(b);
        change(b"c");
        assert!(watched.0.lock().is_empty(), "nobody asks for them any more");
    }
}
