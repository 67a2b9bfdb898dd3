//! Checks the linearizability of each secret: is there one order of all its operations that explains every answer?
//!
//! The order must agree with real time: an operation that returned before another was sent comes first. It must
//! also agree with the rules of KV version 2: versions count up by one for each write, check-and-set writes
//! only onto the version it names, a delete hides the newest version and an undelete shows it
//! again. Without versions in the history the same rules judge KV version 1. Secrets are
//! independent, so each is judged on its own: a history is linearizable if and only if each of its
//! objects is (Herlihy and Wing), and only this makes long histories feasible.
//!
//! The search is our own code, because no crate fits. `todc-utils` 0.1.1 has the same algorithm, but its last
//! release is from 2023, and it cannot be bounded. It also needs every operation to have returned, so unknown
//! outcomes would have to be tried subset by subset. `stateright` 0.31 has a tester that does not remember
//! visited states, made for the short histories of a model checker. Neither yields the contradicting
//! operations. Unknown outcomes are what makes our histories hard (`problem.rs`), and their treatment depends
//! on the rules of KV.

mod problem;
mod search;
mod shrink;
mod state;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use conclave_faults::Checker;

use self::problem::Problem;
use self::search::{SearchResult, search};
use crate::history::Operation;
use crate::register::Register;
use crate::verdict::Verdict;

/// The most places (see `search.rs`) that the search may visit for one secret. A clean history of n operations
/// needs about n.
pub const SEARCH_STEPS_MAX: u64 = 3_000_000;
/// The most violated secrets whose contradiction is shrunk and shown. The others are reported without
/// evidence.
const SHRUNK_MAX: usize = 8;
/// The most operations that are shown of one contradiction, which may still be long if shrinking used up its budget.
const SHOWN_MAX: usize = 60;

/// Judges every register.
#[must_use]
pub fn check(registers: &BTreeMap<&str, Register<'_>>) -> Verdict {
    check_within(registers, SEARCH_STEPS_MAX)
}

/// Judges every register, visiting at most `steps_max` places of the search for each.
#[must_use]
pub fn check_within(registers: &BTreeMap<&str, Register<'_>>, steps_max: u64) -> Verdict {
    let mut verdict = Verdict::new(Checker::Linearizability.name());
    for register in registers.values() {
        if let Some(value) = register.ambiguous {
            verdict.undecided(register.key, format!("the value {value} was written by more than one write"));
            continue;
        }

        let problem = Problem::of(register);
        verdict.checked += problem.steps.len();
        match search(&problem, steps_max).0 {
            SearchResult::Order => {}
            SearchResult::Exhausted => {
                verdict
                    .undecided(register.key, format!("no order was found or excluded in {steps_max} steps"));
            }
            SearchResult::NoOrder => {
                let (reason, shown) = match verdict.violations.len() {
                    0..SHRUNK_MAX => explanation(register),
                    _ => ("no order explains the answers".to_owned(), Vec::new()),
                };
                verdict.violated(register.key, reason, shown);
            }
        }
    }
    verdict
}

/// Returns a reason and the contradicting operations for a register that has no valid order.
fn explanation<'h>(register: &Register<'h>) -> (String, Vec<&'h Operation>) {
    let mut shown = shrink::contradiction(register);
    let found = shown.len();
    if found <= SHOWN_MAX {
        return ("no order explains these answers, whatever became of all else".to_owned(), shown);
    }

    shown.sort_by_key(|operation| operation.returned_us);
    let reason = format!("no order explains {found} answers, of which these are the last");
    (reason, shown.split_off(found - SHOWN_MAX))
}
