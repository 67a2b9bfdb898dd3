//! At the leader: which replica of a service may restart with new values, and which changes are halted.
//!
//! This is kept only in memory, so it costs Raft nothing. The replicas repeat their reports while they matter, and a new
//! leader learns everything from these. Each service has its own turns and its own limit of replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_api::restart::{HALTED_INTERVAL, RestartStep, RestartVerdict, TURN_INTERVAL};
use conclave_schema::OneOf;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

/// Maximum number of replicas that have logged in with one role, and of the roles whose replicas have reported lately.
const REPLICAS_MAX: usize = 2_000;
const ROLES_MAX: usize = 10_000;
/// How long a replica that has the turn may be silent. Any other replica is forgotten after `SILENCE_MAX`.
const TURN_SILENCE_MAX: Duration = TURN_INTERVAL.saturating_mul(5);
const SILENCE_MAX: Duration = HALTED_INTERVAL.saturating_mul(3);
/// How long a new leader lets a replica wait that has waited under the last one. By then all others have reported.
const TAKEOVER: Duration = HALTED_INTERVAL.saturating_add(Duration::from_secs(5));
/// Each replica that waits lengthens the pauses by this much, so that a service sends about ten requests a second.
const PAUSE_PER_REPLICA: Duration = Duration::from_millis(100);
const PAUSE_MIN: Duration = Duration::from_secs(1);
/// Once a replica has stayed up with a change, one in this many may restart at the same time.
const REPLICAS_PER_TURN: usize = 4;
/// A change is halted when this many replicas have vanished during their turns. One may just have been scaled down, but
/// new values can also get a whole container killed.
const LOSSES_MAX: u32 = 2;

/// A replica's report, with the login that has sent it.
#[derive(Clone, Serialize, Deserialize)]
pub struct Report {
    /// The API path of the login's role.
    pub role: String,
    /// Tells the replicas that wait for each other from the other users of the role.
    pub group: String,
    pub replica: String,
    pub number: u64,
    pub change: String,
    pub step: OneOf<RestartStep>,
}

/// What a replica is told.
#[derive(Serialize, Deserialize)]
pub struct Ruling {
    pub verdict: OneOf<RestartVerdict>,
    pub pause: Duration,
}

/// The replicas that have reported lately, by their roles.
#[derive(Default)]
pub struct Restarts(Mutex<BTreeMap<String, Groups>>);

type Groups = BTreeMap<String, Group>;

#[derive(Default)]
struct Group {
    replicas: BTreeMap<String, Replica>,
    /// For each change, how many replicas were lost with it. A failure counts as `LOSSES_MAX`.
    losses: BTreeMap<String, u32>,
}

struct Replica {
    number: u64,
    change: String,
    step: RestartStep,
    reported_at: Instant,
    /// The replica gets no turn before this time.
    eligible_at: Instant,
}

impl Restarts {
    /// Takes a report. Returns `None` if there is no room for another replica.
    pub fn report(&self, report: Report, now: Instant) -> Option<Ruling> {
        let mut roles = self.0.lock();
        if !roles.contains_key(&report.role) {
            roles.retain(|_, groups| expire(groups, now) > 0);
            if roles.len() >= ROLES_MAX {
                return None;
            }
        }

        let groups = roles.entry(report.role.clone()).or_default();
        let is_full = expire(groups, now) >= REPLICAS_MAX;
        if is_full && !groups.get(&report.group)?.replicas.contains_key(&report.replica) {
            return None;
        }
        Some(groups.entry(report.group.clone()).or_default().report(report, now))
    }

    /// Returns the roles that have a halted change, each with the number of replicas that lack it.
    pub fn halted(&self, now: Instant) -> BTreeMap<String, usize> {
        let mut roles = self.0.lock();
        roles.retain(|_, groups| expire(groups, now) > 0);
        let counts =
            roles.iter().map(|(role, groups)| (role.clone(), groups.values().map(Group::count_halted).sum()));
        counts.filter(|(_, count)| *count > 0).collect()
    }
}

