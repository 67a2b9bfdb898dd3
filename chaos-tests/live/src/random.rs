//! Random numbers that a seed repeats for ever: SplitMix64, written out here so that no library's
//! next version changes it.

use std::time::Duration;

use conclave_oracle::random::STEP;

#[derive(Debug, Clone)]
pub struct Random {
    state: u64,
}

impl Random {
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// An independent source for one part of a run, so that its draws do not depend on how often others drew.
    pub fn part(seed: u64, part: u64) -> Self {
        let mut random = Self::new(seed ^ part.wrapping_mul(STEP));
        random.next();
        random
    }

    pub fn next(&mut self) -> u64 {
        conclave_oracle::random::next(&mut self.state)
    }

    /// Returns a number below `end`, which must not be 0. The bias of a remainder is far below what could
    /// matter.
    pub fn below(&mut self, end: u64) -> u64 {
        self.next() % end
    }

    pub fn index(&mut self, length: usize) -> usize {
        (self.next() % length as u64) as usize
    }

    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn between(&mut self, least: Duration, most: Duration) -> Duration {
        let span = (most.saturating_sub(least).as_millis() as u64).max(1);
        least + Duration::from_millis(self.below(span))
    }

    /// The numbers below `length` in a random order.
    pub fn order(&mut self, length: usize) -> Vec<usize> {
        let mut order: Vec<usize> = (0..length).collect();
        for last in (1..length).rev() {
            order.swap(last, self.index(last + 1));
        }
        order
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_gives_the_published_sequence() {
        let mut random = Random::new(1_234_567);
        let drawn: Vec<u64> = (0..3).map(|_| random.next()).collect();
        assert_eq!(drawn, [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423]);
    }

    #[test]
    fn parts_of_one_seed_differ() {
        assert_ne!(Random::part(7, 1).next(), Random::part(7, 2).next());
    }

    #[test]
    fn an_order_holds_each_number_once() {
        let mut order = Random::new(3).order(5);
        order.sort_unstable();
        assert_eq!(order, [0, 1, 2, 3, 4]);
    }
}
