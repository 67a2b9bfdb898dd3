//! Log indexes, which only ever grow in one cluster, and begin again in the next one.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub struct Indexes {
    /// The greatest index of the run's earlier clusters.
    before: AtomicU64,
    greatest: AtomicU64,
}

impl Indexes {
    /// Returns the index as if all clusters of the run had one log.
    pub fn in_run(&self, index: u64) -> u64 {
        let index = self.before.load(Ordering::Relaxed) + index;
        self.greatest.fetch_max(index, Ordering::Relaxed);
        index
    }

    /// Notes that answers now come from another cluster. No request may be in flight during this call.
    pub fn begin_cluster(&self) {
        self.before.store(self.greatest.load(Ordering::Relaxed), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_behind_those_of_the_cluster_before() {
        let indexes = Indexes::default();
        assert_eq!([7, 5].map(|index| indexes.in_run(index)), [7, 5]);
        indexes.begin_cluster();
        assert_eq!(indexes.in_run(1), 8);
    }
}
