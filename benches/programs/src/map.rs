//! `f.map` beside rayon's `par_iter`. Both collect their results in order.

use std::{hint::black_box, time::Instant};

use actinic::{cluster::Cluster, prelude::*};
use rayon::prelude::*;

use crate::{Effort, Outcome};

/// The time of all inputs on one thread.
const WORK_US: f64 = 1e6;

#[inline(never)]
fn mix(seed: u64, rounds: u32) -> u64 {
    (0..rounds).fold(seed, |state, _| (state ^ (state >> 29)).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

#[remote]
fn mixed(seed: u64, rounds: u32) -> u64 {
    mix(seed, rounds)
}

fn rows(place: &str, effort: Effort) -> Outcome<()> {
    const PROBE_ROUNDS: u32 = 10_000_000;
    let began = Instant::now();
    black_box(mix(black_box(1), black_box(PROBE_ROUNDS)));
    let rounds_per_us = f64::from(PROBE_ROUNDS) / began.elapsed().as_secs_f64() / 1e6;
    for us in [0.1, 1.0, 100.0] {
        let rounds = (us * rounds_per_us) as u32;
        let count = (WORK_US / us) as usize / effort.divisor as usize;
        let with_rayon = || (0..count).into_par_iter().map(|seed| mix(seed as u64, rounds)).collect::<Vec<_>>();
        let expected = with_rayon();
        let medians = effort.medians(2, |system| {
            let began = Instant::now();
            let results = match system {
                0 => mixed.map((0..count as u64).map(|seed| (seed, rounds))).collect::<Result<_, _>>()?,
                _ => with_rayon(),
            };
            let ms = began.elapsed().as_secs_f64() * 1e3;
            if results != expected {
                return Err("the results of a map are wrong".into());
            }
            Ok(ms)
        })?;
        let own_ms = medians[0];
        let rayon_ms = medians[1];
        println!("| {us} µs, {place} | {own_ms:.0} ms | {rayon_ms:.0} ms | {:.2} |", rayon_ms.value / own_ms.value);
    }
    Ok(())
}

pub(crate) fn run(effort: Effort) -> Outcome<()> {
    println!("\n| one input | `f.map` | rayon | ratio |\n|---|--:|--:|--:|");
    let embedded = Runtime::init()?;
    rows("embedded", effort)?;
    drop(embedded);
    let cluster = Cluster::local(1)?;
    let _rt = Runtime::builder().address(cluster.address()).init()?;
    rows("workers", effort)
}
