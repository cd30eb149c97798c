//! Benchmarks of entities, durable state, reminders and web handlers, each beside its floor in the same run.
//!
//! It is a program of its own, since a durable class makes each runtime of its executable open a storage. Arguments: `--quick` for tiny
//! sizes, and the names of sections. The variable `POSTGRES_URL` adds that database to the stores.

mod durable;
mod entities;
mod web;

use std::time::Duration;

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error>>;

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

    /// Measures a rate and its floor in `pairs` adjacent pairs, since the speed of a machine changes within seconds.
    ///
    /// Prints the median of the ratios with its 95 % confidence interval. The interval comes from order statistics, so it assumes no
    /// distribution (Le Boudec, *Performance Evaluation of Computer and Communication Systems*, theorem 2.1).
    fn compare_pairs(self, pairs: u64, (row, rate): Measure<'_>, (floor, floor_rate): Measure<'_>) -> Outcome {
        let (measures, mut rates) = ([rate, floor_rate], [Vec::new(), Vec::new()]);
        for _ in 0..self.of(pairs) {
            // A measurement changes the caches and the heap for the next one.
            let first = fastrand::usize(..2);
            for at in [first, 1 - first] {
                rates[at].push(measures[at]()?);
            }
        }
        let [low, ratio, high] = median(rates[0].iter().zip(&rates[1]).map(|(rate, floor)| rate / floor).collect());
        let [[_, rate, _], [_, floor_rate, _]] = rates.map(median);
        println!("{row:<52} {rate:>10.0}/s   {ratio:.3} × {floor} ({floor_rate:.0}/s); 95 %: {low:.3} to {high:.3}");
        Ok(())
    }
}

/// A name, and a function that measures a rate.
type Measure<'a> = (&'a str, &'a dyn Fn() -> Outcome<f64>);

/// The median, between the ends of its 95 % confidence interval.
fn median(mut figures: Vec<f64>) -> [f64; 3] {
    figures.sort_by(f64::total_cmp);
    let (middle, ranks) = (figures.len() / 2, (0.98 * (figures.len() as f64).sqrt()).ceil() as usize);
    [middle.saturating_sub(ranks), middle, (middle + ranks).min(figures.len() - 1)].map(|at| figures[at])
}

/// Prints a rate beside that of its floor.
fn compare(row: &str, rate: f64, floor: &str, floor_rate: f64) {
    println!("{row:<52} {rate:>10.0}/s   {:.2} × {floor} ({floor_rate:.0}/s)", rate / floor_rate);
}

/// The median and the 99th percentile.
fn percentiles(mut times: Vec<Duration>) -> String {
    times.sort_unstable();
    let at = |part: usize| times.get(times.len() * part / 100).copied().unwrap_or_default();
    format!("p50 {:.2?}, p99 {:.2?}", at(50), at(99))
}

/// The resident memory of this process. Zero where `/proc` is missing.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) * 1_024
}

fn main() -> Outcome {
    let (flags, chosen): (Vec<String>, Vec<String>) =
        std::env::args().skip(1).partition(|argument| argument == "--quick");
    type Section = fn(Scale) -> Outcome;
    let sections: [(&str, Section); 5] = [
        ("activations", entities::activations),
        ("calls", entities::calls),
        ("durable", durable::calls),
        ("reminders", durable::reminders),
        ("web", web::handlers),
    ];
    // Memory that an earlier section has freed would hide the growth of a later one.
    for (name, section) in sections {
        match &chosen[..] {
            [only] if only == name => section(Scale { is_quick: !flags.is_empty() })?,
            [_] => {}
            _ if chosen.is_empty() || chosen.iter().any(|chosen| chosen == name) => {
                let status = std::process::Command::new(std::env::current_exe()?).args(&flags).arg(name).status()?;
                status.success().then_some(()).ok_or(format!("the section {name} has failed"))?;
            }
            _ => {}
        }
    }
    Ok(())
}
