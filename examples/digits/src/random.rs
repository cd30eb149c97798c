//! Random numbers that are the same in every run (SplitMix64, Steele et al., OOPSLA 2014).

use rand_xoshiro::{
    rand_core::{Rng as _, SeedableRng},
    SplitMix64,
};

pub(crate) struct Random(SplitMix64);

impl Random {
    pub(crate) fn new(seed: u64) -> Self {
        Self(SplitMix64::seed_from_u64(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number from -1 to 1.
    pub(crate) fn signed_unit(&mut self) -> f32 {
        let top_24_bits = self.next() >> 40;
        let from_0_to_2 = top_24_bits as f32 / (1 << 23) as f32;
        from_0_to_2 - 1.0
    }

    /// The numbers below `count`, in random order.
    pub(crate) fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut order: Vec<usize> = (0..count).collect();
        for last in (1..count).rev() {
            let other = self.next() % (last as u64 + 1);
            order.swap(last, other as usize);
        }
        order
    }
}
