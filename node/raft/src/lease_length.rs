//! How long the leader's lease is ([`super::leader_lease`]). It grows with the distance to a majority, or it would run out between two
//! heartbeats, and each read would cost another round trip.
//!
//! Any length is safe that the voters were told: each message states one, and its answer is a promise for that long (I4). So an answer
//! counts for the shortest length that was stated since its message was sent.

use std::time::Duration;

use conclave_faults::{Bug, planted};
use parking_lot::RwLock;
use tokio::time::Instant;

use super::options::RaftOptions;

/// An answer is one round trip old when it arrives, and the next arrives one round trip later.
const ROUND_TRIPS: u32 = 2;
/// The length changes in such steps, because a voter saves each promise that is longer than any before.
const STEP: Duration = Duration::from_millis(50);
/// No distance counts as longer: the next election waits for the lease.
const DISTANCE_MAX: Duration = Duration::from_millis(400);

pub struct LeaseLength {
    /// As the settings have it. Zero: every read asks a quorum.
    least: Duration,
    is_fixed: bool,
    stated: RwLock<Stated>,
}

#[derive(Clone, Copy)]
struct Stated {
    length: Duration,
    /// No message has stated a shorter one after this.
    since: Instant,
}

impl LeaseLength {
    pub fn new(options: &RaftOptions) -> Self {
        let least = options.read_lease().unwrap_or_default();
        let stated = RwLock::new(Stated { length: least, since: Instant::now() });
        Self { least, is_fixed: options.set_timeouts || least.is_zero(), stated }
    }

    /// No message states less.
    pub fn least(&self) -> Duration {
        self.least
    }

    /// For a message that leaves now.
    pub fn stated(&self) -> Duration {
        if planted::is(Bug::LongerLeaseUntold) { self.least } else { self.stated.read().length }
    }

    /// An answered message that is younger than this proves the lease. To be asked after the answer is known, and before its age is taken.
    pub fn promised(&self) -> Duration {
        let Stated { length, since } = *self.stated.read();
        if length == self.least { length } else { since.elapsed().clamp(self.least, length) }
    }

    /// `distance`: the round trip within which a majority answers.
    pub fn follow(&self, distance: Duration) {
        if self.is_fixed {
            return;
        }
        let steps = (distance.min(DISTANCE_MAX) * ROUND_TRIPS).as_millis() / STEP.as_millis();
        let length = self.least + STEP * steps as u32;
        let mut stated = self.stated.write();
        if length > stated.length {
            *stated = Stated { length, since: Instant::now() };
        } else if length + STEP < stated.length || distance.is_zero() {
            stated.length = length;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::ReadProof;

    const MS: Duration = Duration::from_millis(1);

    #[tokio::test(start_paused = true)]
    async fn a_longer_lease_counts_only_for_messages_that_have_stated_it() {
        let length = LeaseLength::new(&RaftOptions::default());
        tokio::time::advance(1000 * MS).await;
        length.follow(100 * MS);
        for promised in [120, 200, 320] {
            assert_eq!((length.stated(), length.promised()), (320 * MS, promised * MS));
            tokio::time::advance(200 * MS).await;
        }
        length.follow(30 * MS);
        assert_eq!(length.promised(), 170 * MS, "a shorter one counts at once");
    }

    #[test]
    fn the_length_is_bounded_and_does_not_follow_jitter() {
        let length = LeaseLength::new(&RaftOptions::default());
        for (distance, stated) in [(20, 120), (101, 320), (99, 320), (1000, 920), (25, 170), (0, 120)] {
            length.follow(distance * MS);
            assert_eq!(length.stated(), stated * MS, "at {distance} ms");
        }
    }

    #[test]
    fn the_settings_of_an_operator_are_kept() {
        let by_quorum = RaftOptions { read_proof: ReadProof::Quorum, ..RaftOptions::default() };
        let set = RaftOptions::default().with_timeouts(None, Some(200), None);
        for (options, stated) in [(by_quorum, 0), (set, 200)] {
            let length = LeaseLength::new(&options);
            length.follow(100 * MS);
            assert_eq!(length.stated(), stated * MS);
        }
    }
}
