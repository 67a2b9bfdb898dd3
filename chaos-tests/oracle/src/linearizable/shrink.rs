//! Shrinks the history of a register that has no valid order to the few facts that rule one out.
//!
//! A fact is an answer: what a read returned, or that a change was acknowledged. Forgetting a fact leaves a
//! weaker history, with one read less or with a change whose outcome is unknown. Each order of the stronger
//! history is also an order of the weaker one. So facts that contradict each other in the weaker history do
//! so in the whole history too, and fewer facts are easier to understand.

use super::problem::Problem;
use super::search::{SearchResult, search};
use crate::history::Operation;
use crate::register::Register;

/// The budget for one shrinking: the places that all its searches visit, plus the operations that they are
/// prepared from. When the budget is used up, the remaining facts are shown as they are.
const SHRINK_STEPS_MAX: u64 = 10_000_000;
/// The most places that a single search may visit while shrinking.
const TRIAL_STEPS_MAX: u64 = 200_000;

/// One answer, as an index into the register's `reads`, `writes` or `marks`.
#[derive(Clone, Copy)]
enum Fact {
    Read(usize),
    Write(usize),
    Mark(usize),
}

struct Shrink<'r, 'h> {
    register: &'r Register<'h>,
    /// Sorted by the time when the answer returned.
    facts: Vec<Fact>,
    steps_left: u64,
}

/// Returns the answers that contradict each other, with the writes whose values were read.
pub fn contradiction<'h>(register: &Register<'h>) -> Vec<&'h Operation> {
    let mut shrink = Shrink { register, facts: facts(register), steps_left: SHRINK_STEPS_MAX };

    // Find the shortest contradictory prefix, then its shortest contradictory suffix, and thin that out.
    let all = 0..shrink.facts.len();
    let end = shrink.boundary(all.end, |end| 0..end);
    let skipped = end - shrink.boundary(end, |length| end - length..end);
    let mut kept: Vec<Fact> = shrink.facts[skipped..end].to_vec();
    shrink.thin_out(&mut kept);
    shown(register, &kept)
}

/// Returns the linearizable reads and the acknowledged changes, in the order in which their answers returned.
fn facts(register: &Register<'_>) -> Vec<Fact> {
    let reads = register.reads.iter().enumerate().filter(|(_, read)| read.is_linearizable());
    let reads = reads.map(|(at, read)| (read.operation.returned_us, Fact::Read(at)));
    let writes = register.writes.iter().enumerate();
    let writes = writes.filter_map(|(at, write)| Some((write.acknowledged_us?, Fact::Write(at))));
    let marks = register.marks.iter().enumerate();
    let marks = marks.filter_map(|(at, mark)| Some((mark.acknowledged_us?, Fact::Mark(at))));

    let mut facts: Vec<(u64, Fact)> = reads.chain(writes).chain(marks).collect();
    facts.sort_by_key(|(returned_us, _)| *returned_us);
    facts.into_iter().map(|(_, fact)| fact).collect()
}

impl Shrink<'_, '_> {
    /// Bisects for the smallest length at which the facts in `range(length)` still contradict each other.
    /// Bisection works because adding facts never removes a contradiction.
    fn boundary(&mut self, longest: usize, range: impl Fn(usize) -> std::ops::Range<usize>) -> usize {
        let mut enough = longest;
        let mut too_few = 0;
        while enough - too_few > 1 {
            let middle = too_few + (enough - too_few) / 2;
            let facts = self.facts[range(middle)].to_vec();
            if self.contradicts(&facts) { enough = middle } else { too_few = middle }
        }
        enough
    }

    /// Removes ever smaller pieces from `kept`, as long as the remaining facts still contradict each other.
    fn thin_out(&mut self, kept: &mut Vec<Fact>) {
        let mut piece = kept.len().div_ceil(2);
        while piece > 0 && self.steps_left > 0 {
            let mut at = 0;
            while at < kept.len() && self.steps_left > 0 {
                let mut fewer = kept.clone();
                fewer.drain(at..(at + piece).min(kept.len()));
                if !fewer.is_empty() && self.contradicts(&fewer) { *kept = fewer } else { at += piece }
            }
            piece /= 2;
        }
    }

    /// Returns whether these facts alone rule out every order. A search that uses up its budget counts as no.
    fn contradicts(&mut self, facts: &[Fact]) -> bool {
        let weak = weakened(self.register, facts);
        self.steps_left = self.steps_left.saturating_sub((weak.writes.len() + weak.reads.len()) as u64);
        let budget = self.steps_left.min(TRIAL_STEPS_MAX);
        let (found, left) = search(&Problem::of(&weak), budget);
        self.steps_left -= budget - left;
        found == SearchResult::NoOrder
    }
}

/// Returns a copy of the register in which only `facts` are known.
fn weakened<'h>(register: &Register<'h>, facts: &[Fact]) -> Register<'h> {
    let mut weak = register.clone();
    for write in &mut weak.writes {
        write.acknowledged_us = None;
        write.acknowledged_version = None;
    }
    for mark in &mut weak.marks {
        mark.acknowledged_us = None;
    }
    weak.reads.clear();

    for &fact in facts {
        match fact {
            Fact::Read(at) => weak.reads.push(register.reads[at].clone()),
            Fact::Mark(at) => weak.marks[at].acknowledged_us = register.marks[at].acknowledged_us,
            Fact::Write(at) => {
                weak.writes[at].acknowledged_us = register.writes[at].acknowledged_us;
                weak.writes[at].acknowledged_version = register.writes[at].acknowledged_version;
            }
        }
    }

    weak.connect();
    weak
}

/// Returns the operations behind the facts, and the writes whose values they read.
fn shown<'h>(register: &Register<'h>, facts: &[Fact]) -> Vec<&'h Operation> {
    let mut shown = Vec::new();
    for &fact in facts {
        match fact {
            Fact::Mark(at) => shown.push(register.marks[at].operation),
            Fact::Write(at) => shown.extend(&register.writes[at].attempts),
            Fact::Read(at) => {
                let read = &register.reads[at];
                shown.push(read.operation);
                if let Some(writer) = read.value.and_then(|value| register.writer_of(value)) {
                    shown.extend(&writer.attempts);
                }
            }
        }
    }
    shown
}
