//! Judges the modest clients' requests, and counts how many could be judged.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::{Duration, Instant};

use conclave_faults::Checker;
use conclave_oracle::availability::{Effect, bound};
use conclave_stress::client::{Attempt, PATIENCE};
use serde::Serialize;

use super::stalls::{STARVED, Sample, allowance};
use crate::episode::Event;
use crate::node::name;

/// What the modest clients and the watcher of stalls have recorded during a run.
pub struct Seen {
    pub nodes: usize,
    /// The moment from which the times of events count.
    pub began: Instant,
    /// All requests, the earliest first, each with the node that was asked.
    pub attempts: Vec<(usize, Attempt)>,
    pub stalls: Vec<Sample>,
}

#[derive(Debug, Default, Serialize)]
pub struct Availability {
    all: Counts,
    /// A request that met two faults counts for both.
    by_fault: BTreeMap<String, Counts>,
}

#[derive(Debug, Default, Clone, Copy, Serialize)]
struct Counts {
    judged: u64,
    /// The number of judged requests that failed or were late.
    missed: u64,
    longest_ms: u128,
    /// The number of requests that were not judged because their node was in no working majority.
    without_majority: u64,
    /// The number of requests that were not judged because the machine stalled for too long.
    starved: u64,
}

impl Seen {
    /// Judges each request, and returns the counts and one violation for each episode in which requests
    /// failed or were late.
    pub fn judge(&self, events: &[Event]) -> (Availability, Vec<String>) {
        let mut availability = Availability::default();
        let mut misses: BTreeMap<u64, Vec<String>> = BTreeMap::new();
        let at = |us| self.began + Duration::from_micros(us);

        // Requests after the last recorded fault are not judged. They may have met faults that leave no event: an
        // episode that broke off, or crashes at fail points.
        let known_until = at(events.last().map_or(0, |event| event.healed_us));
        for (node, attempt) in &self.attempts {
            let answered = attempt.sent + attempt.waited;
            if answered > known_until {
                continue;
            }

            let begun = events.iter().filter(|event| at(event.began_us) <= answered);
            // A fault counts until the cluster has healed, because a restarted node may not have caught up.
            let met: Vec<&Event> =
                begun.clone().filter(|event| attempt.sent <= at(event.healed_us)).collect();
            let effects: Vec<&[Effect]> = met.iter().map(|event| event.effects.as_slice()).collect();
            let bound = bound(self.nodes, *node, &effects);

            // Stalls after the request was overdue do not count. Otherwise, the longer a request hung, the more
            // stalls would excuse it.
            let overdue = attempt.sent + bound.unwrap_or_default() + STARVED;
            let machine = allowance(&self.stalls, attempt.sent, answered.min(overdue));

            let mut counts = Counts::default();
            match bound {
                None => counts.without_majority = 1,
                Some(_) if machine >= STARVED => counts.starved = 1,
                Some(bound) => {
                    counts.judged = 1;
                    counts.longest_ms = attempt.waited.as_millis();
                    if attempt.failure.is_some() || attempt.waited > bound + machine {
                        counts.missed = 1;
                        let episode = begun.map(|event| event.episode).max().unwrap_or(0);
                        let miss = self.describe(*node, attempt, &met, bound, machine);
                        misses.entry(episode).or_default().push(miss);
                    }
                }
            }

            availability.all.add(counts);
            for event in met {
                availability.by_fault.entry(event.kind.name()).or_default().add(counts);
            }
        }

        let violations = misses.iter().map(|(episode, all)| {
            format!(
                "{}: episode {episode}: {} requests failed or were late. The first: {}",
                Checker::Availability,
                all.len(),
                all[0]
            )
        });
        (availability, violations.collect())
    }

    /// Describes a request that failed or was late. The times of the faults are relative to when it was sent.
    fn describe(
        &self,
        node: usize,
        attempt: &Attempt,
        met: &[&Event],
        bound: Duration,
        machine: Duration,
    ) -> String {
        let since = |us| Duration::from_micros(us).as_secs_f64() - (attempt.sent - self.began).as_secs_f64();
        let faults = met.iter().map(|event| {
            let Event { kind, aim, effects, .. } = event;
            let began = since(event.began_us);
            let ended = since(event.ended_us);
            format!(
                "{} of {} ({aim:?}) from {began:+.1} to {ended:+.1} s {effects:?}",
                kind.name(),
                name(event.node)
            )
        });

        format!(
            "{:?} at {}, sent {:.3}, took {:.1?} (bound {:.1?}, and {machine:.1?} for the machine): {}. Faults, with n1 as 0: {}",
            attempt.request,
            name(node),
            jiff::Timestamp::now() - attempt.sent.elapsed(),
            attempt.waited,
            bound.min(PATIENCE),
            attempt.failure.as_deref().unwrap_or("served"),
            if met.is_empty() { "none".to_owned() } else { faults.collect::<Vec<_>>().join("; ") },
        )
    }
}

