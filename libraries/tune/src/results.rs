//! Trials, their order, and the results of a search.

mod sheet;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
};

use actinic::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) use self::sheet::table;
use crate::{scheduler::Key, Config, Error, Result, Study};

/// The maximum number of trials in the table of [`Results`].
const SHOWN_MAX: usize = 10;

/// The values that a step has reported, by their names.
pub type Metrics = BTreeMap<String, f64>;

/// The state of a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// It has not ended. In `Results`, this means that the search has reached its time limit.
    Running,
    /// It has taken all steps.
    Finished,
    /// The scheduler or the trial's time limit has ended it early.
    Stopped,
    /// A step has returned an error or a score that is not finite, the trial was lost five times, or it has ended without a score.
    Failed(String),
}

impl Status {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Finished => "finished",
            Self::Stopped => "stopped",
            Self::Failed(_) => "failed",
        }
    }

    fn error(&self) -> &str {
        match self {
            Self::Failed(error) => error,
            _ => "",
        }
    }
}

/// One configuration with its scores.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Trial {
    /// Its number, from 0.
    pub id: usize,
    /// Its configuration. With population-based training, this is the last configuration.
    pub config: Config,
    /// The score of each step.
    pub scores: Vec<f64>,
    /// Its state.
    pub status: Status,
}

impl Trial {
    /// The score of its last step.
    #[must_use]
    pub fn score(&self) -> Option<f64> {
        self.scores.last().copied()
    }

    /// The number of steps up to and including the step that counts. That is the last step, or the earliest step with the best score.
    pub(crate) fn counted_steps(&self, study: &Study) -> usize {
        if !study.counts_best_step {
            return self.scores.len();
        }
        let best = self.scores.iter().enumerate().min_by_key(|(_, score)| Key::of(study.loss(**score)));
        best.map_or(0, |(index, _)| index + 1)
    }

    pub(crate) fn counted_score(&self, study: &Study) -> Option<f64> {
        self.scores[..self.counted_steps(study)].last().copied()
    }

    /// The loss of the step that counts. It is infinite if the trial has failed or has no score.
    pub(crate) fn loss(&self, study: &Study) -> f64 {
        if matches!(self.status, Status::Failed(_)) {
            return f64::INFINITY;
        }
        match self.counted_score(study) {
            Some(score) => study.loss(score),
            None => f64::INFINITY,
        }
    }

    /// The trial's rank if it ended now with this status. `is_cut` says whether the trial's time limit has stopped it.
    pub(crate) fn rank_as(&self, status: &Status, is_cut: bool, study: &Study) -> Rank {
        let competes = match status {
            Status::Finished | Status::Running => true,
            Status::Stopped => is_cut || study.counts_best_step,
            Status::Failed(_) => is_cut,
        };
        Rank { is_dismissed: !competes, loss: Key::of(self.loss(study)), trial: self.id }
    }
}

/// Better trials come first, and the earlier trial wins a tie. Trials that the scheduler has stopped come after all others.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    is_dismissed: bool,
    loss: Key,
    pub(crate) trial: usize,
}

/// A trial with the metrics of each step, if it reports metrics. It is a line of the journal, and an element of `results.json`.
#[derive(Serialize)]
pub(crate) struct Record<T = Trial, M: AsRef<[Metrics]> = Vec<Metrics>> {
    #[serde(flatten)]
    pub(crate) trial: T,
    #[serde(skip_serializing_if = "is_empty")]
    pub(crate) metrics: M,
    /// Whether the trial was stopped by its time limit.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_cut: bool,
}

fn is_empty(metrics: &impl AsRef<[Metrics]>) -> bool {
    metrics.as_ref().is_empty()
}

impl Record {
    pub(crate) fn new(trial: Trial, metrics: Vec<Metrics>) -> Self {
        Self { trial, metrics, is_cut: false }
    }

    pub(crate) fn rank(&self, study: &Study) -> Rank {
        self.trial.rank_as(&self.trial.status, self.is_cut, study)
    }

    pub(crate) fn steps(&self) -> usize {
        self.trial.scores.len()
    }

    pub(crate) fn push(&mut self, score: f64, metrics: Option<Metrics>) {
        if let Some(metrics) = metrics {
            // Earlier steps without metrics get empty entries.
            self.metrics.resize(self.steps(), Metrics::new());
            self.metrics.push(metrics);
        }
        self.trial.scores.push(score);
    }

    pub(crate) fn truncate(&mut self, steps: usize) {
        self.trial.scores.truncate(steps);
        self.metrics.truncate(steps);
    }
}

/// The last value of a metric.
fn last_value(steps: &[Metrics], name: &str) -> Option<f64> {
    steps.iter().rev().find_map(|metrics| metrics.get(name).copied())
}

/// The final state of a trial, or why there is none.
pub(crate) type FinalState = Result<Bytes, String>;

/// All trials of a search. `Display` shows the best trials as a table, and the first failure.
///
/// # Examples
///
/// A failed trial does not end the search:
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{function, Config, Search, Space, Status, Tuner};
///
/// #[remote]
/// fn seconds_per_epoch(config: Config) -> Result<f64, String> {
///     let batch = config.float("batch");
///     if batch > 100.0 {
///         return Err("out of memory".to_owned());
///     }
///     Ok(640.0 / batch)
/// }
///
/// let _rt = Runtime::init()?;
/// let tuner = Tuner::minimize(Space::new().choice("batch", [16, 64, 256])).search(Search::Grid);
/// let results = tuner.run(function(|config| seconds_per_epoch.remote(config)))?;
/// println!("{results}");
///
/// let best = results.best().ok_or("all trials have failed")?;
/// assert_eq!(best.config.int("batch"), 64);
/// assert!(matches!(results.trials[2].status, Status::Failed(_)));
/// assert!(results.csv().starts_with("trial,status,steps,score,batch,error\n0,finished,1,40,16,\n"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Results {
    study: Study,
    /// The trials, by number.
    pub trials: Vec<Trial>,
    /// The metrics of each step, by trial.
    metrics: BTreeMap<usize, Vec<Metrics>>,
    /// The trials that were stopped by their time limit.
    cut: BTreeSet<usize>,
    state: FinalState,
    state_file: Option<PathBuf>,
}

