//! Once a revocation is acknowledged, every node refuses the token and its descendants. The same holds for a rule
//! that was removed from a policy. Rights that were not revoked, or were granted again, are not refused.
//!
//! A refusal of a token without any revocation is not judged here: its lifetime decides
//! ([`crate::token_life`]).

use conclave_faults::Checker;

use crate::history::Operation;
use crate::tokens::{Revocation, Token, TokenOutcome, Tokens, Usage};
use crate::verdict::Verdict;

const US_PER_MS: u64 = 1_000;

/// Checks every use of a token against the revocations and policy changes before it.
#[must_use]
pub fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::new(Checker::Revocation.name());
    let tokens = Tokens::of(history);
    for usage in &tokens.uses {
        let Some(ancestry) = tokens.ancestry(usage.token) else {
            verdict.undecided(usage.token, format!("its making is not in the history: {}", usage.operation));
            continue;
        };

        match (tokens.revocation_in_force(usage, &ancestry), usage.was) {
            (Some(_), TokenOutcome::Refused) => verdict.checked += 1,
            (Some(revocation), TokenOutcome::Honoured) => {
                verdict.checked += 1;
                let operations = [ancestry[0].made, revocation.by, usage.operation];
                verdict.violated(usage.token, reason(usage, &revocation), operations);
            }
            (None, was) if is_surely_good(&tokens, usage, &ancestry) => {
                verdict.checked += 1;
                if was == TokenOutcome::Refused {
                    let reason = "is refused, though it was neither revoked nor without its rule";
                    verdict.violated(usage.token, reason, [ancestry[0].made, usage.operation]);
                }
            }
            (None, _) => {}
        }
    }
    verdict
}

fn reason(usage: &Usage<'_>, revocation: &Revocation<'_>) -> String {
    let after_ms = (usage.operation.invoked_us - revocation.by.returned_us) / US_PER_MS;
    let node = usage.operation.node;
    match revocation.of {
        Some(of) if of == usage.token => {
            format!("is honoured by node {node} {after_ms} ms after it was revoked")
        }
        Some(of) => format!("is honoured by node {node} {after_ms} ms after its ancestor {of} was revoked"),
        None => format!("is honoured by node {node} {after_ms} ms after its policy lost the rule"),
    }
}

