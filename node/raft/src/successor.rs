//! Whether another voter would be a clearly better leader than this node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_proto::peer::PingResponse;
use conclave_storage::DiskLatency;

use super::peer_health::SYNC_HUNG;
use super::peer_health::sync_of;

/// Disks that differ by less are equally good, so leadership does not move back and forth between them.
const SLOWER_TIMES: u32 = 4;

/// Why a leader hands over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// Its disk is much slower than those of a majority, or hangs.
    Disk,
    /// The successor is connected to all voters that the leader is, and to more.
    Links,
    /// The successor is in the zone that should lead, and as fit as the leader.
    Zone,
}

/// What a leader knows of the voters.
pub struct Survey {
    pub leader: u64,
    pub leaders_sync: Duration,
    pub voters: BTreeSet<u64>,
    /// The members that answer the leader.
    pub reached: BTreeMap<u64, Option<PingResponse>>,
    pub caught_up: BTreeSet<u64>,
    /// Those of the zone that should lead.
    pub preferred: BTreeSet<u64>,
}

impl Survey {
    pub fn better_leader(&self) -> Option<(u64, Reason)> {
        let is_quicker = |report: &PingResponse| is_much_slower(self.leaders_sync, sync_of(report));
        // If the majority needs this disk anyway, an election would only add to the wait.
        let is_slow = self.reports().filter(|(_, report)| is_quicker(report)).count() > self.voters.len() / 2;
        let own_links = self.links(self.leader);
        let able = self.reports().filter(|(voter, report)| !report.sealed && self.caught_up.contains(voter));
        let mut able: Vec<_> = able.filter(|(voter, _)| self.links(*voter).is_superset(&own_links)).collect();
        able.sort_by_key(|(voter, report)| (!self.preferred.contains(voter), report.sync_ms));
        let fitter = able.iter().find_map(|&(voter, report)| {
            if is_slow && is_quicker(report) && !planted::is(Bug::SlowLeaderStays) {
                return Some((voter, Reason::Disk));
            }
            let is_better_linked =
                self.links(voter).len() > own_links.len() && !planted::is(Bug::CutLinksIgnored);
            (is_better_linked && sync_of(report) < SYNC_HUNG).then_some((voter, Reason::Links))
        });
        if fitter.is_some() || self.preferred.contains(&self.leader) {
            return fitter;
        }
        let preferred = able
            .iter()
            .find(|(voter, report)| self.preferred.contains(voter) && self.would_stay(sync_of(report)));
        preferred.map(|(voter, _)| (*voter, Reason::Zone))
    }

    /// Whether a leader with such a disk would not hand over again.
    fn would_stay(&self, sync: Duration) -> bool {
        let all = self.reports().map(|(_, report)| sync_of(report)).chain([self.leaders_sync]);
        sync < SYNC_HUNG && all.filter(|other| is_much_slower(sync, *other)).count() <= self.voters.len() / 2
    }

    fn reports(&self) -> impl Iterator<Item = (u64, &PingResponse)> {
        self.voters.iter().filter_map(|voter| Some((*voter, self.reached.get(voter)?.as_ref()?)))
    }

    /// The voters that can call `node` and be called by it, as far as the leader knows, and `node` itself.
    fn links(&self, node: u64) -> BTreeSet<u64> {
        let calls = |from: u64, to: u64| match self.reached.get(&from) {
            _ if from == self.leader => self.reached.contains_key(&to),
            Some(Some(report)) => report.reached.contains(&to),
            _ => true,
        };
        self.voters
            .iter()
            .copied()
            .filter(|voter| *voter == node || calls(node, *voter) && calls(*voter, node))
            .collect()
    }
}

pub fn is_much_slower(sync: Duration, other: Duration) -> bool {
    sync >= DiskLatency::NOTICEABLE && sync > other * SLOWER_TIMES
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Node 1 leads three. Of each other one that answers: its id, its syncs, and the nodes that answer it.
    fn survey(leaders_sync_ms: u64, others: &[(u64, u32, &[u64])]) -> Survey {
        let report = |sync_ms, reached: &[u64]| PingResponse {
            sync_ms,
            reached: reached.to_vec(),
            ..Default::default()
        };
        Survey {
            leader: 1,
            leaders_sync: Duration::from_millis(leaders_sync_ms),
            voters: [1, 2, 3].into(),
            reached: others
                .iter()
                .map(|(id, sync_ms, reached)| (*id, Some(report(*sync_ms, reached))))
                .collect(),
            caught_up: [2, 3].into(),
            preferred: BTreeSet::new(),
        }
    }

    #[test]
    fn the_preferred_zone_leads_unless_it_would_hand_over_again() {
        let better = |preferred: &[u64], sync_ms, reached: &[u64]| {
            let preferred = preferred.iter().copied().collect();
            Survey { preferred, ..survey(1, &[(2, 1, &[1, 3]), (3, sync_ms, reached)]) }.better_leader()
        };
        assert_eq!(better(&[3], 2, &[1, 2]), Some((3, Reason::Zone)));
        assert_eq!(better(&[1, 3], 1, &[1, 2]), None, "the leader is there");
        assert_eq!(better(&[3], 400, &[1, 2]), None, "a slow disk");
        assert_eq!(better(&[3], 1, &[1]), None, "a cut link");
        assert_eq!(better(&[4], 1, &[1, 2]), None, "no voter");
    }

    #[test]
    fn a_slow_leader_hands_over_only_if_a_majority_is_much_quicker() {
        let better =
            |own, second, third| survey(own, &[(2, second, &[1, 3]), (3, third, &[1, 2])]).better_leader();
        assert_eq!(better(400, 2, 2), Some((2, Reason::Disk)));
        assert_eq!(
            [better(20, 1, 1), better(700, 700, 700), better(700, 2, 700), better(400, 150, 150)],
            [None; 4]
        );
    }

    #[test]
    fn a_successor_is_unsealed_and_has_the_log() {
        let mut survey = survey(400, &[(2, 1, &[1, 3]), (3, 1, &[1, 2])]);
        survey.caught_up.remove(&2);
        assert_eq!(survey.better_leader(), Some((3, Reason::Disk)));
        survey.reached.values_mut().flatten().for_each(|report| report.sealed = true);
        assert_eq!(survey.better_leader(), None);
    }

    #[test]
    fn the_node_between_two_that_are_cut_off_from_each_other_leads() {
        assert_eq!(survey(1, &[(2, 1, &[1, 3])]).better_leader(), Some((2, Reason::Links)));
        assert_eq!(
            survey(1, &[(2, 1, &[1, 3]), (3, 1, &[2])]).better_leader(),
            Some((2, Reason::Links)),
            "one way"
        );
        assert_eq!(survey(1, &[(2, 1, &[1])]).better_leader(), None, "the third is dead");
        assert_eq!(survey(1, &[(2, 1, &[1]), (3, 1, &[1])]).better_leader(), None, "the leader is that node");
    }
}
