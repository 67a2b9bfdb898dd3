//! Derives a run's faults from its seed: episodes of one fault or of overlapping ones, each healed
//! at its end.

use std::time::Duration;

use serde::Serialize;

use crate::cluster::minority;
use crate::fault::{Aim, Kind, Planned};
use crate::random::Random;

/// The part of the seed's random numbers that the schedule uses.
const PART: u64 = 1;
/// How often an episode has two faults at a time, and three, in percent.
const TWO_PERCENT: u64 = 40;
const THREE_PERCENT: u64 = 10;
/// How often a fault is meant for the leader, in percent.
const LEADER_PERCENT: u64 = 65;
const LASTS_MIN: Duration = Duration::from_millis(100);
const LASTS_MAX: Duration = Duration::from_secs(6);
/// Now and then a fault lasts longer: long enough for everything that waits to give up.
const LONG_PERCENT: u64 = 5;
const LONG_MAX: Duration = Duration::from_secs(25);
const VERY_LONG_MAX: Duration = Duration::from_secs(60);
/// The time that is added to the faults that must outlast a request.
const LASTING: Duration = Duration::from_secs(10);
/// A second fault begins within this time of the first.
const STAGGER_MAX: Duration = Duration::from_secs(3);
/// The shortest and the longest time for which the cluster runs undisturbed between two episodes.
const REST_MIN: Duration = Duration::from_millis(500);
const REST_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Serialize)]
pub struct Episode {
    pub number: u64,
    pub rest_ms: u64,
    pub faults: Vec<Planned>,
}

/// An endless series of episodes. A run takes as many as it has time for.
pub struct Schedule {
    random: Random,
    kinds: Vec<Kind>,
    nodes: usize,
    all_percent: u64,
    episodes: u64,
    faults: u64,
}

impl Schedule {
    /// Creates the schedule of a seed. `kinds` must not be empty.
    pub fn new(seed: u64, nodes: usize, kinds: &[Kind]) -> Self {
        let kinds = kinds.iter().copied().filter(|kind| kind.nodes_min() <= nodes).collect();
        Self { random: Random::part(seed, PART), kinds, nodes, all_percent: 0, episodes: 0, faults: 0 }
    }

    /// Sets how often a fault that can hit all nodes does so, in percent.
    pub fn hitting_all(self, all_percent: u64) -> Self {
        Self { all_percent, ..self }
    }

    pub fn next(&mut self) -> Episode {
        let draw = self.random.below(100);
        let count = match draw {
            _ if draw < THREE_PERCENT => 3,
            _ if draw < THREE_PERCENT + TWO_PERCENT => 2,
            _ => 1,
        };

        let mut faults: Vec<Planned> = Vec::new();
        for place in 0..count {
            let fault = self.fault(place > 0);
            // A fault that hits all nodes is repeated for each node, and is alone in its episode.
            if place == 0 && self.nodes > 1 && fault.kind.can_hit_all() && fault.seed % 100 < self.all_percent
            {
                self.faults += self.nodes as u64 - 1;
                faults.extend((fault.id..=self.faults).map(|id| Planned {
                    id,
                    aim: Aim::All,
                    ..fault.clone()
                }));
                break;
            }

            // Two faults must not hold the same process.
            if faults.iter().chain([&fault]).filter(|fault| fault.kind.holds_process()).count() > self.nodes {
                continue;
            }
            let spoiled = faults.iter().chain([&fault]).filter(|fault| fault.kind.spoils_node()).count();
            if spoiled <= minority(self.nodes) && faults.iter().all(|other| fault.kind.goes_with(other.kind))
            {
                faults.push(fault);
            }
        }

        self.episodes += 1;
        let rest_ms = milliseconds(self.random.between(REST_MIN, REST_MAX));
        Episode { number: self.episodes, rest_ms, faults }
    }

