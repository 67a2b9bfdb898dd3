//! A code from a person's device is accepted only once, even if it is sent to several nodes at the same time.
//! The first request with a code must be accepted.
//!
//! Codes are numbered by their time. A code older than one that was accepted may be refused or accepted.

use std::collections::BTreeMap;

use conclave_faults::Checker;

use crate::access::Access;
use crate::history::{Action, Operation, Outcome};
use crate::tokens::{TokenOutcome, is_ok, token_outcome};
use crate::verdict::Verdict;

/// Checks each person's logins with one-time codes.
#[must_use]
pub fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::new(Checker::SecondFactor.name());
    let mut people: BTreeMap<&str, Vec<(u64, &Operation)>> = BTreeMap::new();
    for operation in history {
        if let Action::Access(Access::SecondFactor { person, code }) = &operation.action {
            people.entry(person).or_default().push((*code, operation));
        }
    }

    for (person, shown) in people {
        let mut taken: BTreeMap<u64, Vec<&Operation>> = BTreeMap::new();
        for (code, operation) in &shown {
            match token_outcome(operation) {
                Some(TokenOutcome::Honoured) => taken.entry(*code).or_default().push(operation),
                Some(TokenOutcome::Refused) => {
                    verdict.checked += 1;

                    // A refusal is right only if this code or a newer one may have been accepted before.
                    let is_used = shown.iter().any(|(other, by)| {
                        let may_be_accepted = is_ok(by) || by.outcome == Outcome::Unknown;
                        other >= code && may_be_accepted && by.invoked_us <= operation.returned_us
                    });
                    if !is_used {
                        let reason = format!("is refused with code {code}, which had not been used");
                        verdict.violated(person, reason, [*operation]);
                    }
                }
                None => {}
            }
        }

        for (code, by) in taken {
            verdict.checked += by.len();
            if by.len() > 1 {
                verdict.violated(person, format!("logged in {} times with code {code}", by.len()), by);
            }
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{access, refused_with, unknown_access};

    fn showing(code: u64) -> Access {
        Access::SecondFactor { person: "ann".to_owned(), code }
    }

    #[track_caller]
    fn expect(history: &[Operation], violations: usize) {
        let verdict = check(history);
        assert_eq!((verdict.violations.len(), verdict.undecided.len()), (violations, 0), "{verdict:#?}");
    }

    #[test]
    fn a_code_is_taken_once() {
        let first = access(0..10, showing(7));
        expect(&[first.clone(), refused_with(403, 2..12, showing(7))], 0);
        expect(&[first.clone(), access(2..12, showing(7))], 1);
        expect(&[first.clone(), access(5_000..5_010, showing(7))], 1);
        expect(&[first.clone(), access(20..30, showing(8))], 0);
        let Access::SecondFactor { code, .. } = showing(7) else { unreachable!() };
        let bob = Access::SecondFactor { person: "bob".to_owned(), code };
        expect(&[first, access(2..12, bob)], 0);
    }

    #[test]
    fn the_first_who_shows_it_comes_in() {
        expect(&[refused_with(403, 0..10, showing(7))], 1);
        expect(&[refused_with(403, 0..10, showing(7)), access(20..30, showing(7))], 1);
        // An unanswered request may have used the code; a server error has not.
        expect(&[unknown_access(0..10, showing(7)), refused_with(403, 20..30, showing(7))], 0);
        expect(&[refused_with(503, 0..10, showing(7)), refused_with(403, 20..30, showing(7))], 1);
    }

    #[test]
    fn a_later_code_may_use_up_those_before_it() {
        expect(&[access(0..10, showing(8)), refused_with(403, 20..30, showing(7))], 0);
        expect(&[access(0..10, showing(8)), access(20..30, showing(7))], 0);
        expect(&[access(0..10, showing(7)), refused_with(403, 20..30, showing(8))], 1);
    }
}
