//! For the tests of all crates of rules: a state in memory, with keys, a time and randomness that are the same in every run.

use rand::rngs::StdRng;

use crate::context::Context;
use crate::crypto::testing::seeded;
use crate::crypto::{Barrier, Keyring};
use crate::view::testing::MemoryView;

/// The cluster's time at which tests start, Unix milliseconds: 2023-11-14T22:13:20Z.
pub const START_MS: u64 = 1_700_000_000_000;

pub fn barrier() -> Barrier {
    Barrier::new([0xc1; 16], Keyring::generate(&mut seeded(7), START_MS))
}

pub struct Fixture {
    pub view: MemoryView,
    pub now_ms: u64,
    pub barrier: Barrier,
    rng: StdRng,
}

impl Default for Fixture {
    fn default() -> Self {
        let mut rng = seeded(42);
        let barrier = Barrier::new([7; 16], Keyring::generate(&mut rng, START_MS));
        Self { view: MemoryView::default(), now_ms: START_MS, barrier, rng }
    }
}

impl Fixture {
    pub fn context(&mut self) -> Context<'_> {
        Context {
            view: &self.view,
            barrier: &self.barrier,
            now_ms: self.now_ms,
            agreed_ms: self.now_ms,
            rng: &mut self.rng,
        }
    }
}
