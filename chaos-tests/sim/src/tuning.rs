//! The settings of Raft that an operator may change at any restart.

use conclave_server::raft::ReadProof;

use crate::random::Dice;

/// The shortest and the longest election timeout, in milliseconds.
const TIMEOUTS_MS: [(u64, u64); 5] =
    [(150, 300), (3_000, 4_000), (3_000, 4_000), (3_000, 4_000), (12_000, 16_000)];

#[derive(Debug, Clone, Copy, Default)]
pub struct Tuning {
    pub heartbeat_ms: Option<u64>,
    pub election_timeouts_ms: Option<(u64, u64)>,
    pub read_proof: ReadProof,
}

impl Tuning {
    /// Draws random settings. `set_in_thousand` is the chance that timeouts are set at all.
    pub fn draw(dice: &mut Dice, set_in_thousand: u64) -> Self {
        let election_timeouts_ms = dice.chance(set_in_thousand).then(|| *dice.pick(&TIMEOUTS_MS));
        Self {
            heartbeat_ms: election_timeouts_ms
                .filter(|_| dice.chance(500))
                .map(|(shortest, _)| (shortest / 3).min(500)),
            election_timeouts_ms,
            read_proof: if dice.chance(150) { ReadProof::Quorum } else { ReadProof::Lease },
        }
    }

    /// Returns the longest election timeout, or 0 if none is set.
    pub fn longest_timeout_us(self) -> u64 {
        self.election_timeouts_ms.map_or(0, |(_, longest)| longest * 1_000)
    }
}
