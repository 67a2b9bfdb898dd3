//! Measures how long clients at the other nodes could not write when the leader was lost.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use conclave_oracle::history::{Action, Operation, Outcome};
use serde::Serialize;

use crate::episode::Event;
use crate::fault::{Aim, Kind};
use crate::percentiles::percentiles;
use crate::pressure::{self, Sample, Waited};

/// Upper bounds of the histogram's bars, in milliseconds.
const BARS_MS: [u64; 8] = [100, 250, 500, 750, 1000, 1500, 2000, 5000];
/// Width of the longest bar.
const BAR_WIDTH: u64 = 40;

/// A fault is alone if no other follows within this time, in microseconds.
const UNDISTURBED_US: u64 = 2_000_000;
/// Writes are acknowledged this often while nothing is broken, in microseconds.
const WRITING_US: u64 = 500_000;
/// Gaps longer than this are listed one by one with their likely cause, in milliseconds.
const LONG_MS: u64 = 2_000;

#[derive(Debug, Default, Serialize)]
pub struct Gaps {
    /// Milliseconds, by kind of fault.
    pub by_kind: BTreeMap<Kind, Vec<u64>>,
    /// The gaps that took longer than they should.
    pub long: Vec<LongGap>,
}

#[derive(Debug, Serialize)]
pub struct LongGap {
    seed: u64,
    episode: u64,
    kind: Kind,
    gap_ms: u64,
    /// How long programs waited for processors and disks around then, if the machine tells.
    waited: Option<Waited>,
}

/// For each counted fault that took the leader, the longest time without an acknowledged write at
/// the other nodes.
///
/// A fault counts if it found the cluster whole and writing, and if no other fault followed for
/// [`UNDISTURBED_US`]: neither depends on how long writes were gone. Time after the next fault
/// counts as that fault's.
pub fn gaps(seed: u64, events: &[Event], operations: &[Operation], pressure: &[Sample]) -> Gaps {
    let mut gaps = Gaps::default();
    let takes_leader = |event: &&Event| {
        event.kind.takes_leader()
            && event.aim == Aim::Leader
            && event.not_counted.is_none()
            && !event.overlapping
    };
    // The effects of an earlier fault of the episode may not be healed yet, and two of three nodes
    // are too many.
    let is_first = |event: &&Event| {
        events.iter().all(|other| other.episode != event.episode || other.began_us >= event.began_us)
    };

    for event in events.iter().filter(takes_leader).filter(is_first) {
        let next = events.iter().map(|other| other.began_us).filter(|began| *began > event.began_us).min();
        if next.is_some_and(|next| next < event.began_us + UNDISTURBED_US) {
            continue;
        }

        let until = next.map_or(event.healed_us, |next| next.min(event.healed_us));
        let node = u32::try_from(event.node).unwrap_or(u32::MAX);
        let mut acknowledged: Vec<u64> = operations
            .iter()
            .filter(|operation| {
                operation.node != node
                    && matches!(operation.action, Action::Write { .. })
                    && matches!(operation.outcome, Outcome::Ok(_))
            })
            .map(|operation| operation.returned_us)
            .collect();
        acknowledged.sort_unstable();

        if was_writing(&acknowledged, event.began_us) {
            let (from, gap) = longest(&acknowledged, event.began_us, until);
            let gap_ms = gap / 1000;
            gaps.by_kind.entry(event.kind).or_default().push(gap_ms);
            if gap_ms > LONG_MS {
                let waited = pressure::around(pressure, (from, from + gap));
                gaps.long.push(LongGap { seed, episode: event.episode, kind: event.kind, gap_ms, waited });
            }
        }
    }
    gaps
}

/// Whether a write was acknowledged shortly before.
fn was_writing(times: &[u64], at: u64) -> bool {
    times.iter().any(|time| (at.saturating_sub(WRITING_US)..=at).contains(time))
}

/// Returns the start and the length of the longest gap from `from` to the last of the `times` up to `until`.
/// Without any such time, the gap lasts until `until`.
fn longest(times: &[u64], from: u64, until: u64) -> (u64, u64) {
    let mut within: Vec<u64> = times.iter().copied().filter(|time| (from..=until).contains(time)).collect();
    if within.is_empty() {
        return (from, until - from);
    }
    within.insert(0, from);
    within
        .windows(2)
        .map(|pair| (pair[0], pair[1] - pair[0]))
        .max_by_key(|(_, gap)| *gap)
        .unwrap_or((from, 0))
}

