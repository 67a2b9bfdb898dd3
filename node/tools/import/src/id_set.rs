//! A set for very many IDs.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, Hash, RandomState};

/// A set of IDs that saves memory by keeping only a 64-bit hash of each.
#[derive(Default)]
pub struct IdSet {
    hasher: RandomState,
    hashes: HashSet<u64>,
}

impl IdSet {
    pub fn is_empty(&self) -> bool {
        self.hashes.is_empty()
    }

    pub fn insert(&mut self, id: impl Hash) {
        self.hashes.insert(self.hasher.hash_one(id));
    }

    pub fn contains(&self, id: impl Hash) -> bool {
        self.hashes.contains(&self.hasher.hash_one(id))
    }
}
