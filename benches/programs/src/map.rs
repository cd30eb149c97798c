//! `f.map` compared with rayon's `par_iter`. Both collect their results in order.

use actinic::prelude::*;
use actinic_bench_harness::{
    cluster::Connected,
    timing::timed,
    work::{self, churn},
};
use rayon::prelude::*;

use crate::{Effort, Outcome};

/// The time that one thread needs for all inputs.
const WORK_US: f64 = 1e6;

#[remote]
fn mixed(seed: u64, rounds: u32) -> u64 {
    churn(seed, rounds.into())
}

fn print_rows(place: &str, effort: Effort) -> Outcome<()> {
    const PROBE_ROUNDS: u64 = 10_000_000;
    let round_us = work::round_us(PROBE_ROUNDS);
    for us in [0.1, 1.0, 100.0] {
        let rounds = (us / round_us) as u32;
        let count = (WORK_US / us) as usize / effort.divisor as usize;
        let with_actinic = || -> Outcome<Vec<u64>> {
            let inputs = (0..count as u64).map(|seed| (seed, rounds));
            Ok(mixed.map(inputs).collect::<Result<_, _>>()?)
        };
        let with_rayon =
            || (0..count).into_par_iter().map(|seed| churn(seed as u64, rounds.into())).collect::<Vec<_>>();
        let expected = with_rayon();
        let medians = effort.medians(2, |system| {
            let (time, results) = if system == 0 { timed(with_actinic)? } else { timed(|| Ok(with_rayon()))? };
            if results != expected {
                return Err("the results of a map are wrong".into());
            }
            Ok(time.as_secs_f64() * 1e3)
        })?;
        let actinic_ms = medians[0];
        let rayon_ms = medians[1];
        let ratio = rayon_ms.value / actinic_ms.value;
        println!("| {us} µs, {place} | {actinic_ms:.0} ms | {rayon_ms:.0} ms | {ratio:.2} |");
    }
    Ok(())
}

pub(crate) fn run(effort: Effort) -> Outcome<()> {
    println!("\n| one input | `f.map` | rayon | ratio |\n|---|--:|--:|--:|");
    let embedded = Runtime::init()?;
    print_rows("embedded", effort)?;
    drop(embedded);
    let _cluster = Connected::local(1)?;
    print_rows("workers", effort)
}
