//! Vigna's `splitmix64`: a random generator for election timeouts, the same on every machine.

use rand_xoshiro::{
    rand_core::{Rng as _, SeedableRng},
    SplitMix64,
};

#[derive(Clone, Debug)]
pub(super) struct Seeded(SplitMix64);

impl Seeded {
    pub(super) fn new(seed: u64, replica: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed ^ replica.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
    }

    /// A number below `bound`, which must not be zero.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        (self.0.next_u64() % bound as u64) as usize
    }
}
