//! The metrics of a pipeline: gauges while it runs, and counters that outlive it.
//!
//! The label `pipeline` is the lowest number that is not used by a running pipeline of the process. So the number of series is bounded.

use std::collections::BTreeSet;

use actinic::metrics::{Counter, Gauge};
use parking_lot::Mutex;

static RUNNING: Mutex<BTreeSet<usize>> = Mutex::new(BTreeSet::new());

struct StepMetrics {
    name: String,
    rows: Gauge,
    blocks: Gauge,
    rows_total: Counter,
    blocks_total: Counter,
}

/// The metrics of one running pipeline. Dropping this value sets the gauges to zero.
pub(crate) struct PipelineMetrics {
    number: usize,
    running: Gauge,
    blocks: Gauge,
    expected_blocks: Gauge,
    steps: Vec<StepMetrics>,
}

fn gauge(pipeline: usize, name: &str, help: &str) -> Gauge {
    Gauge::new(name, help).with("pipeline", &pipeline.to_string())
}

impl PipelineMetrics {
    pub(crate) fn new(expected_blocks: Option<u64>) -> Self {
        let mut running = RUNNING.lock();
        let mut number = 1;
        while running.contains(&number) {
            number += 1;
        }
        running.insert(number);
        let metrics = Self {
            number,
            running: gauge(number, "data_pipeline_running", "1 while the pipeline runs."),
            blocks: gauge(number, "data_pipeline_blocks", "Blocks that have passed all steps."),
            expected_blocks: gauge(number, "data_pipeline_expected_blocks", "An estimate of all blocks, or 0."),
            steps: Vec::new(),
        };
        metrics.running.set(1.0);
        metrics.expected_blocks.set(expected_blocks.unwrap_or(0) as f64);
        metrics
    }

    /// Adds the metrics of a step, and returns their index in `steps`.
    fn add_step(&mut self, step: &str) -> usize {
        let at = self.steps.len();
        let position = (at + 1).to_string();
        let level = |name, help| gauge(self.number, name, help).with("position", &position).with("step", step);
        let total = |name, help| Counter::new(name, help).with("step", step);
        let metrics = StepMetrics {
            name: step.to_owned(),
            rows: level("data_step_rows", "Rows that a step of a running pipeline has given."),
            blocks: level("data_step_blocks", "Blocks or batches that a step of a running pipeline has given."),
            rows_total: total("data_rows_total", "Rows that a step has given."),
            blocks_total: total("data_blocks_total", "Blocks or batches that a step has given."),
        };
        self.steps.push(metrics);
        at
    }

    pub(crate) fn on_rows(&mut self, step: &str, rows: u64) {
        let at = match self.steps.iter().position(|known| known.name == step) {
            Some(at) => at,
            None => self.add_step(step),
        };
        let metrics = &self.steps[at];
        metrics.rows.add(rows as f64);
        metrics.rows_total.add(rows as f64);
        metrics.blocks.add(1.0);
        metrics.blocks_total.add(1.0);
    }

    pub(crate) fn on_block(&self) {
        self.blocks.add(1.0);
    }
}

impl Drop for PipelineMetrics {
    fn drop(&mut self) {
        let of_steps = self.steps.iter().flat_map(|step| [&step.rows, &step.blocks]);
        for gauge in of_steps.chain([&self.running, &self.blocks, &self.expected_blocks]) {
            gauge.set(0.0);
        }
        RUNNING.lock().remove(&self.number);
    }
}
