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

    /// Measures each once a round, in a random order. Returns the figures of each, by round.
    fn in_rounds<const N: usize>(
        self,
        rounds: usize,
        measures: [&mut dyn FnMut() -> Outcome<f64>; N],
    ) -> Outcome<[Vec<f64>; N]> {
        let mut figures = [const { Vec::new() }; N];
        let mut order: [usize; N] = std::array::from_fn(|at| at);
        for _ in 0..if self.is_quick { 1 } else { rounds } {
            // A measurement changes the caches and the heap for the next one.
            fastrand::shuffle(&mut order);
            for at in order {
                figures[at].push(measures[at]()?);
            }
        }
        Ok(figures)
    }
}

/// Prints the median rate, and the quartiles of its ratios to the floor in the same round. The speed of a machine changes between rounds.
fn compare_rounds(row: &str, rates: &[f64], floor: &str, floor_rates: &[f64]) {
    let quartiles = |mut figures: Vec<f64>| {
        figures.sort_by(f64::total_cmp);
        [1, 2, 3].map(|quarters| figures[figures.len() * quarters / 4])
    };
    let [low, ratio, high] = quartiles(rates.iter().zip(floor_rates).map(|(rate, floor)| rate / floor).collect());
    let [[_, rate, _], [_, floor_rate, _]] = [rates, floor_rates].map(|rates| quartiles(rates.to_vec()));
    println!("{row:<52} {rate:>10.0}/s   {ratio:.2} × {floor} ({floor_rate:.0}/s); quartiles {low:.2}, {high:.2}");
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
