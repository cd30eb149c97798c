//! Sections about a model as a step of a dataset. It also has what they share with the sections about serving.

use std::{fs, path::Path, process::Command, time::Instant};

use actinic::{cluster::Cluster, Runtime};
use actinic_bench_harness::{
    cluster::Connected,
    stats::median,
    table::{print_header, print_row},
    timing::in_turns,
};
use actinic_data::{to_tensor, BatchFormat, Dataset, PythonStep, RecordBatch};
use actinic_python::{Python, PythonProcess};
use anyhow::{ensure, Context};
use serde::{Deserialize, Serialize};

use crate::section::{figures_of, Section, Settings};

pub(crate) const SECTIONS: &[Section] =
    &[Section { name: "check/inference", run: check }, Section { name: "bench/inference", run: bench }];

const KINDS: [&str; 2] = ["images", "tokens"];
/// The blocks of a dataset. A measurement ends earlier if its time is over.
const BLOCKS: usize = 160;
/// The first results, which are not timed.
const WARM_UP_BLOCKS: usize = 8;
/// The allowed error of a score, as a share of the largest score. In bf16, the size of a batch changes the rounding.
const TOLERANCE: f32 = 0.08;

/// A key of `SIZES` in `inference_inputs.py`.
pub(crate) fn size(settings: &Settings) -> &'static str {
    if settings.quick {
        "tiny"
    } else if settings.is_on_gpu() {
        "large"
    } else {
        "small"
    }
}

/// The GPUs of a process with a model.
pub(crate) fn gpus(settings: &Settings) -> f64 {
    if settings.is_on_gpu() {
        1.0
    } else {
        0.0
    }
}

/// A cluster of one node. So a model runs in another process than its driver, as in Ray.
pub(crate) fn start_node(settings: &Settings) -> anyhow::Result<Connected> {
    let cpus = std::thread::available_parallelism()?.get() as f64;
    let cluster = Cluster::with_resources(&[&[("CPU", cpus), ("GPU", gpus(settings))]])?;
    Ok(Connected::to(cluster)?)
}

/// The command for a script that starts Ray, with the size and the device as its first arguments.
pub(crate) fn ray_script(settings: &Settings, file: &str) -> Command {
    let mut command = settings.script("../local_ray.py");
    command.arg(settings.sources.join(file)).args([size(settings), &settings.device]);
    command
}

/// The first scores of each input, as the model alone computes them.
#[derive(Deserialize)]
#[serde(from = "Vec<Vec<f32>>")]
pub(crate) struct Expected {
    rows: Vec<Vec<f32>>,
    error_max: f32,
}

impl From<Vec<Vec<f32>>> for Expected {
    fn from(rows: Vec<Vec<f32>>) -> Self {
        let largest = rows.iter().flatten().map(|score| score.abs()).fold(0.0, f32::max);
        Self { rows, error_max: TOLERANCE * largest }
    }
}

impl Expected {
    /// The inputs repeat, so `row` can be any number.
    pub(crate) fn check(&self, row: usize, scores: &[f32]) -> anyhow::Result<()> {
        let expected = &self.rows[row % self.rows.len()];
        let is_close = expected.iter().zip(scores).all(|(expected, score)| (expected - score).abs() <= self.error_max);
        ensure!(
            scores.len() >= expected.len() && is_close,
            "row {row} has the scores {scores:?}, and not {expected:?}"
        );
        Ok(())
    }
}

/// A cell of a table: a rate, and its share of the rate of the model alone.
pub(crate) fn rate_cell(rate: f64, share: f64) -> String {
    format!("{rate:.0} ({:.1} %)", 100.0 * share)
}

fn step(settings: &Settings, python: Python) -> PythonStep {
    PythonStep::new(python).format(BatchFormat::Torch).actors(1).num_gpus(gpus(settings))
}

/// Rows a second. `alone` is measured in the same process, just before the first batch.
#[derive(Deserialize)]
struct Rates {
    rate: f64,
    alone: f64,
}

/// What the constructor of the step writes.
#[derive(Deserialize)]
struct Reference {
    expected: Expected,
    rate: f64,
}

/// Returns the dataset, and the rows of each block.
fn input(settings: &Settings, rt: &Runtime, kind: &'static str) -> anyhow::Result<(Dataset, usize)> {
    let mut inputs = PythonProcess::start(&settings.python("inference_inputs", "Inputs").args((kind, size(settings))))?;
    let tables: Vec<RecordBatch> = inputs.call("streams", ())?;
    let rows_per_block = tables[0].num_rows();
    let blocks = tables.into_iter().map(|table| rt.put(table)).collect::<Result<Vec<_>, _>>()?;
    Ok((Dataset::from_blocks(blocks.into_iter().cycle().take(BLOCKS)).progress(false), rows_per_block))
}

