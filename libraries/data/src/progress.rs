//! `Progress`: a line for each step of a pipeline, if the error output is a terminal. It also updates the metrics.

use std::{io::IsTerminal, sync::LazyLock};

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};

use crate::metrics::PipelineMetrics;

/// All pipelines share one display, since one pipeline can run within another.
static TERMINAL: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// The progress display of one pipeline. Dropping this value removes its lines.
pub(crate) struct Progress {
    /// `None` if nothing is shown.
    blocks: Option<ProgressBar>,
    steps: Vec<(String, ProgressBar)>,
    is_held_back: bool,
    metrics: PipelineMetrics,
}

fn line(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("invariant: the templates are constants");
    ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear)
}

impl Progress {
    /// `blocks` is an estimate.
    pub(crate) fn new(is_shown: bool, blocks: Option<u64>) -> Self {
        let metrics = PipelineMetrics::new(blocks);
        let total = match blocks {
            Some(blocks) => format!(" of about {blocks}"),
            None => String::new(),
        };
        let blocks = if is_shown && std::io::stderr().is_terminal() {
            Some(TERMINAL.add(line("{pos}{prefix} blocks in {elapsed}{msg}")).with_prefix(total))
        } else {
            None
        };
        Self { blocks, steps: Vec::new(), is_held_back: false, metrics }
    }

    pub(crate) fn on_rows(&mut self, step: &str, rows: u64) {
        self.metrics.on_rows(step, rows);
        let Some(blocks) = &self.blocks else { return };
        let at = self.steps.iter().position(|(name, _)| name == step).unwrap_or(self.steps.len());
        if at == self.steps.len() {
            let line = TERMINAL.insert_before(blocks, line("{human_pos:>15} rows  {msg}"));
            self.steps.push((step.to_owned(), line.with_message(step.to_owned())));
        }
        let (_, line) = &self.steps[at];
        line.inc(rows);
        blocks.tick();
    }

    pub(crate) fn on_block(&mut self) {
        self.metrics.on_block();
        if let Some(blocks) = &self.blocks {
            blocks.inc(1);
        }
    }

    /// Reports, once, that the memory limit keeps further blocks from starting.
    pub(crate) fn on_held_back(&mut self, running: usize) {
        if self.is_held_back {
            return;
        }
        self.is_held_back = true;
        tracing::info!(running, "`memory_limit` holds blocks back; raise it, or lower `block_bytes`");
        if let Some(blocks) = &self.blocks {
            blocks.set_message("; `memory_limit` holds some back");
        }
    }
}
