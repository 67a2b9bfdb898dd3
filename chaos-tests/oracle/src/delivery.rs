//! Judges what an agent has delivered to an application, by samples of its files.
//!
//! Two rules hold:
//!
//! - While the cluster serves, the application has a credential that works. After a revocation, a restore or a new
//!   version, the agent has [`GRACE_US`] to deliver one; time in which the cluster does not serve is not counted.
//! - While the agent's cache may serve a credential, the credential's file exists. After a restart that has lost the files,
//!   the agent has [`CACHE_GRACE_US`] to write them, with or without a cluster.
//!
//! Both grace periods are several times what an agent should need, because a chaos run keeps the machine busy.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

pub const GRACE_US: u64 = 20_000_000;
pub const CACHE_GRACE_US: u64 = 10_000_000;
/// A gap between two samples counts for at most this time, because the whole machine may have stalled.
const STEP_MAX_US: u64 = 2_000_000;
const US_PER_S: u64 = 1_000_000;

/// The files that an agent writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Credential {
    /// The agent's own token, in its sink.
    Token,
    /// A KV secret. The delivered value is dead once the secret has another value.
    Secret,
    DatabaseUser,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Validity {
    Alive,
    Dead,
    /// No server could be asked, or nothing has been delivered yet.
    Unknown,
}

/// One observation of one file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Sample {
    pub at_us: u64,
    pub credential: Credential,
    pub is_there: bool,
    /// Validity of the file's content. If the file is missing, the validity of its last content.
    pub validity: Validity,
    /// Whether the cluster was issuing this kind of credential to clients at that time.
    pub cluster_serves: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rule {
    /// While the cluster serves, the credential must work.
    Works,
    /// While the agent's cache may serve the credential, its file must exist.
    FromCache,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Violation {
    pub rule: Rule,
    pub credential: Credential,
    pub since_us: u64,
}

/// What the samples of one agent show.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub violations: Vec<Violation>,
    /// For each recovery of a credential, how long the cluster had been serving while the credential was
    /// unusable.
    pub recoveries_us: Vec<u64>,
    /// For each time that a file came back while the cluster did not serve, how long that took.
    pub from_cache_us: Vec<u64>,
}

/// A period in which the application lacks a file, or a credential that works.
#[derive(Clone, Copy)]
struct Outage {
    since_us: u64,
    /// The part of the outage that counts against the grace period.
    counted_us: u64,
}

/// What is known of one credential.
#[derive(Default)]
struct State {
    last: Option<Sample>,
    /// Whether the credential was alive in the last sample whose validity was known.
    was_alive: bool,
    /// The current outage under [`Rule::Works`].
    unusable: Option<Outage>,
    /// The current outage under [`Rule::FromCache`].
    missing: Option<Outage>,
}

/// Extends the outage by `step_us`, or starts one if there is none. Returns the outage's start exactly once,
/// when the outage first exceeds the grace period.
fn prolong(outage: &mut Option<Outage>, now_us: u64, step_us: u64, grace_us: u64) -> Option<u64> {
    let Some(Outage { since_us, counted_us }) = outage else {
        *outage = Some(Outage { since_us: now_us, counted_us: 0 });
        return None;
    };

    let was_within = *counted_us <= grace_us;
    *counted_us += step_us;
    (was_within && *counted_us > grace_us).then_some(*since_us)
}

