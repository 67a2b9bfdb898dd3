//! A JWT login mount accepts the tokens that were signed with its trusted key, and no others. Once a change of
//! the key is acknowledged, this holds for the new key at every node.

use std::collections::BTreeMap;

use conclave_faults::Checker;

use crate::access::Access;
use crate::history::{Action, Operation, Outcome};
use crate::tokens::{TokenOutcome, surely, token_outcome};
use crate::verdict::Verdict;

#[derive(Default)]
struct Mount<'h> {
    /// The keys that the mount was told to trust, without the changes that certainly had no effect.
    told: Vec<(u64, &'h Operation)>,
    /// The logins, each with the key that signed its token.
    logins: Vec<(u64, &'h Operation)>,
}

/// Checks every login with a signed token against the keys that its mount was told to trust.
#[must_use]
pub fn check(history: &[Operation]) -> Verdict {
    let mut verdict = Verdict::new(Checker::SignedLogin.name());
    let mut mounts: BTreeMap<&str, Mount<'_>> = BTreeMap::new();
    for operation in history {
        match &operation.action {
            Action::Access(Access::Trust { mount, key })
                if !matches!(operation.outcome, Outcome::Failed { .. }) =>
            {
                mounts.entry(mount).or_default().told.push((*key, operation));
            }
            Action::Access(Access::SignedLogin { mount, key }) => {
                mounts.entry(mount).or_default().logins.push((*key, operation));
            }
            _ => {}
        }
    }

    for (name, mount) in &mounts {
        for (key, login) in &mount.logins {
            mount.judge(name, *key, login, &mut verdict);
        }
    }
    verdict
}

impl<'h> Mount<'h> {
    fn judge(&self, name: &str, key: u64, login: &'h Operation, verdict: &mut Verdict) {
        let Some(was) = token_outcome(login) else { return };
        let (same, others): (Vec<_>, Vec<_>) = self.told.iter().partition(|(told, _)| *told == key);
        let operations = |told: Vec<&(u64, &'h Operation)>| -> Vec<&'h Operation> {
            told.into_iter().map(|(_, operation)| *operation).collect()
        };
        let (same, others) = (operations(same), operations(others));

        // The key was certainly replaced, or is certainly trusted, or was never configured before the login.
        let replaced_by = surely(&others, &same, login);
        let trusted_by = surely(&same, &others, login);
        let was_never_trusted = !same.iter().any(|told| told.invoked_us <= login.returned_us);

        verdict.checked += usize::from(replaced_by.is_some() || trusted_by.is_some() || was_never_trusted);
        match was {
            TokenOutcome::Honoured if replaced_by.is_some() || was_never_trusted => {
                let reason = format!("accepts a token signed with key {key}, which it must not trust");
                verdict.violated(name, reason, replaced_by.into_iter().chain([login]));
            }
            TokenOutcome::Refused if trusted_by.is_some() => {
                let reason = format!("refuses a token signed with key {key}, which it must trust");
                verdict.violated(name, reason, trusted_by.into_iter().chain([login]));
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{access, refused_with, unknown_access};

    fn trusting(key: u64) -> Access {
        Access::Trust { mount: "m".to_owned(), key }
    }

    fn coming(key: u64) -> Access {
        Access::SignedLogin { mount: "m".to_owned(), key }
    }

    #[track_caller]
    fn expect(more: &[Operation], violations: usize) {
        let verdict = check(&[&[access(0..10, trusting(1))], more].concat());
        assert_eq!((verdict.violations.len(), verdict.undecided.len()), (violations, 0), "{verdict:#?}");
    }

    #[test]
    fn the_key_of_the_moment_opens_and_no_other_does() {
        expect(&[access(20..30, coming(1)), refused_with(400, 22..32, coming(2))], 0);
        expect(&[access(20..30, coming(2))], 1);
        expect(&[refused_with(400, 20..30, coming(1))], 1);
        expect(&[refused_with(503, 20..30, coming(1))], 0);
    }

    #[test]
    fn a_key_that_was_replaced_opens_nothing_any_more() {
        let replaced = access(20..30, trusting(2));
        expect(&[replaced.clone(), access(40..50, coming(1))], 1);
        expect(&[replaced.clone(), refused_with(400, 40..50, coming(1)), access(40..50, coming(2))], 0);
        expect(&[replaced.clone(), refused_with(400, 40..50, coming(2))], 1);
        // While the key is replaced, either may be the trusted one.
        expect(&[replaced.clone(), access(25..35, coming(1)), refused_with(400, 26..36, coming(2))], 0);
        expect(&[replaced.clone(), access(25..35, coming(2)), refused_with(400, 26..36, coming(1))], 0);
        // The old key may have been restored.
        expect(&[replaced, unknown_access(32..35, trusting(1)), access(40..50, coming(1))], 0);
    }

    #[test]
    fn what_is_not_known_may_have_been_done_at_any_time() {
        let unsure = unknown_access(20..30, trusting(2));
        expect(&[unsure.clone(), access(40..50, coming(1)), access(60..70, coming(2))], 0);
        expect(&[unsure, refused_with(400, 40..50, coming(1)), refused_with(400, 60..70, coming(2))], 0);
        expect(&[refused_with(503, 20..30, trusting(2)), access(40..50, coming(2))], 1);
    }
}
