//! Runs task graphs with ever shorter tasks, and reports their efficiency: the time on one thread, divided by the parallel time and by
//! the number of cores.
//!
//! Each run must give the same result as the run on one thread.

mod graph;
mod report;
mod systems;

use std::{iter, num::NonZeroUsize, path::PathBuf};

use actinic_bench_harness::{work, Outcome};
use clap::{Parser, ValueEnum};

use self::{
    graph::{Graph, Pattern, Shape},
    report::Curve,
    systems::{on_one_thread, Runner, Timed},
};

const LENGTHS_US: [f64; 9] = [1.0, 3.0, 10.0, 30.0, 100.0, 300.0, 1e3, 3e3, 1e4];
/// The work of a graph per core. The actual work differs if it would need a number of rows outside the limits below.
const WORK_US: f64 = 25e3;
const ROWS_MIN: usize = 3;
const ROWS_MAX: usize = 2_000;
const SERIAL_RUNS: usize = 3;
const WARM_UP_RUNS: usize = 3;

#[derive(Parser)]
struct Arguments {
    /// Only the graphs with this text in their names
    #[arg(long, default_value = "")]
    only: String,
    /// Only these systems
    #[arg(long, value_delimiter = ',')]
    systems: Vec<Runner>,
    /// Other lengths of tasks in microseconds, ascending
    #[arg(long, value_delimiter = ',', default_values_t = LENGTHS_US)]
    lengths: Vec<f64>,
    /// The runs of each graph, of which the median counts
    #[arg(long, default_value = "5")]
    runs: NonZeroUsize,
    /// The folder of peers/install.sh, for OpenMPI, Ray and Dask
    #[arg(long)]
    peers: Option<PathBuf>,
    /// Writes the plot of the first graph to this file
    #[arg(long)]
    plot: Option<PathBuf>,
}

fn shapes(cpus: usize) -> Vec<Shape> {
    let narrow = cpus.next_power_of_two();
    let standard = |name, pattern| Shape { name, pattern, width: 4 * narrow, bytes: 8, is_uneven: false };
    vec![
        standard("stencil", Pattern::Stencil),
        Shape { width: narrow, ..standard("stencil, narrow", Pattern::Stencil) },
        Shape { is_uneven: true, ..standard("stencil, uneven", Pattern::Stencil) },
        Shape { bytes: 10_000, ..standard("stencil, 10 kB", Pattern::Stencil) },
        Shape { bytes: 1_000_000, ..standard("stencil, 1 MB", Pattern::Stencil) },
        standard("independent", Pattern::Independent),
        standard("FFT", Pattern::Fft),
        standard("tree", Pattern::Tree),
        standard("sweep", Pattern::Sweep),
        standard("all-to-all", Pattern::AllToAll),
        standard("random", Pattern::Random),
    ]
}

/// A graph with its run on one thread.
struct Sample {
    shape: &'static str,
    intended_us: f64,
    graph: Graph,
    serial: Timed,
}

fn fastest_first(runs: &[Timed]) -> Vec<Timed> {
    let mut runs = runs.to_vec();
    runs.sort_by_key(|(time, _)| *time);
    runs
}

/// The fastest of several runs on one thread. A disturbed run would make all systems look more efficient.
fn serial(graph: &Graph) -> Outcome<Timed> {
    let runs = (0..SERIAL_RUNS).map(|_| on_one_thread(graph)).collect::<Outcome<Vec<_>>>()?;
    Ok(fastest_first(&runs)[0])
}

/// One sample for each task length that is long enough to read the inputs and to write the output.
fn samples(shape: &Shape, lengths_us: &[f64], cpus: usize) -> Outcome<Vec<Sample>> {
    const PROBE_ROUNDS: u64 = 5_000_000;
    let round_us = work::round_us(PROBE_ROUNDS);
    // Tasks of zero rounds only read their inputs and write their outputs.
    let data_only = Graph::new(shape, 2 * ROWS_MIN, 0);
    let (data_time, _) = serial(&data_only)?;
    let data_us = data_time.as_secs_f64() * 1e6 / data_only.tasks.len() as f64;
    let mut samples = Vec::new();
    for &intended_us in lengths_us.iter().filter(|us| **us > data_us) {
        let tasks = WORK_US * cpus as f64 / intended_us;
        let rows = (tasks / shape.width as f64) as usize;
        let rounds = ((intended_us - data_us) / round_us) as u64;
        let graph = Graph::new(shape, rows.clamp(ROWS_MIN, ROWS_MAX), rounds);
        let serial = serial(&graph)?;
        samples.push(Sample { shape: shape.name, intended_us, graph, serial });
    }
    Ok(samples)
}