impl Gaps {
    pub fn add(&mut self, other: Self) {
        for (kind, gaps) in other.by_kind {
            self.by_kind.entry(kind).or_default().extend(gaps);
        }
        self.long.extend(other.long);
    }

    pub fn write_markdown(&self, text: &mut String) -> std::fmt::Result {
        writeln!(
            text,
            "| leader lost by | times | writes back: p50 ms | p99 ms | max ms |\n|---|---|---|---|---|"
        )?;
        for (kind, gaps) in &self.by_kind {
            let (p50, p99, max) = percentiles(gaps);
            writeln!(text, "| {kind:?} | {} | {p50} | {p99} | {max} |", gaps.len())?;
        }

        for (kind, gaps) in &self.by_kind {
            writeln!(text, "\n```text\n{kind:?}: writes gone for so long")?;
            picture(gaps, text)?;
            writeln!(text, "```")?;
        }

        writeln!(text)?;
        for LongGap { seed, episode, kind, gap_ms, waited } in &self.long {
            write!(
                text,
                "- seed {seed}, episode {episode}: {kind:?} of the leader, writes gone for {gap_ms} ms"
            )?;
            if let Some(Waited { for_processor, for_disk }) = waited {
                write!(
                    text,
                    "; meanwhile programs waited for a processor for {for_processor} % of the time, for a disk for {for_disk} %"
                )?;
            }
            writeln!(text)?;
        }
        writeln!(text)
    }
}

/// Writes a histogram of the gaps.
fn picture(gaps: &[u64], text: &mut String) -> std::fmt::Result {
    let mut counts = [0; BARS_MS.len() + 1];
    for gap in gaps {
        counts[BARS_MS.iter().position(|bound| gap <= bound).unwrap_or(BARS_MS.len())] += 1;
    }

    let most = counts.iter().copied().max().unwrap_or(0).max(1);
    for (place, count) in counts.iter().enumerate() {
        let label = BARS_MS.get(place).map_or_else(|| "above".to_owned(), |bound| format!("<= {bound} ms"));
        let width = usize::try_from(count * BAR_WIDTH / most).unwrap_or(0);
        writeln!(text, "{label:>10} {count:>5} {}", "#".repeat(width))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use conclave_oracle::history::Answer;

    use super::*;

    #[test]
    fn the_gap_is_the_longest_within_the_faults_own_time() {
        // Time before the fault belongs to an earlier one, and time after the next fault to that one.
        assert_eq!(longest(&[0, 900, 1000, 1500, 1510, 9000], 950, 2000), (1000, 500));
        assert_eq!(longest(&[0, 1700, 9000], 1000, 2000), (1000, 700));
        // Writes that do not come back are gone all the time.
        assert_eq!(longest(&[0, 1], 5, 60), (5, 55));
    }

    #[test]
    fn a_fault_that_follows_another_in_its_episode_is_no_failover_of_its_own() {
        let kill = |episode, began_us: u64| Event {
            episode,
            healed_us: began_us + 9_000_000,
            ..Event::example(Kind::Kill, began_us, began_us + 1)
        };
        let write = |returned_us| Operation {
            client: 0,
            node: 1,
            invoked_us: returned_us,
            returned_us,
            action: Action::Write { key: "k".to_owned(), value: 1, cas: None, idempotency_key: None },
            outcome: Outcome::Ok(Answer::default()),
        };
        let operations: Vec<Operation> = (0..400).map(|tick| write(tick * 100_000)).collect();
        let of = |events: &[Event]| {
            gaps(7, events, &operations, &[]).by_kind.remove(&Kind::Kill).map(|gaps| gaps.len())
        };
        assert_eq!(of(&[kill(1, 1_000_000), kill(1, 11_000_000)]), Some(1));
        assert_eq!(of(&[kill(1, 1_000_000), kill(2, 11_000_000)]), Some(2));
    }

    #[test]
    fn a_cluster_that_did_not_write_was_not_stopped_by_the_fault() {
        assert!(was_writing(&[100, 5_000_000], 400_000));
        assert!(!was_writing(&[100, 5_000_000], 700_000));
    }

    #[test]
    fn a_picture_has_a_bar_for_each_span() {
        let mut text = String::new();
        picture(&[90, 100, 101, 9000], &mut text).unwrap();
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        assert_eq!(lines.len(), BARS_MS.len() + 1);
        assert_eq!(lines[0], format!("<= 100 ms     2 {}", "#".repeat(40)));
        assert_eq!(lines[1], format!("<= 250 ms     1 {}", "#".repeat(20)));
        assert_eq!(lines[8], format!("above     1 {}", "#".repeat(20)));
    }
}