/// Forgets the silent replicas, and returns how many replicas are left.
fn expire(groups: &mut Groups, now: Instant) -> usize {
    groups.retain(|_, group| {
        group.expire(now);
        !group.replicas.is_empty()
    });
    groups.values().map(|group| group.replicas.len()).sum()
}

impl Group {
    fn report(&mut self, report: Report, now: Instant) -> Ruling {
        let Report { replica: name, number, change, step, .. } = report;
        let step = step.known().unwrap_or(RestartStep::Withdrawn);
        let earlier = self.replicas.get(&name);
        if earlier.is_some_and(|earlier| earlier.number > number) {
            return Ruling { verdict: RestartVerdict::Wait.into(), pause: PAUSE_MIN };
        }

        let eligible_at = match earlier {
            Some(earlier) => earlier.eligible_at,
            None if step == RestartStep::Waiting => now + TAKEOVER,
            None => now,
        };
        // A replica asks again if it has not received its turn.
        let may_restart =
            earlier.is_some_and(Replica::has_turn) || (eligible_at <= now && self.has_free_turn(&change));
        if matches!(step, RestartStep::Recovering | RestartStep::Failed) {
            self.losses.insert(change.clone(), LOSSES_MAX);
        }

        let mut replica = Replica { number, change, step, reported_at: now, eligible_at };
        let ruling = if self.is_halted(&replica.change) {
            Ruling { verdict: RestartVerdict::Halted.into(), pause: HALTED_INTERVAL }
        } else if replica.is_waiting() && may_restart {
            replica.step = RestartStep::Restarting;
            Ruling { verdict: RestartVerdict::Restart.into(), pause: TURN_INTERVAL }
        } else {
            let waiting = self.replicas.values().filter(|replica| replica.is_waiting()).count() as u32;
            let pause = (PAUSE_PER_REPLICA * waiting).clamp(PAUSE_MIN, HALTED_INTERVAL);
            Ruling { verdict: RestartVerdict::Wait.into(), pause }
        };
        self.replicas.insert(name, replica);
        ruling
    }

    fn has_free_turn(&self, change: &str) -> bool {
        let is_proven = self
            .replicas
            .values()
            .any(|replica| replica.step == RestartStep::Running && replica.change == change);
        let turns = if is_proven { (self.replicas.len() / REPLICAS_PER_TURN).max(1) } else { 1 };
        self.replicas.values().filter(|replica| replica.has_turn()).count() < turns
    }

    fn is_halted(&self, change: &str) -> bool {
        self.losses.get(change).is_some_and(|losses| *losses >= LOSSES_MAX)
    }

    fn count_halted(&self) -> usize {
        self.replicas.values().filter(|replica| !replica.is_done() && self.is_halted(&replica.change)).count()
    }

    fn expire(&mut self, now: Instant) {
        for (_, replica) in self.replicas.extract_if(.., |_, replica| replica.is_silent(now)) {
            if replica.step == RestartStep::Restarting {
                *self.losses.entry(replica.change).or_default() += 1;
            }
        }

        // A change that no replica wants any more is forgotten, so that it gets a new trial if it is made again.
        if !self.losses.is_empty() {
            let wanted = self.replicas.values().filter(|replica| !replica.is_done());
            let wanted = BTreeSet::from_iter(wanted.map(|replica| &replica.change));
            self.losses.retain(|change, _| wanted.contains(change));
        }
    }
}

impl Replica {
    fn is_waiting(&self) -> bool {
        matches!(self.step, RestartStep::Changed | RestartStep::Waiting)
    }

    fn has_turn(&self) -> bool {
        matches!(self.step, RestartStep::Restarting | RestartStep::Recovering)
    }

    fn is_done(&self) -> bool {
        matches!(self.step, RestartStep::Running | RestartStep::Withdrawn)
    }

    fn is_silent(&self, now: Instant) -> bool {
        now >= self.reported_at + if self.has_turn() { TURN_SILENCE_MAX } else { SILENCE_MAX }
    }
}