/// Judges the samples of one agent, which must be sorted by time.
#[must_use]
pub fn judge(samples: &[Sample]) -> Verdict {
    let mut verdict = Verdict::default();
    let mut states = BTreeMap::<Credential, State>::new();
    for &sample in samples {
        let Sample { at_us, credential, is_there, validity, cluster_serves } = sample;
        let has_login = states.get(&Credential::Token).is_some_and(|token| token.was_alive);
        let state = states.entry(credential).or_default();
        let last = state.last.replace(sample);
        let step_us = last.map_or(0, |last| at_us.saturating_sub(last.at_us).min(STEP_MAX_US));
        if validity != Validity::Unknown {
            state.was_alive = validity == Validity::Alive;
        }
        let mut violated = |rule, since_us| verdict.violations.push(Violation { rule, credential, since_us });

        // First rule: while the cluster serves, the credential must work.
        if is_there && validity == Validity::Alive {
            if let Some(outage) = state.unusable.take() {
                verdict.recoveries_us.push(outage.counted_us);
            }
        } else if !is_there || validity == Validity::Dead {
            let served = cluster_serves && last.is_some_and(|last| last.cluster_serves);
            let served_us = if served { step_us } else { 0 };
            if let Some(since_us) = prolong(&mut state.unusable, at_us, served_us, GRACE_US) {
                violated(Rule::Works, since_us);
            }
        }

        // Second rule: while the cache may serve, the file must exist. The cache serves no credential that
        // has ended, and nothing once the agent's login has ended. A database user can also end while the
        // cluster is down, so an earlier sample proves nothing about it.
        let cache_may_serve = has_login
            && match credential {
                Credential::Token => false,
                Credential::Secret => state.was_alive,
                Credential::DatabaseUser => validity == Validity::Alive,
            };
        if is_there {
            let ended_outage = state.missing.take();
            if !cluster_serves && let Some(outage) = ended_outage {
                verdict.from_cache_us.push(at_us.saturating_sub(outage.since_us));
            }
        } else if !cache_may_serve {
            state.missing = None;
        } else if let Some(since_us) = prolong(&mut state.missing, at_us, step_us, CACHE_GRACE_US) {
            violated(Rule::FromCache, since_us);
        }
    }
    verdict
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.credential {
            Credential::Token => "token",
            Credential::Secret => "secret",
            Credential::DatabaseUser => "database user",
        };
        write!(f, "from second {} on, the application had no {what} ", self.since_us / US_PER_S)?;
        match self.rule {
            Rule::Works => write!(f, "that works, while the cluster served for {} s", GRACE_US / US_PER_S),
            Rule::FromCache => write!(f, "for {} s, while the cache could serve", CACHE_GRACE_US / US_PER_S),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Credential::{DatabaseUser, Secret, Token};
    use super::Validity::{Alive, Dead, Unknown};
    use super::*;

    /// A length in seconds, whether the file exists, its validity, and whether the cluster serves.
    type Phase = (u64, bool, Validity, bool);
    const GOOD: Phase = (3, true, Alive, true);

    /// Returns one sample of `credential` for each second of the phases. Unless the credential is the agent's
    /// token, samples of that token are added: it is alive at first, and has the validity `token` from second 3 on.
    fn history(credential: Credential, token: Validity, phases: &[Phase]) -> Vec<Sample> {
        let seconds = phases.iter().flat_map(|phase| (0..phase.0).map(move |_| phase));
        let mut samples = Vec::new();
        for (second, &(_, is_there, validity, cluster_serves)) in (0..).zip(seconds) {
            let sample = Sample { at_us: second * US_PER_S, credential, is_there, validity, cluster_serves };
            if credential != Token {
                let validity = if second < 3 { Alive } else { token };
                samples.push(Sample {
                    credential: Token,
                    is_there: true,
                    validity,
                    cluster_serves: false,
                    ..sample
                });
            }
            samples.push(sample);
        }
        samples
    }

    fn broken(credential: Credential, phases: &[Phase]) -> Vec<Rule> {
        let violations = judge(&history(credential, Unknown, phases)).violations;
        violations.iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn a_credential_that_stays_dead_is_found_once_also_if_it_comes_back_later() {
        for credential in [Token, Secret, DatabaseUser] {
            let verdict = judge(&history(credential, Alive, &[GOOD, (90, true, Dead, true), GOOD]));
            assert_eq!(
                verdict.violations,
                [Violation { rule: Rule::Works, credential, since_us: 3 * US_PER_S }]
            );
            assert!(verdict.violations[0].to_string().starts_with("from second 3 on"));
        }
    }

    #[test]
    fn the_grace_is_exact_and_begins_anew_after_each_recovery() {
        let (within, beyond) = ((21, true, Dead, true), (22, true, Dead, true));
        let verdict = judge(&history(Token, Alive, &[GOOD, within, GOOD, within, GOOD]));
        assert_eq!((verdict.violations, verdict.recoveries_us), (Vec::new(), vec![GRACE_US; 2]));
        assert_eq!(broken(Token, &[GOOD, beyond]), [Rule::Works]);
    }

    #[test]
    fn outages_are_not_counted_and_excuse_nothing_else() {
        let dead = (15, true, Dead, true);
        for outage in [(300, true, Dead, false), (300, true, Unknown, false)] {
            assert_eq!(broken(DatabaseUser, &[GOOD, dead, outage, GOOD]), []);
            assert_eq!(broken(DatabaseUser, &[GOOD, dead, outage, dead]), [Rule::Works]);
        }
    }

    #[test]
    fn an_agent_that_never_delivers_is_found_and_so_is_a_dead_credential_after_none() {
        assert_eq!(broken(Secret, &[(30, false, Unknown, true)]), [Rule::Works]);
        assert_eq!(broken(Token, &[GOOD, (15, false, Dead, true), (15, true, Dead, true)]), [Rule::Works]);
    }

    #[test]
    fn after_a_restart_without_a_cluster_the_files_come_from_the_cache() {
        for (credential, validity) in [(Secret, Unknown), (DatabaseUser, Alive)] {
            let restart = |seconds| [GOOD, (seconds, false, validity, false), (1, true, validity, false)];
            assert_eq!(broken(credential, &restart(12)), [Rule::FromCache]);
            let verdict = judge(&history(credential, Unknown, &restart(2)));
            assert_eq!((verdict.violations, verdict.from_cache_us), (Vec::new(), vec![2 * US_PER_S]));
        }
    }

    #[test]
    fn a_cache_need_not_give_what_has_ended_or_was_never_there() {
        let gone = |validity| (60, false, validity, false);
        assert_eq!(broken(Secret, &[gone(Unknown)]), []);
        assert_eq!(broken(Secret, &[GOOD, (1, true, Dead, true), gone(Unknown)]), []);
        assert_eq!(broken(DatabaseUser, &[GOOD, (5, false, Alive, false), gone(Dead)]), []);
        assert_eq!(broken(DatabaseUser, &[GOOD, gone(Unknown)]), []);
        assert_eq!(judge(&history(Secret, Dead, &[GOOD, gone(Unknown)])).violations, []);
    }

    #[test]
    fn a_machine_that_stood_still_is_not_the_agents_fault() {
        let mut samples = history(Token, Alive, &[GOOD, (2, true, Dead, true)]);
        samples[4].at_us += 10 * GRACE_US;
        assert_eq!(judge(&samples).violations, []);
    }
}