/// Returns whether the token is certainly valid although a revocation of it, of an ancestor or of its rule
/// was requested.
fn is_surely_good(tokens: &Tokens<'_>, usage: &Usage<'_>, ancestry: &[&Token<'_>]) -> bool {
    tokens.was_revocation_requested(usage, ancestry)
        && tokens.is_surely_granted(usage, ancestry)
        && ancestry.iter().all(|token| token.surely_lasts(usage.operation))
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::access::{Access, Use, Way};
    use crate::testing::{access, refused_with, unknown_access};

    fn made(ms: Range<u64>, token: &str, parent: Option<&str>) -> Operation {
        let parent = parent.map(str::to_owned);
        let (token, policy) = (token.to_owned(), "p".to_owned());
        access(ms, Access::CreateToken { token, parent, policy, ttl_ms: 60_000, role: None })
    }

    fn reading(token: &str) -> Access {
        Access::UseToken { token: token.to_owned(), what: Use::Secret }
    }

    fn revoking(token: &str) -> Access {
        Access::RevokeToken { token: token.to_owned(), way: Way::Accessor }
    }

    fn granting() -> Access {
        Access::Grant { policy: "p".to_owned() }
    }

    fn withdrawing() -> Access {
        Access::Withdraw { policy: "p".to_owned() }
    }

    /// Returns the creation of a policy with its rule, of a token, and of that token's child.
    fn begun() -> Vec<Operation> {
        vec![access(0..5, granting()), made(10..20, "t", None), made(30..40, "child", Some("t"))]
    }

    fn after_begin(more: &[Operation]) -> Verdict {
        check(&[&begun(), more].concat())
    }

    #[track_caller]
    fn expect(more: &[Operation], violations: usize) {
        let verdict = after_begin(more);
        assert_eq!((verdict.violations.len(), verdict.undecided.len()), (violations, 0), "{verdict:#?}");
    }

    #[test]
    fn what_was_revoked_is_honoured_nowhere() {
        let revoked = access(50..60, revoking("t"));
        expect(&[revoked.clone(), refused_with(403, 70..80, reading("t"))], 0);
        expect(&[revoked.clone(), access(70..80, reading("t"))], 1);
        // A read that was sent before the revocation was acknowledged may have come first.
        expect(&[revoked.clone(), access(55..80, reading("t"))], 0);
        // Without an acknowledgement, the revocation need not hold.
        expect(&[unknown_access(50..60, revoking("t")), access(70..80, reading("t"))], 0);
        // A revoked token can neither renew itself nor create other tokens.
        expect(&[revoked.clone(), access(70..80, Access::RenewToken { token: "t".to_owned() })], 1);
        expect(&[revoked, made(70..80, "late", Some("t"))], 1);
    }

    #[test]
    fn a_parent_takes_its_children_with_it_and_no_child_its_parent() {
        let told = after_begin(&[access(50..60, revoking("t")), access(70..80, reading("child"))]);
        assert!(told.violations[0].reason.contains("10 ms after its ancestor t was revoked"), "{told:#?}");
        let revoked = access(50..60, revoking("child"));
        expect(&[revoked.clone(), access(70..80, reading("t"))], 0);
        expect(&[revoked.clone(), access(70..80, reading("child"))], 1);
        expect(&[revoked, refused_with(403, 70..80, reading("child"))], 0);
    }

    #[test]
    fn revoking_all_leases_of_a_role_ends_what_it_had_made_and_nothing_later() {
        let made = |ms: Range<u64>, token: &str| {
            let (token, policy, role) = (token.to_owned(), "p".to_owned(), Some("r".to_owned()));
            access(ms, Access::CreateToken { token, parent: None, policy, ttl_ms: 60_000, role })
        };
        let all = || Access::RevokeLeases { role: "r".to_owned() };
        let (before, meanwhile, later) =
            (made(40..45, "before"), made(48..55, "meanwhile"), made(65..68, "later"));
        let revoked = [before.clone(), meanwhile, later.clone(), access(50..60, all())];
        let then = |more: Operation| [&revoked[..], &[more]].concat();
        expect(&then(access(70..80, reading("before"))), 1);
        expect(&then(refused_with(403, 70..80, reading("before"))), 0);
        expect(&then(access(70..80, reading("meanwhile"))), 0);
        expect(&then(refused_with(403, 70..80, reading("meanwhile"))), 0);
        expect(&then(access(70..80, reading("later"))), 0);
        expect(&then(access(70..80, reading("t"))), 0);
        // The lease behaves like the token: after a revocation, no lookup may find it.
        let lease = |token: &str| Access::UseToken { token: token.to_owned(), what: Use::Lease };
        expect(&then(access(70..80, lease("before"))), 1);
        // An unknown revocation may take effect at any time, also on tokens that are made later.
        let unsure = [before, later, unknown_access(50..60, all())];
        for token in ["before", "later"] {
            expect(&[&unsure[..], &[refused_with(403, 70..80, reading(token))]].concat(), 0);
            expect(&[&unsure[..], &[access(70..80, reading(token))]].concat(), 0);
        }
    }

    #[test]
    fn a_rule_that_was_taken_away_opens_nothing_until_it_is_given_back() {
        let taken = access(50..60, withdrawing());
        expect(&[taken.clone(), access(70..80, reading("child"))], 1);
        expect(&[taken.clone(), refused_with(403, 70..80, reading("t"))], 0);
        // The token may still look itself up.
        let itself = Access::UseToken { token: "t".to_owned(), what: Use::Itself };
        expect(&[taken.clone(), access(70..80, itself)], 0);
        // The rule may have been given back meanwhile.
        expect(&[taken.clone(), unknown_access(62..65, granting()), access(70..80, reading("t"))], 0);
        expect(&[taken.clone(), access(75..90, granting()), access(70..80, reading("t"))], 0);
        let back = access(62..65, granting());
        expect(&[taken.clone(), back.clone(), access(70..80, reading("t"))], 0);
        expect(&[taken, back, refused_with(403, 70..80, reading("t"))], 1);
    }

    #[test]
    fn what_was_given_back_may_have_been_taken_away_again() {
        let history = [access(50..60, withdrawing()), access(62..65, granting())];
        let refused = refused_with(403, 70..80, reading("t"));
        for again in [unknown_access(66..67, withdrawing()), access(64..90, withdrawing())] {
            expect(&[&history[..], &[again, refused.clone()]].concat(), 0);
        }
        expect(&[&history[..], &[refused_with(503, 66..67, withdrawing()), refused]].concat(), 1);
    }

    #[test]
    fn the_servers_own_trouble_is_no_refusal() {
        let revoked_nothing = refused_with(503, 50..60, revoking("t"));
        expect(&[revoked_nothing, access(70..80, reading("t"))], 0);
        expect(&[access(50..60, withdrawing()), refused_with(503, 70..80, reading("t"))], 0);
    }

    #[test]
    fn a_token_that_came_from_nowhere_is_no_evidence() {
        assert_eq!(after_begin(&[access(70..80, reading("other"))]).undecided.len(), 1);
        assert_eq!(after_begin(&[made(70..80, "c", Some("other"))]).undecided.len(), 1);
    }

    #[test]
    fn what_was_held_against_the_rule_is_counted() {
        assert_eq!(after_begin(&[access(50..60, reading("t"))]).checked, 0);
        let revoked = [access(50..60, revoking("t")), refused_with(403, 70..80, reading("child"))];
        assert_eq!(after_begin(&revoked).checked, 1);
    }
}
