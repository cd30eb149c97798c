//! `Progress` shows a line for each step of a pipeline, if the error output is a terminal. It also updates the metrics.

use std::{io::IsTerminal, sync::LazyLock};

use indicatif::{MultiProgress, ProgressBar, ProgressFinish, ProgressStyle};

use crate::metrics::PipelineMetrics;

/// All pipelines share one display, since one pipeline can run within another.
static TERMINAL: LazyLock<MultiProgress> = LazyLock::new(MultiProgress::new);

/// The progress display of one pipeline. Dropping this value removes its lines.
pub(crate) struct Progress {
    /// The line that counts the blocks. `None` if nothing is shown.
    blocks: Option<ProgressBar>,
    steps: Vec<(String, ProgressBar)>,
    has_reported_held_back: bool,
    metrics: PipelineMetrics,
}

fn new_line(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("invariant: the templates are constants");
    ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear)
}

impl Progress {
    /// `estimated_blocks` is the expected number of blocks in the whole run.
    pub(crate) fn new(is_shown: bool, estimated_blocks: Option<u64>) -> Self {
        let metrics = PipelineMetrics::new(estimated_blocks);
        let total = match estimated_blocks {
            Some(blocks) => format!(" of about {blocks}"),
            None => String::new(),
        };
        let blocks = if is_shown && std::io::stderr().is_terminal() {
            Some(TERMINAL.add(new_line("{pos}{prefix} blocks in {elapsed}{msg}")).with_prefix(total))
        } else {
            None
        };
        Self { blocks, steps: Vec::new(), has_reported_held_back: false, metrics }
    }

    pub(crate) fn on_rows(&mut self, step: &str, rows: u64) {
        self.metrics.on_rows(step, rows);
        let Some(blocks) = &self.blocks else { return };
        if let Some((_, line)) = self.steps.iter().find(|(name, _)| name == step) {
            line.inc(rows);
        } else {
            let line = TERMINAL.insert_before(blocks, new_line("{human_pos:>15} rows  {msg}"));
            let line = line.with_message(step.to_owned());
            line.inc(rows);
            self.steps.push((step.to_owned(), line));
        }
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
        if self.has_reported_held_back {
            return;
        }
        self.has_reported_held_back = true;
        tracing::info!(running, "`memory_limit` holds blocks back; raise it, or lower `block_bytes`");
        if let Some(blocks) = &self.blocks {
            blocks.set_message("; `memory_limit` holds some back");
        }
    }
}