fn measure(
    runner: Runner,
    shapes: &[Shape],
    all_samples: &[Sample],
    cpus: usize,
    arguments: &Arguments,
) -> Outcome<Vec<Curve>> {
    let samples: Vec<&Sample> =
        all_samples.iter().filter(|sample| sample.intended_us >= runner.length_us_min()).collect();
    let runs_per_graph = arguments.runs.get();
    let mut graphs: Vec<&Graph> = Vec::new();
    if let Some(first) = samples.first() {
        graphs.extend(iter::repeat_n(&first.graph, WARM_UP_RUNS));
    }
    for sample in &samples {
        graphs.extend(iter::repeat_n(&sample.graph, runs_per_graph));
    }
    let peers = arguments.peers.clone().unwrap_or_default();
    let all_runs = runner.run(&graphs, cpus, &peers)?;
    // Without samples there are no runs, not even for the warm-up.
    let measured_runs = all_runs.get(WARM_UP_RUNS..).unwrap_or_default();
    let mut curves: Vec<Curve> =
        shapes.iter().map(|shape| Curve { runner, shape: shape.name, points: Vec::new() }).collect();
    for (sample, runs) in samples.iter().zip(measured_runs.chunks(runs_per_graph)) {
        let (serial_time, expected) = sample.serial;
        let serial_seconds = serial_time.as_secs_f64();
        if let Some((_, wrong)) = runs.iter().find(|(_, result)| *result != expected) {
            return Err(format!("{}, {}: the result is {wrong}, not {expected}", runner.name(), sample.shape).into());
        }
        let (median_time, _) = fastest_first(runs)[runs_per_graph / 2];
        let length_us = serial_seconds * 1e6 / sample.graph.tasks.len() as f64;
        let efficiency_percent = 100.0 * serial_seconds / (cpus as f64 * median_time.as_secs_f64());
        if let Some(curve) = curves.iter_mut().find(|curve| curve.shape == sample.shape) {
            curve.points.push((length_us, efficiency_percent));
        }
    }
    for curve in &curves {
        let points: Vec<String> =
            curve.points.iter().map(|(us, percent)| format!("{us:.0} µs {percent:.0} %")).collect();
        eprintln!("{}, {}: {}", runner.name(), curve.shape, points.join(", "));
    }
    Ok(curves)
}

fn main() -> Outcome<()> {
    let arguments = Arguments::parse();
    let cores = std::thread::available_parallelism()?.get();
    // An even number, so that two nodes can share them.
    let cpus = (cores - cores % 2).max(2);
    let shapes: Vec<Shape> = shapes(cpus).into_iter().filter(|shape| shape.name.contains(&arguments.only)).collect();
    let first_shape = shapes.first().ok_or("no graph has this name")?;
    let mut runners = Runner::value_variants().to_vec();
    if !arguments.systems.is_empty() {
        runners.retain(|runner| arguments.systems.contains(runner));
    }
    if arguments.peers.is_none() {
        runners.retain(|runner| !runner.needs_peers());
    }
    let mut all_samples = Vec::new();
    for shape in &shapes {
        let of_shape = samples(shape, &arguments.lengths, cpus)?;
        all_samples.extend(of_shape);
    }
    let mut curves = Vec::new();
    for runner in &runners {
        let of_runner = measure(*runner, &shapes, &all_samples, cpus, &arguments)?;
        curves.extend(of_runner);
    }
    report::print_tables(&shapes, &runners, &curves);
    if let Some(file) = &arguments.plot {
        let svg = report::plot(first_shape, cpus, &curves)?;
        std::fs::write(file, svg)?;
    }
    Ok(())
}
