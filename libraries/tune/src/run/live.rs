//! The live table of a search, on standard error.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::{
    results::{table, Rank, Record},
    Metrics, Study, Trial,
};

const BEST_SHOWN: usize = 5;
const RUNNING_SHOWN: usize = 8;
/// Drawing the table may take about `1 / TIME_DIVISOR` of the search's time.
const TIME_DIVISOR: u32 = 50;

pub(super) struct LiveTable {
    bar: ProgressBar,
    best: Vec<(Rank, Trial)>,
    drawing_time: Duration,
}

impl LiveTable {
    pub(super) fn new(trials: usize, is_shown: bool) -> Self {
        let target = if is_shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let style = ProgressStyle::with_template("{msg}\n{bar:30} {pos} of {len} trials have ended, {elapsed}");
        let style = style.expect("invariant: the template is valid");
        let bar = ProgressBar::with_draw_target(Some(trials as u64), target).with_style(style);
        if !bar.is_hidden() {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        Self { bar, best: Vec::new(), drawing_time: Duration::ZERO }
    }

    pub(super) fn on_ended(&mut self, study: &Study, record: &Record) {
        self.bar.inc(1);
        let rank = record.rank(study);
        let place = self.best.partition_point(|(other, _)| *other <= rank);
        if place < BEST_SHOWN {
            self.best.insert(place, (rank, record.trial.clone()));
            self.best.truncate(BEST_SHOWN);
        }
    }

    /// Shows the best ended trials, and some running trials.
    pub(super) fn draw<'a>(&'a mut self, study: &Study, running: impl Iterator<Item = &'a Trial>) {
        if self.bar.is_hidden() {
            return;
        }
        let budget = Duration::from_millis(20) + self.bar.elapsed() / TIME_DIVISOR;
        if self.drawing_time > budget {
            return;
        }
        let began = Instant::now();
        let shown = self.best.iter().map(|(_, trial)| trial).chain(running.take(RUNNING_SHOWN));
        let no_metrics: &[Metrics] = &[];
        let rows = shown.map(|trial| (trial, no_metrics)).collect();
        self.bar.set_message(table(study, rows).to_string());
        self.drawing_time += began.elapsed();
    }
}

impl Drop for LiveTable {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
