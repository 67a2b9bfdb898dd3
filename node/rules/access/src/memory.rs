//! Measures and limits the memory of caches in bytes. All sizes are estimates.

use std::hash::Hash;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use quick_cache::sync::Cache;
use quick_cache::{Equivalent, Weighter};

/// The memory that a short text takes beyond its own bytes: its handle, and the allocator's rounding.
const TEXT_OVERHEAD_BYTES: usize = 40;
/// The memory that an entry of a cache takes beyond its contents.
const ENTRY_OVERHEAD_BYTES: usize = 200;
/// The size of an entry that the cache library is told to expect. The library splits a cache into shards of at
/// least 32 expected entries, and an entry must fit into one shard.
const LARGE_ENTRY_BYTES: usize = 64 * 1024;

/// Returns the memory that these texts take together.
pub fn text_bytes<T: AsRef<str>>(texts: impl IntoIterator<Item = T>) -> usize {
    texts.into_iter().map(|text| text.as_ref().len() + TEXT_OVERHEAD_BYTES).sum()
}

/// A cache whose entries together stay below a number of bytes.
pub struct ByteCache<K, V>(Cache<K, (V, usize), StatedSize>);

#[derive(Clone)]
struct StatedSize;

impl<K, V> Weighter<K, (V, usize)> for StatedSize {
    fn weight(&self, _: &K, entry: &(V, usize)) -> u64 {
        (entry.1 + ENTRY_OVERHEAD_BYTES) as u64
    }
}

impl<K: Eq + Hash, V: Clone> ByteCache<K, V> {
    pub fn new(bytes: usize) -> Self {
        Self(Cache::with_weighter(bytes / LARGE_ENTRY_BYTES + 1, bytes as u64, StatedSize))
    }

    pub fn get<Q: Hash + Equivalent<K> + ?Sized>(&self, key: &Q) -> Option<V> {
        self.0.get(key).map(|(value, _)| value)
    }

    /// Caches a value. `bytes` is the memory that the key and the value take.
    pub fn insert(&self, key: K, value: V, bytes: usize) {
        self.0.insert(key, (value, bytes));
    }

    pub fn clear(&self) {
        self.0.clear();
    }
}

/// The sum of all [`Charge`]s that exist. It measures values that several caches and requests share, and
/// values that grow after they were cached.
#[derive(Debug, Clone, Default)]
pub struct Meter(Arc<AtomicUsize>);

impl Meter {
    pub fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub fn charge(&self, bytes: usize) -> Charge {
        let charge = Charge { meter: self.clone(), bytes: AtomicUsize::new(0) };
        charge.add(bytes);
        charge
    }
}

/// The memory of one value, which counts in a [`Meter`] until the value is dropped.
#[derive(Debug, Default)]
pub struct Charge {
    meter: Meter,
    bytes: AtomicUsize,
}

impl Charge {
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.meter.0.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.meter.0.fetch_sub(self.bytes(), Ordering::Relaxed);
    }
}