impl Results {
    pub(crate) fn new(
        study: Study,
        records: BTreeMap<usize, Record>,
        state: FinalState,
        state_file: Option<PathBuf>,
    ) -> Self {
        let mut results =
            Self { study, trials: Vec::new(), metrics: BTreeMap::new(), cut: BTreeSet::new(), state, state_file };
        for (id, Record { trial, metrics, is_cut }) in records {
            results.trials.push(trial);
            if is_cut {
                results.cut.insert(id);
            }
            if !metrics.is_empty() {
                results.metrics.insert(id, metrics);
            }
        }
        results
    }

    fn rank(&self, trial: &Trial) -> Rank {
        trial.rank_as(&trial.status, self.cut.contains(&trial.id), &self.study)
    }

    fn count_with(&self, status: &str) -> usize {
        self.trials.iter().filter(|trial| trial.status.name() == status).count()
    }

    fn row<'a>(&'a self, trial: &'a Trial) -> (&'a Trial, &'a [Metrics]) {
        let steps = self.metrics(trial);
        (trial, &steps[..trial.counted_steps(&self.study).min(steps.len())])
    }

    /// The trial with the best last score. A trial that the scheduler has stopped wins only if there is no other candidate. `None` if all
    /// trials have failed.
    ///
    /// With [`Tuner::best_step`](crate::Tuner::best_step), it is the trial with the best score in any step.
    #[must_use]
    pub fn best(&self) -> Option<&Trial> {
        let best = self.trials.iter().min_by_key(|trial| self.rank(trial));
        best.filter(|trial| trial.loss(&self.study).is_finite())
    }

    /// The step by which the search has judged a trial, counted from 1, and the score of that step. It is the last step, or the
    /// [best step](crate::Tuner::best_step). `None` if the trial has no score.
    #[must_use]
    pub fn counted_step(&self, trial: &Trial) -> Option<(usize, f64)> {
        let score = trial.counted_score(&self.study)?;
        Some((trial.counted_steps(&self.study), score))
    }

    /// The state of the search's best trial after its [counted step](Results::counted_step), such as the weights of its model.
    ///
    /// # Errors
    /// [`Error::NoState`] if all trials have failed, the best trial has no state, or its `save` has failed.
    pub fn best_state(&self) -> Result<Bytes> {
        self.state.clone().map_err(Error::NoState)
    }

    /// The file with the bytes of [`Results::best_state`], if the search has a folder.
    #[must_use]
    pub fn best_state_file(&self) -> Option<&Path> {
        self.state_file.as_deref()
    }

    /// The metrics of each step of a trial. It is empty unless the trials [report](crate::reporting) metrics.
    #[must_use]
    pub fn metrics(&self, trial: &Trial) -> &[Metrics] {
        self.metrics.get(&trial.id).map_or(&[], Vec::as_slice)
    }

    /// The last value that a trial has reported with this name, up to its [counted step](Results::counted_step). It can be NaN.
    #[must_use]
    pub fn metric(&self, trial: &Trial, name: &str) -> Option<f64> {
        let (_, counted_steps) = self.row(trial);
        last_value(counted_steps, name)
    }

    /// One row for each trial: `trial`, `status`, `steps`, the counted `score`, the hyperparameters, [each metric](Results::metric), and
    /// `error`. A hyperparameter or metric with the name of another column gets the prefix `config.` or `metric.`.
    ///
    /// A text that a spreadsheet would take for a formula gets the prefix `'`. [`Results::json`] has the exact texts.
    #[must_use]
    pub fn csv(&self) -> String {
        sheet::csv(&self.study, self.trials.iter().map(|trial| self.row(trial)).collect())
    }

    /// An array of the trials, with all their scores and metrics.
    #[must_use]
    pub fn json(&self) -> String {
        // `is_cut: false` leaves that field out of the JSON, also for a trial that was cut.
        let records: Vec<_> =
            self.trials.iter().map(|trial| Record { trial, metrics: self.metrics(trial), is_cut: false }).collect();
        serde_json::to_string(&records).expect("invariant: trials contain only texts and numbers")
    }
}

impl fmt::Display for Results {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut ranked: Vec<&Trial> = self.trials.iter().collect();
        ranked.sort_by_key(|trial| self.rank(trial));
        let shown = ranked.into_iter().take(SHOWN_MAX).map(|trial| self.row(trial));
        writeln!(f, "{}", table(&self.study, shown.collect()))?;
        let finished = self.count_with("finished");
        let stopped = self.count_with("stopped");
        let failed = self.count_with("failed");
        let running = self.count_with("running");
        write!(f, "{} trials: {finished} finished, {stopped} stopped early, {failed} failed", self.trials.len())?;
        if running > 0 {
            write!(f, ", {running} unfinished at the time limit")?;
        }
        if let Some(trial) = self.trials.iter().find(|trial| matches!(trial.status, Status::Failed(_))) {
            write!(f, "\ntrial {}: {}", trial.id, trial.status.error())?;
        }
        Ok(())
    }
}