    fn fault(&mut self, staggered: bool) -> Planned {
        self.faults += 1;
        let random = &mut self.random;
        let kind = self.kinds[random.index(self.kinds.len())];
        let leader = random.chance(LEADER_PERCENT) || kind.is_for_leaders() || self.nodes == 1;
        let aim = if leader { Aim::Leader } else { Aim::Follower };

        let after = if staggered { random.between(Duration::ZERO, STAGGER_MAX) } else { Duration::ZERO };
        let longest = if kind.lasts_long() { VERY_LONG_MAX } else { LONG_MAX };
        let most = if random.chance(LONG_PERCENT) { longest } else { LASTS_MAX };
        let added = if kind.is_lasting() { LASTING } else { Duration::ZERO };

        Planned {
            id: self.faults,
            kind,
            aim,
            after_ms: milliseconds(after),
            lasts_ms: milliseconds(added + random.between(LASTS_MIN, most)),
            seed: random.next(),
        }
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("all durations here are seconds")
}

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: &[Kind] = &[Kind::Kill, Kind::Pause, Kind::Isolate, Kind::Ring];

    fn text(seed: u64) -> String {
        let mut schedule = Schedule::new(seed, 3, KINDS);
        let episodes: Vec<Episode> = (0..200).map(|_| schedule.next()).collect();
        serde_json::to_string(&episodes).unwrap()
    }

    #[test]
    fn a_seed_is_a_schedule() {
        assert_eq!(text(7), text(7));
        assert_ne!(text(7), text(8));
    }

    #[test]
    fn a_fault_of_all_nodes_hits_each_once() {
        let mut schedule = Schedule::new(1, 5, &[Kind::FullDisk]).hitting_all(100);
        for _ in 0..20 {
            let mut nodes: Vec<_> = schedule.next().faults.iter().map(|fault| fault.id % 5).collect();
            nodes.sort_unstable();
            assert_eq!(nodes, [0, 1, 2, 3, 4]);
        }
    }

    #[test]
    fn what_needs_the_cluster_for_itself_is_alone() {
        let kinds = [Kind::Kill, Kind::KillAll, Kind::ClockOff, Kind::ClockJump, Kind::Restore];
        let mut schedule = Schedule::new(1, 3, &kinds);
        let episodes: Vec<Episode> = (0..400).map(|_| schedule.next()).collect();
        let together = |one: Kind, other: Kind| {
            let has = |episode: &Episode, kind| episode.faults.iter().any(|fault| fault.kind == kind);
            episodes.iter().any(|episode| has(episode, one) && has(episode, other))
        };
        assert!(together(Kind::Kill, Kind::ClockOff));
        assert!(!together(Kind::KillAll, Kind::ClockOff) && !together(Kind::ClockOff, Kind::ClockJump));
        assert!(kinds.iter().all(|kind| *kind == Kind::Restore || !together(*kind, Kind::Restore)));
        assert!(together(Kind::Restore, Kind::Restore));
    }

    #[test]
    fn no_more_nodes_lose_their_data_at_a_time_than_the_cluster_can_spare() {
        for (nodes, most) in [(3, 1), (5, 2)] {
            let mut schedule = Schedule::new(1, nodes, &[Kind::Churn, Kind::Leave, Kind::KillSnapshot]);
            assert_eq!((0..400).map(|_| schedule.next().faults.len()).max(), Some(most));
        }
    }

    #[test]
    fn every_kind_comes_and_some_overlap_but_none_that_needs_more_nodes() {
        let mut schedule = Schedule::new(1, 3, KINDS);
        let episodes: Vec<Episode> = (0..200).map(|_| schedule.next()).collect();
        let faults: Vec<&Planned> = episodes.iter().flat_map(|episode| &episode.faults).collect();
        for kind in [Kind::Kill, Kind::Pause, Kind::Isolate] {
            assert!(faults.iter().any(|fault| fault.kind == kind));
        }
        assert!(faults.iter().all(|fault| fault.kind != Kind::Ring));
        assert!(episodes.iter().any(|episode| episode.faults.len() == 2));
    }
}
