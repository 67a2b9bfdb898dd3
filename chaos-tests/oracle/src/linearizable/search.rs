//! Searches for an order by the algorithm of Wing and Gong, with Lowe's improvement of remembering the visited places.
//!
//! A *place* is a set of steps already taken, together with the register's state after them. The set is
//! stored as a frontier and a short list of the steps before the frontier that were skipped. So its size
//! grows with the number of overlapping operations, not with the history. The remaining operations depend on
//! the set alone. So a place need not be tried if the same set and register were already tried with at least
//! as many unknown operations left.

use std::collections::HashMap;

use super::problem::{Problem, StepKind};
use super::state::{Content, State, Used};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SearchResult {
    /// An order explains all answers.
    Order,
    /// No order explains all answers.
    NoOrder,
    /// The budget was used up before an order was found or excluded.
    Exhausted,
}

#[derive(Debug)]
pub struct Search<'p> {
    problem: &'p Problem,
    /// For each visited place, how many unknown operations the visits had used. A visit that used at least as
    /// many of each kind as another visit is not listed.
    seen: HashMap<(StepSet, Content), Vec<Used>>,
    steps_left: u64,
}

/// A set of steps: all steps before `frontier`, except those in `skipped`.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct StepSet {
    frontier: u32,
    skipped: Vec<u32>,
}

/// The steps that can come next.
struct Next {
    /// Indexes into `Problem::steps`, the likeliest first.
    candidates: Vec<u32>,
    /// The earliest return time of the steps not taken yet. An operation that was sent later cannot come
    /// next.
    by_us: u64,
    /// The lowest version that a step not taken yet needs to find.
    needed: u64,
}

/// Searches for an order of `problem`, visiting at most `budget` places. Returns the result and the unused
/// budget.
pub fn search(problem: &Problem, budget: u64) -> (SearchResult, u64) {
    assert!(u32::try_from(problem.steps.len()).is_ok(), "a register has fewer operations than 2^32");
    let mut search = Search { problem, seen: HashMap::new(), steps_left: budget };
    let found = search.run();
    (found, search.steps_left)
}

impl Search<'_> {
    fn run(&mut self) -> SearchResult {
        let mut open = vec![(StepSet { frontier: 0, skipped: Vec::new() }, State::EMPTY)];
        let mut after = Vec::new();
        while let Some((mut taken, state)) = open.pop() {
            if self.steps_left == 0 {
                return SearchResult::Exhausted;
            }
            self.steps_left -= 1;

            let (next, state) = self.settle(&mut taken, state);
            if taken.skipped.is_empty() && taken.frontier as usize == self.problem.steps.len() {
                return SearchResult::Order;
            }
            // Versions only rise, so a state beyond the version that a remaining step needs is a dead end.
            if state.version() > next.needed || !self.visit(&taken, state) {
                continue;
            }

            let first = open.len();
            for &candidate in &next.candidates {
                let what = self.problem.steps[candidate as usize].what;
                after.clear();
                state.after(what, self.problem, next.by_us, next.needed, &mut after);
                after.retain(|reached| self.keeps_needed_value(state, reached));
                for &reached in &after {
                    let mut with = taken.clone();
                    with.take(candidate);
                    open.push((with, reached));
                }
            }

            // `open` is a stack, so reversing makes the likeliest candidate the first to be tried.
            open[first..].reverse();
        }
        SearchResult::NoOrder
    }

    /// Returns whether the move from `state` to `reached` keeps a value that is still to be read. Such a
    /// value must not be replaced, since no write writes it again, and must not be hidden for good.
    fn keeps_needed_value(&self, state: State, reached: &State) -> bool {
        let is_hidden_for_good = reached.is_deleted() && !self.problem.can_undelete;
        state.value().is_none() || (reached.value() == state.value() && !is_hidden_for_good)
    }

    /// Takes the steps that can be taken at once without ruling out any order:
    ///
    /// - A read whose answer matches the register's present state. The read changes nothing, and no step
    ///   that it overtakes had returned before the read was sent.
    /// - In a history without versions, a write whose value no read returned, if the register holds a value that
    ///   no remaining read returns. In any order that has this write later, the next change replaces its value
    ///   unread, so the write is not needed there. And here it replaces no value that a read needs.
    ///
    /// Returns the steps that can follow, and the register's state.
    fn settle(&self, taken: &mut StepSet, mut state: State) -> (Next, State) {
        if !self.problem.versioned {
            state = state.without_version();
        }

        loop {
            if state.value().is_some_and(|value| !self.is_still_read(taken, value)) {
                state = state.without_value();
            }

            let next = self.next(taken);
            let mut settled = false;
            for &candidate in &next.candidates {
                let settles = match self.problem.steps[candidate as usize].what {
                    StepKind::Read { value, version } => state.answers(value, version),
                    StepKind::Write { value: None, .. } => !self.problem.versioned && state.is_unseen(),
                    _ => false,
                };
                if settles {
                    taken.take(candidate);
                    settled = true;
                }
            }
            if !settled {
                return (next, state);
            }
        }
    }

    /// Returns whether a step that is not taken yet reads `value`.
    fn is_still_read(&self, taken: &StepSet, value: u64) -> bool {
        let steps = &self.problem.steps;
        self.problem.last_read.get(&value).is_some_and(|&last| last >= taken.frontier)
            || taken.skipped.iter().any(|&at| {
                matches!(steps[at as usize].what, StepKind::Read { value: Some(read), .. } if read == value)
            })
    }

    /// Returns the steps that real time allows to follow those in `taken`.
    fn next(&self, taken: &StepSet) -> Next {
        let steps = &self.problem.steps;
        let mut next = Next { candidates: taken.skipped.clone(), by_us: u64::MAX, needed: u64::MAX };
        for &at in &taken.skipped {
            let step = &steps[at as usize];
            next.by_us = next.by_us.min(step.returned_us);
            next.needed = next.needed.min(step.what.needs());
        }

        let mut at = taken.frontier;
        while let Some(step) = steps.get(at as usize)
            && step.invoked_us <= next.by_us
        {
            next.by_us = next.by_us.min(step.returned_us);
            next.candidates.push(at);
            at += 1;
        }

        next.needed = next.needed.min(self.problem.needed_from[taken.frontier as usize]);
        next.candidates.retain(|&at| steps[at as usize].invoked_us <= next.by_us);
        // The step that returned first is the likeliest to have been first.
        next.candidates.sort_by_key(|&at| steps[at as usize].returned_us);
        next
    }

    /// Records a visit to a place. Returns false if the place was already reached with no more unknown
    /// operations used.
    fn visit(&mut self, taken: &StepSet, state: State) -> bool {
        let seen = self.seen.entry((taken.clone(), state.register)).or_default();
        if seen.iter().any(|used| used.at_most(&state.used)) {
            return false;
        }

        seen.retain(|used| !state.used.at_most(used));
        seen.push(state.used);
        true
    }
}

impl StepSet {
    fn take(&mut self, step: u32) {
        if step < self.frontier {
            self.skipped.retain(|&skipped| skipped != step);
        } else {
            self.skipped.extend(self.frontier..step);
            self.frontier = step + 1;
        }
    }
}