fn measure(settings: &Settings, rt: &Runtime, kind: &'static str, seconds: f64) -> anyhow::Result<Rates> {
    let (input, rows_per_block) = input(settings, rt, kind)?;
    let file = tempfile::NamedTempFile::new()?;
    let args = (kind, size(settings), settings.device.clone(), file.path().to_owned(), seconds / 2.0);
    let model = step(settings, settings.python("inference_models", "Step").args(args));
    let mut times = Vec::new();
    let mut results = Vec::new();
    for batch in input.map_python(model).batches(rows_per_block)? {
        results.push(batch?);
        times.push(Instant::now());
        if times.len() > WARM_UP_BLOCKS + 1 && times[WARM_UP_BLOCKS].elapsed().as_secs_f64() > seconds {
            break;
        }
    }
    let reference: Reference = serde_json::from_slice(&fs::read(file.path())?)?;
    for (block, batch) in results.iter().enumerate() {
        let scores = to_tensor(batch, ["scores"])?;
        for row in 0..rows_per_block {
            reference.expected.check(block * rows_per_block + row, scores.row(row))?;
        }
    }
    let elapsed = times[times.len() - 1] - times[WARM_UP_BLOCKS];
    let rows = (times.len() - 1 - WARM_UP_BLOCKS) * rows_per_block;
    Ok(Rates { rate: rows as f64 / elapsed.as_secs_f64(), alone: reference.rate })
}

fn measure_ray(settings: &Settings, seconds: f64) -> anyhow::Result<Vec<Rates>> {
    let mut peer = ray_script(settings, "inference_ray.py");
    figures_of(peer.args([BLOCKS.to_string(), WARM_UP_BLOCKS.to_string(), seconds.to_string()]).args(KINDS))
}

fn bench(settings: &Settings) -> anyhow::Result<()> {
    let (rounds, seconds) = match size(settings) {
        "tiny" => (1, 0.2),
        "small" => (3, 3.0),
        _ => (1, 2.0),
    };
    let node = start_node(settings)?;
    let ours = in_turns(rounds, KINDS.len(), |at| measure(settings, &node.runtime, KINDS[at], seconds))?;
    drop(node);
    // Ray runs once, since its start takes longer than all rounds. If it fails, the other figures are printed all the same.
    let ray = if settings.without_ray { Ok(Vec::new()) } else { measure_ray(settings, seconds) };
    print_header("batch inference, rows a second", &["the model alone", "Actinic", "Ray Data", "Actinic / Ray"]);
    for (at, runs) in ours.iter().enumerate() {
        let median_of = |figure: fn(&Rates) -> f64| median(runs.iter().map(figure).collect());
        let rate = median_of(|run| run.rate);
        let share = median_of(|run| run.rate / run.alone);
        let mut cells = vec![format!("{:.0}", median_of(|run| run.alone)), rate_cell(rate, share)];
        if let Some(peer) = ray.iter().flatten().nth(at) {
            cells.extend([rate_cell(peer.rate, peer.rate / peer.alone), format!("{:.2}", rate / peer.rate)]);
        }
        print_row(KINDS[at], &cells);
    }
    ray.map(drop)
}

const IDS: i64 = 2_000;
const BATCH_ROWS: usize = 50;

#[derive(Serialize)]
struct Question {
    id: i64,
    name: String,
}

#[derive(Debug, PartialEq, Deserialize)]
struct Answer {
    id: i64,
    name: String,
    tripled: f32,
    large: f32,
    is_even: bool,
}

/// Applies the class `Lookup` to these ids.
fn look_up(settings: &Settings, ids: Vec<i64>, fatal_id: Option<i64>, folder: &Path) -> anyhow::Result<Vec<Answer>> {
    let questions: Vec<_> = ids.into_iter().map(|id| Question { id, name: id.to_string() }).collect();
    let args = (settings.device.clone(), IDS, fatal_id, folder.to_owned());
    let lookup = step(settings, settings.python("inference_models", "Lookup").args(args));
    let answers = Dataset::from_rows(&questions)?.map_python(lookup).batch_rows(BATCH_ROWS).progress(false);
    Ok(answers.rows()?.collect::<Result<_, _>>()?)
}

fn check(settings: &Settings) -> anyhow::Result<()> {
    let _node = start_node(settings)?;

    let folder = tempfile::tempdir()?;
    let answers = look_up(settings, (0..IDS).collect(), Some(IDS / 2), folder.path())?;
    ensure!(folder.path().join("killed").exists(), "no worker was killed");
    ensure!(answers.len() == IDS as usize, "{IDS} rows have {} answers", answers.len());
    for (id, answer) in (0..).zip(answers) {
        let large = (id % 256) as f32 * 2_f32.powi(100);
        let expected = Answer { id, name: id.to_string(), tripled: 3.0 * id as f32, large, is_even: id % 2 == 0 };
        ensure!(answer == expected, "{answer:?} is not {expected:?}");
    }
    println!("a step with tensors has survived a killed worker, and all {IDS} rows are right");

    // On a GPU, an id beyond the table is a device-side assert.
    let folder = tempfile::tempdir()?;
    let ids = (0..IDS / 2).chain([IDS]).chain(IDS / 2..IDS).collect();
    let error = look_up(settings, ids, None, folder.path()).err().context("an id beyond the table has an answer")?;
    let cause = if settings.is_on_gpu() { "device-side assert" } else { "IndexError" };
    ensure!(format!("{error:#}").contains(cause), "the error is not about {cause}: {error:#}");
    let log = fs::read_to_string(folder.path().join("batches"))?;
    let runs = log.lines().filter(|first_id| *first_id == IDS.to_string()).count();
    ensure!(runs == 1, "the batch with the bad id has run {runs} times");
    println!("an id beyond the table has failed the pipeline ({cause}), and its batch has run once");
    Ok(())
}
