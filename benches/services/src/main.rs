//! Benchmarks of entities, durable state, reminders and web handlers. Each is compared with its floor: a baseline from the same run.
//!
//! This is a separate program, since a durable class makes every runtime in its executable open a storage. Arguments: `--quick` for tiny
//! sizes, and the names of sections. Environment variables:
//!
//! - `POSTGRES_URL` adds that database to the stores.
//! - `DBOS_FOLDER` names the folder that `peers/install.sh` has filled, and adds DBOS as a peer.
//! - `ROW` selects the paired rows whose names contain its text, for a profiler.
//! - `BLOCKS` sets the number of blocks of each paired row.

mod durable;
mod entities;
mod postgres;
mod web;

use std::{num::NonZeroU64, time::Duration};

use actinic_bench_harness::{
    figures::record,
    machine,
    stats::{percentile, upper_median, Interval},
    Outcome,
};

/// The number of pairs of measurements in a block.
const PAIRS: u64 = 15;
/// The default number of blocks for each paired row of the output.
const BLOCKS: u64 = 21;

/// The size of the runs.
#[derive(Clone, Copy)]
struct Scale {
    is_quick: bool,
}

impl Scale {
    fn of(self, full: u64) -> u64 {
        if self.is_quick {
            full.div_ceil(200)
        } else {
            full
        }
    }

    /// Measures a rate and its floor in adjacent pairs, since the speed of a machine changes within seconds.
    fn block(self, measures: [&dyn Fn() -> Outcome<f64>; 2]) -> Outcome<Block> {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..self.of(PAIRS) {
            // The order is random, since a measurement changes the caches and the heap for the next measurement.
            let first = fastrand::usize(..2);
            for at in [first, 1 - first] {
                let rate = measures[at]()?;
                rates[at].push(rate);
            }
        }
        let [rates, floor_rates] = rates;
        let ratios = rates.iter().zip(&floor_rates).map(|(rate, floor)| rate / floor).collect();
        let ratio = upper_median(ratios);
        let rate = upper_median(rates);
        let floor_rate = upper_median(floor_rates);
        Ok(Block { ratio, rate, floor_rate })
    }

    /// How often a paired row is measured.
    fn blocks(self, default: u64) -> Outcome<u64> {
        let Ok(word) = std::env::var("BLOCKS") else { return Ok(self.of(default)) };
        let count: NonZeroU64 = word.parse().map_err(|error| format!("BLOCKS must be a positive number: {error}"))?;
        Ok(self.of(count.get()))
    }

    /// Prints the median ratio of several blocks, with its 95 % confidence interval. The interval is computed from blocks, since the
    /// pairs within a block are not independent.
    fn compare_blocks(self, row: &str, floor: &str, block: impl Fn() -> Outcome<Block>) -> Outcome {
        if std::env::var("ROW").is_ok_and(|part| !row.contains(&part)) {
            return Ok(());
        }
        let count = self.blocks(BLOCKS)?;
        let blocks: Vec<Block> = (0..count).map(|_| block()).collect::<Outcome<_>>()?;
        let Interval { low, median: ratio, high } = Interval::of(blocks.iter().map(|block| block.ratio).collect());
        let rate = upper_median(blocks.iter().map(|block| block.rate).collect());
        let floor_rate = upper_median(blocks.iter().map(|block| block.floor_rate).collect());
        println!("{row:<52} {rate:>10.0}/s   {ratio:.3} × {floor} ({floor_rate:.0}/s); 95 %: {low:.3} to {high:.3}");
        record_rates(row, rate, floor_rate)?;
        record(&format!("{row} / ratio"), ratio, "")
    }
}

/// The medians of [`PAIRS`] pairs of measurements.
struct Block {
    ratio: f64,
    rate: f64,
    floor_rate: f64,
}

/// Prints a rate beside the rate of its floor.
fn compare(row: &str, rate: f64, floor: &str, floor_rate: f64) {
    println!("{row:<52} {rate:>10.0}/s   {:.2} × {floor} ({floor_rate:.0}/s)", rate / floor_rate);
}

fn record_rates(row: &str, rate: f64, floor_rate: f64) -> Outcome {
    record(row, rate, "1/s")?;
    record(&format!("{row} / floor"), floor_rate, "1/s")
}

/// Formats the median and the 99th percentile, and records the 99th percentile.
fn percentiles(row: &str, mut times: Vec<Duration>) -> Outcome<String> {
    times.sort_unstable();
    let at = |percent| percentile(&times, percent).unwrap_or_default();
    record(&format!("{row}, p99"), at(99).as_secs_f64(), "s")?;
    Ok(format!("p50 {:.2?}, p99 {:.2?}", at(50), at(99)))
}

/// The resident memory of this process. Zero where `/proc` is missing.
fn resident_bytes() -> u64 {
    machine::resident_bytes().unwrap_or(0)
}

fn main() -> Outcome {
    let (quick_flags, chosen): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|argument| argument == "--quick");
    type Section = fn(Scale) -> Outcome;
    let sections: [(&str, Section); 8] = [
        ("activations", entities::activations),
        ("calls", entities::calls),
        ("crowd", entities::crowd),
        ("remote-crowd", entities::remote_crowd),
        ("durable", durable::calls),
        ("postgres", postgres::run),
        ("reminders", durable::reminders),
        ("web", web::handlers),
    ];
    for (name, section) in sections {
        let is_chosen = chosen.is_empty() || chosen.iter().any(|argument| argument == name);
        if !is_chosen {
            continue;
        }
        // The child processes that start below also take this branch.
        if chosen.len() == 1 {
            return section(Scale { is_quick: !quick_flags.is_empty() });
        }
        // Each section gets its own process. Otherwise it could reuse memory that an earlier section has freed, and hide its growth.
        let program = std::env::current_exe()?;
        let status = std::process::Command::new(program).args(&quick_flags).arg(name).status()?;
        if !status.success() {
            return Err(format!("the section {name} has failed").into());
        }
    }
    Ok(())
}
