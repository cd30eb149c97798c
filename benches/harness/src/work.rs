//! A computation of adjustable length. `graphs/peers/kernel.c` has the same one for the peers.

use std::{hint::black_box, time::Instant};

pub const FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;

/// Each round needs the result of the previous round, so a compiler cannot speed up the loop.
#[inline(never)]
pub fn churn(state: u64, rounds: u64) -> u64 {
    (0..rounds).fold(state, |state, _| (state ^ (state >> 29)).wrapping_mul(FACTOR))
}

/// The microseconds of one round on this machine, from a run of `probe_rounds`.
pub fn round_us(probe_rounds: u64) -> f64 {
    let began = Instant::now();
    black_box(churn(black_box(1), black_box(probe_rounds)));
    began.elapsed().as_secs_f64() * 1e6 / probe_rounds as f64
}
