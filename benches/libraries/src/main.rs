//! Benchmarks of `actinic-serve` and `actinic-data`.
//!
//! Arguments:
//!
//! - `serve`, `data`, `tpch` or `pool` runs only that section.
//! - `--quick` uses tiny sizes.
//! - `--peers FOLDER` names the folder that `peers/install.sh` has filled. Without peers, the data are synthetic.
//! - `--without-ray` omits the slowest peer.
//! - `--rounds N` sets the number of rounds of the HTTP measurements.
//! - `--scale S` sets the scale factor of TPC-H.

mod arrivals;
mod data;
mod pool;
mod serve;
mod tpch;

use std::{
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use actinic_bench_harness::{peers::with_local_ray, timing::timed, Outcome};

#[derive(Default)]
struct Options {
    is_quick: bool,
    peers: Option<PathBuf>,
    is_without_ray: bool,
    rounds: Option<NonZeroUsize>,
    scale: Option<f64>,
}

fn peer(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("peers").join(name)
}

/// Runs a command, and returns its standard output if it succeeds.
fn output_of(command: &mut Command) -> Outcome<String> {
    let output = command.output()?;
    if !output.status.success() {
        return Err(format!("{command:?} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// The command for a script in `peers/`.
fn script(peers: &Path, name: &str) -> Command {
    with_local_ray(peers, &peer(name))
}

/// The time and the result of the run that is neither the fastest nor the slowest of three.
fn median_of_three<T>(work: impl Fn() -> Outcome<T>) -> Outcome<(Duration, T)> {
    let mut runs = (0..3).map(|_| timed(&work)).collect::<Outcome<Vec<_>>>()?;
    runs.sort_by_key(|(time, _)| *time);
    Ok(runs.remove(1))
}

fn main() -> Outcome {
    let mut options = Options::default();
    let mut only = None;
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match &*argument {
            "--quick" => options.is_quick = true,
            "--peers" => options.peers = arguments.next().map(PathBuf::from),
            "--without-ray" => options.is_without_ray = true,
            "--rounds" => {
                let rounds = arguments.next().and_then(|rounds| rounds.parse().ok());
                let rounds = rounds.ok_or("--rounds needs a positive number")?;
                options.rounds = Some(rounds);
            }
            "--scale" => {
                let word = arguments.next().ok_or("--scale needs a number")?;
                let scale = word.parse()?;
                options.scale = Some(scale);
            }
            "--convert" => {
                let file = arguments.next().ok_or("--convert needs a file")?;
                return pool::convert(Path::new(&file));
            }
            "serve" | "data" | "tpch" | "pool" => only = Some(argument),
            _ => {
                let known = "--quick, --peers FOLDER, --without-ray, --rounds N, --scale S, serve, data, tpch or pool";
                return Err(format!("unknown argument {argument}; use {known}").into());
            }
        }
    }
    type Section = fn(&Options) -> Outcome;
    let sections: [(&str, Section); 4] =
        [("serve", serve::run), ("data", data::run), ("tpch", tpch::run), ("pool", pool::run)];
    for (name, run) in sections {
        let is_selected = only.as_deref().is_none_or(|only| only == name);
        if is_selected {
            run(&options)?;
        }
    }
    Ok(())
}
