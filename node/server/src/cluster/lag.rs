//! How far each member is behind, from the rounds in which this node asks all for their status (`task/contact.rs`).
//!
//! A member is compared with what was committed in *earlier* rounds. So entries in transit do not count as
//! lag, and the clocks of different nodes are never compared.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::Cluster;
use crate::raft::roster::epoch::number_of;

/// The most entries in `marks`. Beyond this number, the older ones are thinned out.
const MARKS_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lag {
    /// Committed entries that the member has not applied.
    pub entries: u64,
    /// How long this node has known that the oldest of these entries is committed.
    pub time: Duration,
}

#[derive(Default)]
pub struct Lags {
    /// Committed indexes in rising order, each with the start of the round that first saw it.
    marks: Vec<(u64, Instant)>,
    /// Each member's applied index, and the lag that was computed from it.
    members: BTreeMap<u64, (u64, Lag)>,
}

impl Lags {
    /// Computes and stores the lag of a member that has applied the log up to the index `applied`.
    fn measure(&mut self, round: Instant, node_id: u64, applied: u64) {
        let lacking = &self.marks[self.marks.partition_point(|(index, _)| *index <= applied)..];
        let lag = match (lacking.first(), lacking.last()) {
            (Some((_, since)), Some((newest, _))) => {
                Lag { entries: newest - applied, time: round.duration_since(*since) }
            }
            _ => Lag::default(),
        };
        self.members.insert(node_id, (applied, lag));
    }

    /// Records that the round which began at `round` has found the index `committed` to be committed.
    fn mark(&mut self, round: Instant, committed: u64) {
        // After a promotion, the log continues from an earlier index, so drop the marks beyond `committed`.
        self.marks.retain(|(index, _)| *index <= committed);
        if self.marks.last().is_none_or(|(index, _)| *index < committed) {
            self.marks.push((committed, round));
        }

        if self.marks.len() > MARKS_MAX {
            // Drop every second mark of the older half. The first mark that a member lacks stays, so that the
            // lag of a stalled member keeps growing.
            let is_needed = |at: usize| {
                let before = self.marks[at - 1].0..self.marks[at].0;
                self.members.values().any(|(applied, _)| before.contains(applied))
            };
            let is_kept = |at: &usize| at.is_multiple_of(2) || *at > MARKS_MAX / 2 || is_needed(*at);
            self.marks = (0..self.marks.len()).filter(is_kept).map(|at| self.marks[at]).collect();
        }
    }
}

impl Cluster {
    /// Updates each member's lag. Call it after all `others` were probed, in the round that began at `round`.
    pub fn measure_lags(&self, round: Instant, others: &[u64]) {
        let own_epoch = number_of(self.raft_metrics().current_term);
        let mut committed = self.reader.durable_index();
        let mut lags = self.contacts.lags.lock();
        lags.members.retain(|node_id, _| others.contains(node_id));
        lags.measure(round, self.node_id, committed);

        for &node_id in others {
            let Some(contact) = self.contacts.get(node_id) else { continue };
            let Some((_, applied)) = contact.applied.filter(|(epoch, _)| *epoch == own_epoch) else {
                lags.members.remove(&node_id);
                continue;
            };

            // A member applies only committed entries, so it may know of more than this node does.
            if contact.is_reached() {
                committed = committed.max(applied);
            }
            if !contact.missed || contact.is_dead() {
                lags.measure(round, node_id, applied);
            } else if !contact.is_reached() {
                // Only other nodes hear the member. It may well be keeping up, so its lag is unknown.
                lags.members.remove(&node_id);
            }
        }

        lags.mark(round, committed);
    }

    /// Returns a member's lag. A dead member's lag is computed from its last answer. Returns `None` if the
    /// member has not answered this node, or if this node is cut off and so cannot know what is committed.
    pub fn member_lag(&self, node_id: u64) -> Option<Lag> {
        let (_, lag) = *self.contacts.lags.lock().members.get(&node_id)?;
        if self.is_cut_off() {
            return None;
        }
        Some(lag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One round a second, each with the committed index and that of a member. Returns its last lag in entries and seconds.
    fn after(rounds: impl IntoIterator<Item = (u64, u64)>) -> (u64, u64) {
        let (mut lags, mut round) = (Lags::default(), Instant::now());
        for (committed, applied) in rounds {
            round += Duration::from_secs(1);
            lags.measure(round, 2, applied);
            lags.mark(round, committed);
            assert!(lags.marks.len() <= MARKS_MAX);
        }
        let (_, lag) = lags.members[&2];
        (lag.entries, lag.time.as_secs())
    }

    #[test]
    fn entries_on_their_way_are_no_lag() {
        assert_eq!(after([(100, 90), (200, 190), (300, 290)]), (0, 0));
    }

    #[test]
    fn lag_counts_from_the_first_missing_entry_not_from_the_last_applied_one() {
        assert_eq!(after([(5, 5); 600].into_iter().chain([(6, 5); 3])), (1, 2));
        assert_eq!(after([(10, 0), (20, 0), (30, 0), (30, 15)]), (15, 2));
        assert_eq!(after([(10, 0), (20, 0), (20, 20)]), (0, 0));
    }

    #[test]
    fn the_lag_of_a_member_that_stands_still_outlasts_the_thinning() {
        for stuck in [0, 7, 8] {
            let rounds = (1..=5_000).map(|index: u64| (index, index.min(stuck)));
            assert_eq!(after(rounds), (4_999 - stuck, 4_999 - stuck));
        }
    }

    #[test]
    fn entries_that_a_promotion_left_behind_are_not_waited_for() {
        assert_eq!(after([(100, 50), (52, 52), (52, 52)]), (0, 0));
    }
}