#[cfg(test)]
mod tests {
    use conclave_api::restart::RestartStep::{
        Changed, Failed, Recovering, Restarting, Running, Waiting, Withdrawn,
    };
    use conclave_api::restart::RestartVerdict::{Halted, Restart, Wait};

    use super::*;

    struct Leader {
        restarts: Restarts,
        now: Instant,
        number: u64,
    }

    impl Leader {
        fn new() -> Self {
            Self { restarts: Restarts::default(), now: Instant::now(), number: 0 }
        }

        fn try_report(
            &mut self,
            role: &str,
            replica: usize,
            change: &str,
            step: RestartStep,
        ) -> Option<RestartVerdict> {
            self.number += 1;
            let report = Report {
                role: role.to_owned(),
                group: String::new(),
                replica: replica.to_string(),
                number: self.number,
                change: change.to_owned(),
                step: step.into(),
            };
            self.restarts.report(report, self.now)?.verdict.known()
        }

        fn report(&mut self, replica: usize, change: &str, step: RestartStep) -> RestartVerdict {
            self.try_report("web", replica, change, step).unwrap()
        }

        fn halted(&self) -> Vec<usize> {
            self.restarts.halted(self.now).into_values().collect()
        }
    }

    #[test]
    fn one_replica_goes_first_and_then_a_quarter() {
        let mut leader = Leader::new();
        let granted = |leader: &mut Leader, from: usize, step| {
            (from..12).filter(|replica| leader.report(*replica, "a", step) == Restart).count()
        };
        assert_eq!(granted(&mut leader, 0, Changed), 1);
        leader.report(0, "a", Running);
        assert_eq!(granted(&mut leader, 1, Waiting), 3);
    }

    #[test]
    fn a_failure_halts_its_change_until_that_is_undone() {
        let mut leader = Leader::new();
        leader.report(0, "bad", Changed);
        leader.report(0, "bad", Recovering);
        assert_eq!([leader.report(1, "bad", Changed), leader.report(2, "good", Changed)], [Halted, Wait]);
        leader.report(0, "bad", Failed);
        assert_eq!(leader.report(2, "good", Waiting), Restart);
        assert_eq!(leader.halted(), [2]);

        for replica in 0..3 {
            leader.report(replica, "bad", Withdrawn);
        }
        assert_eq!(leader.report(1, "bad", Changed), Restart);
        assert_eq!(leader.halted(), Vec::<usize>::new());
    }

    #[test]
    fn the_second_replica_that_vanishes_halts_the_change() {
        let mut leader = Leader::new();
        assert_eq!([0, 1, 2].map(|replica| leader.report(replica, "a", Changed)), [Restart, Wait, Wait]);
        leader.now += TURN_SILENCE_MAX;
        assert_eq!([1, 2].map(|replica| leader.report(replica, "a", Waiting)), [Restart, Wait]);
        leader.now += TURN_SILENCE_MAX;
        assert_eq!(leader.report(2, "a", Waiting), Halted);
    }

    #[test]
    fn a_new_leader_hears_the_others_before_it_gives_a_turn() {
        let mut leader = Leader::new();
        assert_eq!(leader.report(1, "a", Waiting), Wait);
        leader.now += TAKEOVER;
        assert_eq!(leader.report(1, "a", Waiting), Restart);
    }

    #[test]
    fn a_late_report_does_not_take_the_turn_again() {
        let mut leader = Leader::new();
        leader.number = 5;
        leader.report(0, "a", Running);
        leader.number = 0;
        leader.report(0, "a", Restarting);
        assert_eq!(leader.report(1, "a", Changed), Restart);
    }

    #[test]
    fn a_service_uses_up_only_its_own_room() {
        let mut leader = Leader::new();
        for replica in 0..REPLICAS_MAX {
            leader.report(replica, "a", Restarting);
        }
        assert_eq!(leader.try_report("web", REPLICAS_MAX, "a", Changed), None);
        assert_eq!(leader.try_report("worker", 0, "a", Changed), Some(Restart));
    }
}
