//! The batches that a leader has accepted from other nodes, so that it appends none twice.
//!
//! Keeping them in memory is enough: a batch is valid in one term, and a leader that restarts needs a new
//! term.

use std::collections::{BTreeMap, BTreeSet};

use conclave_proto::log::Txn;

/// The number of batches that are remembered for each proposer. A batch that arrives after this many later ones
/// counts as a duplicate. It is not appended, and its proposer may never learn an outcome.
const BATCHES_KEPT: usize = 4096;

#[derive(Default)]
pub struct DuplicateFilter {
    term: u64,
    /// For each proposer, the numbers of the first transactions of its batches.
    accepted: BTreeMap<u64, BTreeSet<u64>>,
}

impl DuplicateFilter {
    /// Records the batch that begins with `first`. Returns whether it is certainly new.
    pub fn insert(&mut self, term: u64, first: &Txn) -> bool {
        // Only the batches of the newest term are remembered.
        if term < self.term {
            return false;
        }
        if term > self.term {
            *self = Self { term, accepted: BTreeMap::new() };
        }

        let numbers = self.accepted.entry(first.proposer).or_default();
        let is_unseen = numbers.insert(first.number);

        // A batch that is older than all remembered ones may have been accepted and forgotten.
        let forgotten = if numbers.len() > BATCHES_KEPT { numbers.pop_first() } else { None };
        is_unseen && forgotten != Some(first.number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_batch_is_new_twice_even_after_it_was_forgotten() {
        let mut filter = DuplicateFilter::default();
        let mut is_new =
            |term, proposer, number| filter.insert(term, &Txn { proposer, number, ..Txn::default() });
        assert!(is_new(1, 7, 2) && is_new(1, 7, 1), "batches overtake each other");
        let last = 2 * BATCHES_KEPT as u64;
        assert!((3..=last).all(|number| is_new(1, 7, number)));
        assert!(!(1..=last).any(|number| is_new(1, 7, number)));
        assert!(is_new(1, 8, 1), "another proposer");
        assert!(is_new(2, 8, 2) && !is_new(1, 8, 1));
    }
}