impl Counts {
    fn add(&mut self, other: Self) {
        self.judged += other.judged;
        self.missed += other.missed;
        self.longest_ms = self.longest_ms.max(other.longest_ms);
        self.without_majority += other.without_majority;
        self.starved += other.starved;
    }
}

impl Availability {
    pub fn is_mostly_starved(&self) -> bool {
        self.all.starved > self.all.judged
    }

    pub fn add(&mut self, other: Self) {
        self.all.add(other.all);
        for (kind, counts) in other.by_fault {
            self.by_fault.entry(kind).or_default().add(counts);
        }
    }

    pub fn write_markdown(&self, text: &mut String) -> std::fmt::Result {
        writeln!(
            text,
            "| modest requests during | judged | failed or late | longest, ms | not judged: node in no working majority \
             | not judged: machine starved |\n|---|---|---|---|---|---|"
        )?;
        let by_fault = self.by_fault.iter().map(|(kind, counts)| (kind.as_str(), counts));
        for (during, counts) in by_fault.chain([("the whole run", &self.all)]) {
            let Counts { judged, missed, longest_ms, without_majority, starved } = counts;
            writeln!(
                text,
                "| {during} | {judged} | {missed} | {longest_ms} | {without_majority} | {starved} |"
            )?;
        }
        writeln!(text)
    }
}

#[cfg(test)]
mod tests {
    use conclave_stress::client::Request;

    use super::*;
    use crate::fault::Kind;

    /// Judges one write that is sent at second 20, while n1 is dead. `stall` is a start in seconds and a length in milliseconds.
    /// Returns the numbers of violations, and of judged and starved requests.
    fn judge(
        node: usize,
        waited_ms: u64,
        fails: bool,
        stall: (u64, u64),
        runnable: f64,
    ) -> (usize, u64, u64) {
        let began = Instant::now();
        let at = |second| began + Duration::from_secs(second);
        let (waited, failure) = (Duration::from_millis(waited_ms), fails.then(String::new));
        let attempts = vec![(node, Attempt { request: Request::Write, sent: at(20), waited, failure })];
        let stalls = vec![Sample { began: at(stall.0), took: Duration::from_millis(stall.1), runnable }];
        let kill = Event { effects: vec![Effect::Down(0)], ..Event::example(Kind::Kill, 0, 60_000_000) };
        let (availability, violations) = Seen { nodes: 3, began, attempts, stalls }.judge(&[kill]);
        (violations.len(), availability.all.judged, availability.all.starved)
    }

    #[test]
    fn a_working_majority_must_neither_fail_nor_be_late() {
        assert_eq!(judge(1, 2_900, false, (20, 50), 1.0), (0, 1, 0));
        assert_eq!(judge(1, 3_100, false, (20, 50), 1.0), (1, 1, 0));
        assert_eq!(judge(1, 1, true, (20, 50), 1.0), (1, 1, 0));
        assert_eq!(judge(0, 1, true, (20, 50), 1.0), (0, 0, 0));
    }

    #[test]
    fn the_machine_is_blamed_only_for_what_it_took_at_that_time() {
        assert_eq!(judge(1, 3_100, false, (21, 300), 1.0), (0, 1, 0));
        assert_eq!(judge(1, 5_000, true, (21, 300), 1.0), (1, 1, 0));
        assert_eq!(judge(1, 5_000, true, (21, 2_000), 1.0), (0, 0, 1));
        assert_eq!(judge(1, 5_000, true, (21, 50), 20.0), (0, 0, 1));
        assert_eq!(judge(1, 5_000, true, (5, 2_000), 20.0), (1, 1, 0));
        assert_eq!(judge(1, 15_000, true, (30, 2_000), 20.0), (1, 1, 0));
    }
}
