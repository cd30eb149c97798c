//! The speed of `actinic-tune` and the quality of its TPE, compared with Optuna.
//!
//! The test functions are from Surjanovic and Bingham's *Virtual Library of Simulation Experiments*. Each is shifted to a minimum of 0.

use std::f64::consts::{PI, TAU};

use actinic::prelude::*;
use actinic_bench_harness::{cluster::Connected, stats::median, timing};
use actinic_plot::short;
use actinic_tune::{function, Config, Search, Space, Tuner};
use serde::Deserialize;

use crate::{page::Block, programs::NOT_MEASURED, Options, Outcome};

const TRIALS: usize = 100;
/// The weight, the scales and the centre of each term of the Hartmann function.
const HARTMANN: [(f64, [f64; 6], [f64; 6]); 4] = [
    (1.0, [10.0, 3.0, 17.0, 3.5, 1.7, 8.0], [0.1312, 0.1696, 0.5569, 0.0124, 0.8283, 0.5886]),
    (1.2, [0.05, 10.0, 17.0, 0.1, 8.0, 14.0], [0.2329, 0.4135, 0.8307, 0.3736, 0.1004, 0.9991]),
    (3.0, [3.0, 3.5, 1.7, 10.0, 17.0, 8.0], [0.2348, 0.1451, 0.3522, 0.2883, 0.3047, 0.6650]),
    (3.2, [17.0, 8.0, 0.05, 10.0, 0.1, 14.0], [0.4047, 0.8828, 0.8732, 0.5743, 0.1091, 0.0381]),
];

/// The name of a test function, and the bounds of each of its dimensions.
type Problem = (&'static str, &'static [(f64, f64)]);

const PROBLEMS: [Problem; 6] = [
    ("Sphere", &[(-5.0, 5.0); 2]),
    ("Branin", &[(-5.0, 10.0), (0.0, 15.0)]),
    ("Rosenbrock", &[(-5.0, 10.0); 4]),
    ("Rastrigin", &[(-5.12, 5.12); 5]),
    ("Hartmann", &[(0.0, 1.0); 6]),
    ("Sphere", &[(-3.0, 7.0); 10]),
];
/// The index in `PROBLEMS` of the trivial function with which the speed is measured.
const SMALL_SPHERE: usize = 0;

/// The result of `peers/optuna_side.py`, which prints these fields as a JSON array.
#[derive(Deserialize)]
struct OptunaResult {
    version: String,
    /// Trials per second, with random search and with TPE.
    rates: [f64; 2],
    /// The median of the lowest values, for each of `PROBLEMS`.
    medians: Vec<f64>,
}

#[remote]
fn test_function(problem: usize, config: Config) -> f64 {
    let (name, bounds) = PROBLEMS[problem];
    let x: Vec<f64> = (0..bounds.len()).map(|at| config.float(&format!("x{at}"))).collect();
    match name {
        "Sphere" => x.iter().map(|v| v * v).sum(),
        "Rosenbrock" => x.windows(2).map(|v| 100.0 * (v[1] - v[0] * v[0]).powi(2) + (1.0 - v[0]).powi(2)).sum(),
        "Rastrigin" => x.iter().map(|v| 10.0 + v * v - 10.0 * (TAU * v).cos()).sum(),
        "Branin" => {
            let valley = x[1] - 5.1 / (4.0 * PI * PI) * x[0] * x[0] + 5.0 / PI * x[0] - 6.0;
            valley * valley + 10.0 * (1.0 - 1.0 / (8.0 * PI)) * x[0].cos() + 10.0 - 0.397_887
        }
        _ => hartmann(&x),
    }
}

fn hartmann(x: &[f64]) -> f64 {
    let mut depth = 0.0;
    for (weight, scales, centre) in HARTMANN {
        let distance: f64 = (0..6).map(|at| scales[at] * (x[at] - centre[at]).powi(2)).sum();
        depth += weight * (-distance).exp();
    }
    3.322_37 - depth
}

/// The lowest value that a search finds.
fn lowest(problem: usize, settings: impl FnOnce(Tuner) -> Tuner) -> Outcome<f64> {
    let (_, bounds) = PROBLEMS[problem];
    let mut space = Space::new();
    for (at, (low, high)) in bounds.iter().enumerate() {
        space = space.uniform(&format!("x{at}"), *low, *high);
    }
    let tuner = settings(Tuner::minimize(space).show_table(false));
    let results = tuner.run(function(|config| test_function.remote(problem, config)))?;
    Ok(results.best().and_then(|trial| trial.score()).ok_or("all trials have failed")?)
}

/// Trials per second, with random search and with TPE.
fn rates(options: &Options, concurrency: usize) -> Outcome<Vec<String>> {
    let mut rates = Vec::new();
    for (search, trials) in [(Search::Random, 200_000), (Search::Tpe, 20_000)] {
        let trials = options.size(50, trials);
        let rate = timing::rate(trials as u64, || {
            lowest(SMALL_SPHERE, |tuner| tuner.search(search).trials(trials).concurrency(concurrency))?;
            Ok(())
        })?;
        rates.push(short(rate));
    }
    Ok(rates)
}

/// The median of the lowest values that searches with different seeds find.
fn median_lowest(problem: usize, search: Search, seeds: u64) -> Outcome<f64> {
    let mut values = Vec::new();
    for seed in 0..seeds {
        let value = lowest(problem, |tuner| tuner.search(search).trials(TRIALS).seed(seed).concurrency(1))?;
        values.push(value);
    }
    Ok(median(values))
}

fn row(name: &str, cells: Vec<String>) -> Vec<String> {
    let mut row = vec![name.to_owned()];
    row.extend(cells);
    row
}

pub(crate) fn table(options: &Options) -> Outcome {
    let seeds = options.size(1, 21);
    let arguments = serde_json::to_string(&(TRIALS, seeds, PROBLEMS))?;
    let peer: Option<OptunaResult> = options.python(include_str!("../peers/optuna_side.py"), &[arguments])?;
    let mut speed = Vec::new();
    let mut quality = Vec::new();
    {
        let _rt = Runtime::builder().init()?;
        let embedded = rates(options, 2)?;
        speed.push(row("embedded, 2 trials at a time", embedded));
        for (problem, (name, bounds)) in PROBLEMS.into_iter().enumerate() {
            let random = median_lowest(problem, Search::Random, seeds)?;
            let tpe = median_lowest(problem, Search::Tpe, seeds)?;
            let optuna = match &peer {
                Some(peer) => format!("{:.4}", peer.medians[problem]),
                None => NOT_MEASURED.to_owned(),
            };
            let name = format!("{name}, {} dimensions", bounds.len());
            quality.push(vec![name, format!("{random:.4}"), format!("{tpe:.4}"), optuna]);
        }
    }
    let _cluster = Connected::local(1)?;
    let in_workers = rates(options, 64)?;
    speed.push(row("in worker processes, 64 at a time", in_workers));
    if let Some(OptunaResult { version, rates, .. }) = peer {
        speed.push(row(&format!("Optuna {version}, one thread"), rates.map(short).to_vec()));
    }
    Ok(vec![
        Block::text("Trials a second for a trivial function of two numbers, without a folder. Goals: 50 k and 5 k."),
        Block::table(&["", "random", "TPE"], speed),
        Block::text(format!(
            "The distance from the minimum after {TRIALS} trials, one at a time: the median of {seeds} seeds."
        )),
        Block::table(&["", "random", "TPE", "Optuna's TPE"], quality),
    ])
}
