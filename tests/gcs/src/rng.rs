//! The random generator of a test.
//!
//! Vigna's `splitmix64`: the same seed gives the same numbers on every machine.

use rand_xoshiro::{
    rand_core::{Rng as _, SeedableRng},
    SplitMix64,
};

#[derive(Clone, Debug)]
pub struct Rng(SplitMix64);

impl Rng {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    /// An independent generator.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self::new(self.draw())
    }

    /// Any number.
    pub fn draw(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number below `bound`. Zero if `bound` is zero.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draw() % bound.max(1)
    }

    /// An index into a slice of this length.
    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// `true` with this probability in percent.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}
