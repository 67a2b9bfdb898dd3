//! Compares logs by their timelines, which say which leader wrote which entries.
//!
//! A *tenure* is the run of entries that one leader wrote in one term. If two logs have the same entry of the
//! same tenure, they are equal up to that entry.
//!
//! Raft identifies a tenure by its term and its leader. That is not enough here, because a node that was
//! restored from an older copy may lead in the same term again. So each leader also records a random nonce in
//! the log.

use conclave_proto::peer::{Tenure, Timeline};

/// The most tenures that a timeline keeps. Of older entries, nothing is known.
const TENURES_MAX: usize = 500;

/// Adds what is known of one tenure to a timeline of the same log.
pub fn extend(timeline: &mut Timeline, tenure: Tenure) {
    let tenures = &mut timeline.tenures;
    match tenures.iter_mut().find(|known| leader(known) == leader(&tenure)) {
        Some(known) => {
            known.first_index = known.first_index.min(tenure.first_index);
            known.last_index = known.last_index.max(tenure.last_index);
        }
        None => tenures.push(tenure),
    }

    // Sorting puts the oldest tenures first, and those are dropped if there are too many.
    tenures.sort_by_key(leader);
    tenures.drain(..tenures.len().saturating_sub(TENURES_MAX));
}

/// Returns an index up to which both logs are equal, or `None` if nothing is known. If a tenure has no nonce,
/// only its term and its leader are compared, as in Raft.
pub fn shared_index(ours: &Timeline, theirs: &Timeline) -> Option<u64> {
    let shared_end = |own: &Tenure| {
        let other = theirs.tenures.iter().find(|other| is_same(own, other))?;
        Some(own.last_index.min(other.last_index))
    };
    ours.tenures.iter().filter_map(shared_end).max()
}

/// As [`shared_index`], but counts only tenures whose nonces prove that they are the same.
pub fn proven_index(ours: &Timeline, theirs: &Timeline) -> Option<u64> {
    let recorded = |timeline: &Timeline| Timeline {
        tenures: timeline.tenures.iter().filter(|tenure| tenure.nonce != 0).copied().collect(),
    };
    shared_index(&recorded(ours), &recorded(theirs))
}

/// Whether the log `ours` is proven to lack the entry that the log `theirs` has at `index`.
pub fn lacks(ours: &Timeline, theirs: &Timeline, index: u64) -> bool {
    if ours.tenures.last().is_none_or(|newest| newest.last_index < index) {
        return true;
    }
    match (tenure_at(ours, index), tenure_at(theirs, index)) {
        (Some(own), Some(other)) => !is_same(own, other),
        _ => false,
    }
}

/// Returns when the newest recorded tenure up to `index` began, in Unix milliseconds. The entry at `index` is
/// no older than that. Returns 0 if no such time is recorded.
pub fn leader_began_ms(timeline: &Timeline, index: u64) -> u64 {
    let begun = timeline.tenures.iter().filter(|tenure| tenure.first_index <= index);
    begun.map(|tenure| tenure.began_ms).max().unwrap_or(0)
}

fn tenure_at(timeline: &Timeline, index: u64) -> Option<&Tenure> {
    timeline.tenures.iter().find(|tenure| (tenure.first_index..=tenure.last_index).contains(&index))
}

/// Returns the term and the node ID of the tenure's leader, by which tenures are ordered.
fn leader(tenure: &Tenure) -> (u64, u64) {
    (tenure.term, tenure.node_id)
}

/// Whether two logs mean the same tenure. A nonce of 0 is unknown, and matches any other. It is unknown, for
/// example, in a log that ends before the entry in which the leader recorded it.
fn is_same(one: &Tenure, other: &Tenure) -> bool {
    let nonces_agree = one.nonce == other.nonce || one.nonce == 0 || other.nonce == 0;
    leader(one) == leader(other) && nonces_agree
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a timeline from the term, nonce, first index and last index of each tenure.
    fn timeline(tenures: &[(u64, u64, u64, u64)]) -> Timeline {
        let mut timeline = Timeline::default();
        for &(term, nonce, first_index, last_index) in tenures {
            extend(
                &mut timeline,
                Tenure { term, node_id: 1, first_index, last_index, nonce, began_ms: term },
            );
        }
        timeline
    }

    #[test]
    fn a_term_that_is_used_again_after_a_restore_is_another_tenure() {
        let lost = timeline(&[(1, 11, 0, 50), (2, 22, 51, 90)]);
        let present = timeline(&[(1, 11, 0, 40), (2, 33, 41, 120)]);
        assert_eq!(shared_index(&lost, &present), Some(40));
        assert!(lacks(&present, &lost, 90) && lacks(&present, &lost, 41) && !lacks(&present, &lost, 40));
    }

    #[test]
    fn a_prefix_is_lacked_by_nobody_and_lacks_the_rest() {
        let older = timeline(&[(1, 11, 0, 50), (2, 0, 51, 51)]);
        let newer = timeline(&[(1, 11, 0, 50), (2, 22, 51, 60), (2, 0, 58, 90)]);
        assert_eq!(shared_index(&older, &newer), Some(51));
        assert!(!lacks(&newer, &older, 51) && lacks(&older, &newer, 52));
        assert_eq!([50, 90].map(|index| leader_began_ms(&newer, index)), [1, 2]);
    }

    #[test]
    fn a_tenure_without_a_nonce_is_no_proof() {
        let lost = timeline(&[(1, 11, 0, 60), (2, 0, 61, 150)]);
        let present = timeline(&[(1, 11, 0, 60), (2, 22, 61, 200)]);
        assert_eq!((shared_index(&lost, &present), proven_index(&lost, &present)), (Some(150), Some(60)));
    }

    #[test]
    fn forgotten_tenures_prove_nothing() {
        let old = timeline(&[(1, 11, 0, 5)]);
        let long = timeline(&Vec::from_iter((1..=600).map(|term| (term, 11, term * 10, term * 10 + 9))));
        assert_eq!(long.tenures.len(), TENURES_MAX);
        assert_eq!(shared_index(&old, &long), None);
        assert!(!lacks(&long, &old, 5));
    }
}
