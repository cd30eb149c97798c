//! The metrics of a search, for the dashboard and Prometheus.
//!
//! The label `search` is the lowest number that no running search of the process has. So the number of series is bounded, and the
//! result of a search stays until the next search begins.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use actinic::metrics::{Counter, Gauge};

use crate::{
    results::{Rank, Record},
    Status, Study,
};

static RUNNING: Mutex<BTreeSet<usize>> = Mutex::new(BTreeSet::new());

pub(super) struct SearchGauges {
    number: usize,
    /// The trials that have not ended.
    open: usize,
    best: Option<Rank>,
    trials: Gauge,
    waiting: Gauge,
    running: Gauge,
    best_score: Gauge,
}

impl SearchGauges {
    pub(super) fn new(open: usize) -> Self {
        let mut numbers_in_use = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let mut number = 1;
        while numbers_in_use.contains(&number) {
            number += 1;
        }
        numbers_in_use.insert(number);
        let gauge = |name, help| Gauge::new(name, help).with("search", &number.to_string());
        let trials = gauge("tune_trials", "The trials of a search by state.");
        let best_score = gauge("tune_best_score", "The score of the best ended trial, or NaN.");
        best_score.set(f64::NAN);
        for state in &["finished", "stopped", "failed"] {
            trials.with("state", state).set(0.0);
        }
        let waiting = trials.with("state", "waiting");
        let running = trials.with("state", "running");
        waiting.set(open as f64);
        Self { number, open, best: None, trials, waiting, running, best_score }
    }

    pub(super) fn on_running(&self, running: usize) {
        self.running.set(running as f64);
        self.waiting.set(self.open.saturating_sub(running) as f64);
    }

    /// Counts a trial of an earlier run in the gauges, but not in the counter of ended trials.
    pub(super) fn on_resumed(&mut self, study: &Study, record: &Record) {
        self.add_ended_to_gauges(study, record);
    }

    fn add_ended_to_gauges(&mut self, study: &Study, record: &Record) {
        let trial = &record.trial;
        self.open = self.open.saturating_sub(1);
        self.trials.with("state", trial.status.name()).add(1.0);
        let rank = record.rank(study);
        let has_failed = matches!(trial.status, Status::Failed(_));
        let is_best = self.best.is_none_or(|best| rank < best);
        if is_best
            && !has_failed
            && let Some(score) = trial.counted_score(study)
        {
            self.best = Some(rank);
            self.best_score.set(score);
        }
    }

    pub(super) fn on_ended(&mut self, study: &Study, record: &Record) {
        self.add_ended_to_gauges(study, record);
        Counter::new("tune_ended_trials_total", "Ended trials by state.")
            .with("state", record.trial.status.name())
            .inc();
    }
}

impl Drop for SearchGauges {
    fn drop(&mut self) {
        self.running.set(0.0);
        self.waiting.set(0.0);
        RUNNING.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.number);
    }
}
