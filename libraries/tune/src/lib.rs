//! Hyperparameter search on Actinic, after Ray Tune (Liaw et al., 2018).
//!
//! A [`Tuner`] runs your training with many different settings in parallel, and finds the settings with the best score.
//!
//! A *trial* runs one configuration from a [`Space`]. A [`Search`] proposes the configurations. A trial takes one or more *steps*,
//! each with a score, and a [`Scheduler`] may stop or change the trial between steps. A [`Trainable`] turns trials into tasks or actors,
//! which may start tasks and actors of their own. The [`Results`] have the scores of all trials, and the final state of the best trial.
//!
//! # Examples
//!
//! This program searches for a learning rate and a number of layers. A formula stands for the training:
//!
//! ```
//! use actinic::prelude::*;
//! use actinic_tune::{function, Config, Search, Space, Tuner};
//!
//! #[remote]
//! fn loss(config: Config) -> f64 {
//!     (config.float("rate").log10() + 3.0).powi(2) + config.int("layers") as f64
//! }
//!
//! let _rt = Runtime::init()?;
//! let space = Space::new().log_uniform("rate", 1e-6, 1.0).int("layers", 1, 4);
//! let results = Tuner::minimize(space).search(Search::Tpe).trials(200).run(function(|config| loss.remote(config)))?;
//! let best = results.best().ok_or("all trials have failed")?;
//! assert!((1e-4..1e-2).contains(&best.config.float("rate")));
//! println!("{results}");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Metrics
//!
//! These metrics appear at `/metrics` of the dashboard. A gauge also has the label `worker`, and a counter has the label `node`. The
//! label `search` numbers the searches that run in one process.
//!
//! | metric | labels | meaning |
//! |---|---|---|
//! | `tune_trials` | `search`, `state` | trials that are `waiting`, `running`, `finished`, `stopped` or `failed` |
//! | `tune_best_score` | `search` | the score of the best ended trial, or NaN |
//! | `tune_ended_trials_total` | `state` | the ended trials of all searches |
#![deny(missing_docs)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod config;
mod folder;
mod results;
mod run;
mod scheduler;
mod search;
mod space;
mod trainable;

use std::{path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

pub use self::{
    config::{Config, Value},
    results::{Metrics, Results, Status, Trial},
    scheduler::Scheduler,
    search::Search,
    space::Space,
    trainable::{actors, function, reporting, stepwise, Reporter, Trainable},
};

/// Why a search failed. A failed trial does not fail the search: see [`Status::Failed`].
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The space or a setting is invalid.
    #[error("invalid search: {0}")]
    Invalid(String),
    /// A file of the search cannot be read or written.
    #[error("cannot use {}: {reason}", path.display())]
    File {
        /// The file or folder.
        path: PathBuf,
        /// What is wrong.
        reason: String,
    },
    /// This thread has no runtime, or the runtime has ended.
    #[error(transparent)]
    Runtime(#[from] actinic::TaskError),
    /// The results lack the state of the best trial.
    #[error("the search has no state of a best trial: {0}")]
    NoState(String),
}

/// Prints the `Display` message, since `main` prints a returned error with `Debug`.
impl std::fmt::Debug for Error {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        std::fmt::Display::fmt(self, f)
    }
}

/// The result type of this crate's functions.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The settings that must stay the same when a search resumes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Study {
    space: Space,
    is_maximized: bool,
    search: Search,
    scheduler: Scheduler,
    steps: usize,
    seed: u64,
    /// The configurations of `Tuner::try_first`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    first: Vec<Config>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    counts_best_step: bool,
}

impl Study {
    /// The settings in which a saved study differs, for an error.
    fn differences(&self, saved: &Self) -> String {
        let mut changes = Vec::new();
        if self.space != saved.space {
            changes.push(format!("the space, at {}", self.space.differences(&saved.space)));
        }
        if self.is_maximized != saved.is_maximized {
            changes.push("`minimize` or `maximize`".to_owned());
        }
        if self.search != saved.search {
            changes.push(format!("the search was {:?}", saved.search));
        }
        if self.scheduler != saved.scheduler {
            changes.push(format!("the scheduler was {:?}", saved.scheduler));
        }
        if self.steps != saved.steps {
            changes.push("`steps`".to_owned());
        }
        if self.seed != saved.seed {
            changes.push(format!("the seed was {}", saved.seed));
        }
        if self.first != saved.first {
            changes.push("`try_first`".to_owned());
        }
        if self.counts_best_step != saved.counts_best_step {
            changes.push("`best_step`".to_owned());
        }
        changes.join("; ")
    }

    /// Converts a score to a loss. A lower loss is always better.
    fn loss(&self, score: f64) -> f64 {
        if self.is_maximized {
            -score
        } else {
            score
        }
    }
}

/// Searches a [`Space`] for the configuration with the best score.
///
/// Create it with [`Tuner::minimize`] or [`Tuner::maximize`], and call [`Tuner::run`].
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{function, Config, Search, Space, Tuner};
///
/// #[remote]
/// fn area(config: Config) -> f64 {
///     let width = config.float("width");
///     width * (10.0 - width)
/// }
///
/// let _rt = Runtime::init()?;
/// let tuner = Tuner::maximize(Space::new().int("width", 1, 9)).search(Search::Grid).concurrency(4);
/// let results = tuner.run(function(|config| area.remote(config)))?;
/// assert_eq!(results.trials.len(), 9);
///
/// let best = results.best().ok_or("all trials have failed")?;
/// assert_eq!(best.config.int("width"), 5);
/// assert_eq!(best.score(), Some(25.0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Tuner {
    study: Study,
    /// The steps that the program has set. A run writes this number, or else the trainable's default, to `Study::steps`.
    steps: Option<usize>,
    trials: Option<usize>,
    concurrency: Option<usize>,
    checkpoint_every: Option<usize>,
    trial_time_limit: Option<Duration>,
    time_limit: Option<Duration>,
    folder: Option<PathBuf>,
    shows_table: bool,
    retries_failed: bool,
    resumes_unchecked: bool,
}

impl Tuner {
    /// Creates a search for the lowest score. It is random, unless you set [`Tuner::search`].
    pub fn minimize(space: Space) -> Self {
        let study = Study {
            space,
            is_maximized: false,
            search: Search::Random,
            scheduler: Scheduler::Fifo,
            steps: 1,
            seed: 0,
            first: Vec::new(),
            counts_best_step: false,
        };
        Self {
            study,
            steps: None,
            trials: None,
            concurrency: None,
            checkpoint_every: None,
            trial_time_limit: None,
            time_limit: None,
            folder: None,
            shows_table: true,
            retries_failed: false,
            resumes_unchecked: false,
        }
    }

    /// Creates a search for the highest score. It is random, unless you set [`Tuner::search`].
    pub fn maximize(space: Space) -> Self {
        let mut tuner = Self::minimize(space);
        tuner.study.is_maximized = true;
        tuner
    }

    /// Sets how the configuration of each trial is chosen. The default is [`Search::Random`].
    pub fn search(mut self, search: Search) -> Self {
        self.study.search = search;
        self
    }

    /// Sets how trials are stopped or changed between their steps. By default, each trial takes all steps.
    pub fn scheduler(mut self, scheduler: Scheduler) -> Self {
        self.study.scheduler = scheduler;
        self
    }

    /// Judges each trial by its best step instead of its last step, such as the epoch before a model overfits. A trial that the
    /// scheduler has stopped can then win, too. [`Results::best_state`] is the state after the best step.
    ///
    /// This option does not suit [`Scheduler::Pbt`], which changes the configuration between the steps.
    ///
    /// # Examples
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_tune::{reporting, Config, Reporter, Space, Tuner};
    ///
    /// #[remote]
    /// fn overfit(_config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
    ///     reporter.report([("loss", 0.9)], b"first model".to_vec())?;
    ///     reporter.report([("loss", 0.2)], b"second model".to_vec())?;
    ///     reporter.report([("loss", 0.5)], b"third model".to_vec())
    /// }
    ///
    /// let _rt = Runtime::init()?;
    /// let tuner = Tuner::minimize(Space::new().uniform("rate", 0.0, 1.0)).trials(1).best_step();
    /// let results = tuner.run(reporting("loss", |config, reporter| overfit.remote(config, reporter)))?;
    ///
    /// let best = results.best().ok_or("all trials have failed")?;
    /// assert_eq!(results.counted_step(best), Some((2, 0.2)));
    /// let model = results.best_state()?;
    /// assert_eq!(&model[..], b"second model");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn best_step(mut self) -> Self {
        self.study.counts_best_step = true;
        self
    }

    /// The number of trials. The default is 100, or the whole grid. A resume may raise the number.
    pub fn trials(self, trials: usize) -> Self {
        Self { trials: Some(trials), ..self }
    }

    /// Adds a configuration to try before the search proposes its own. It counts as one of the trials, and the search chooses any values
    /// that are missing.
    ///
    /// # Examples
    ///
    /// ```
    /// # use actinic::prelude::*;
    /// # use actinic_tune::{function, Config, Space, Tuner};
    /// # #[remote]
    /// # fn baseline_loss(config: Config) -> f64 { config.float("rate") }
    /// # let _rt = Runtime::init()?;
    /// let space = Space::new().log_uniform("rate", 1e-5, 0.1).int("layers", 1, 4);
    /// let baseline = Config::default().with("rate", 0.001);
    /// let tuner = Tuner::minimize(space).trials(5).try_first(baseline);
    /// let results = tuner.run(function(|config| baseline_loss.remote(config)))?;
    /// assert_eq!(results.trials[0].config.float("rate"), 0.001);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn try_first(mut self, config: Config) -> Self {
        self.study.first.push(config);
        self
    }

    /// The steps of a trial that is not stopped early. The default is 1; for [`reporting`], it is all steps of the loop.
    pub fn steps(self, steps: usize) -> Self {
        Self { steps: Some(steps), ..self }
    }

    /// Ends a trial after this time, even within a step. The trial then counts as stopped, or as failed if it has no score. Its last score
    /// competes with the scores of finished trials.
    ///
    /// The time includes repeated steps, and starts anew after a resume. It does not include the wait for the rest of a population. While
    /// another trial runs, it also excludes the time in which the trial's task, actor or first group of workers waits for resources.
    /// While a trial is better than all ended trials, it is saved after each step.
    ///
    /// On a cluster, a stuck trial is killed with its process. In embedded mode, a stuck trial keeps its thread, and a stuck actor also
    /// keeps its resources.
    pub fn trial_time_limit(self, limit: Duration) -> Self {
        Self { trial_time_limit: Some(limit), ..self }
    }

    /// Ends [`Tuner::run`] after this time, even within steps. Unfinished trials with a score are in the results as [`Status::Running`],
    /// and continue in a resume. While a trial is better than all ended trials, it is saved after each step.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// The number of trials that run at a time. The default is the number of CPUs that the cluster has at each moment. If a population is
    /// larger than this number, its trials take turns.
    pub fn concurrency(self, trials: usize) -> Self {
        Self { concurrency: Some(trials), ..self }
    }

    /// The seed of the proposals.
    pub fn seed(mut self, seed: u64) -> Self {
        self.study.seed = seed;
        self
    }

    /// Saves a trial after every `steps` steps. After the loss of its process, or a resume, the trial continues from its last checkpoint
    /// instead of its first step. Population-based training also saves at each of its intervals.
    ///
    /// A lost trial starts again up to three times, and then once more while no other trial runs. A task has its own `max_retries` in
    /// each start.
    pub fn checkpoint_every(self, steps: usize) -> Self {
        Self { checkpoint_every: Some(steps), ..self }
    }

    /// Records the search in this folder, and writes `results.csv`, `results.json` and the state of the best trial there. If
    /// the folder has a search with the same settings, that search resumes, even after `kill -9`. Ended trials do not run again. The
    /// exception is failed trials: they run again if all trials have failed, or with [`Tuner::retry_failed`]. A URL is refused.
    ///
    /// Another build of the program, or other arguments of the trials, are refused without [`Tuner::resume_unchecked`]. To see the
    /// arguments, the search calls the trainable's closures once more; the tasks of that call do not run.
    ///
    /// | file | content |
    /// |---|---|
    /// | `winner-N.state` | the final state of the best trial; `results.best_state_file()` has its path |
    /// | `results.csv` | a row for each trial, with its last metrics; a text that a spreadsheet would take for a formula gets the prefix `'` |
    /// | `results.json` | all scores and metrics, and the exact texts |
    /// | `checkpoint-N.msgpack` | a trial that has not ended |
    ///
    /// Other ended trials keep no state. If an unfinished trial wins at the time limit, the state of the best ended trial stays, too.
    ///
    /// # Examples
    ///
    /// ```
    /// use actinic::prelude::*;
    /// use actinic_tune::{function, Config, Space, Tuner};
    ///
    /// #[remote]
    /// fn square(config: Config) -> f64 {
    ///     config.float("x").powi(2)
    /// }
    ///
    /// let _rt = Runtime::init()?;
    /// let folder = tempfile::tempdir()?;
    /// let tuner = Tuner::minimize(Space::new().uniform("x", -1.0, 1.0)).trials(3).folder(folder.path());
    /// tuner.run(function(|config| square.remote(config)))?;
    /// assert!(folder.path().join("results.csv").exists());
    ///
    /// // The second run starts only the trials that are missing.
    /// let results = tuner.trials(5).run(function(|config| square.remote(config)))?;
    /// assert_eq!(results.trials.len(), 5);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn folder(self, folder: impl Into<PathBuf>) -> Self {
        Self { folder: Some(folder.into()), ..self }
    }

    /// Keeps the trials in the [folder](Tuner::folder) although the build or the trials' arguments have changed. Use it after a change that
    /// does not affect the scores, such as a higher number of trials.
    pub fn resume_unchecked(self) -> Self {
        Self { resumes_unchecked: true, ..self }
    }

    /// Whether a resume runs the failed trials again, for example after a fix to their code. Such a resume accepts another build.
    pub fn retry_failed(self, retries_failed: bool) -> Self {
        Self { retries_failed, ..self }
    }

    /// Whether a live table of the trials is shown, if standard error is a terminal. The default is `true`.
    pub fn show_table(self, shows_table: bool) -> Self {
        Self { shows_table, ..self }
    }

    /// Runs the search on the runtime of this thread, and blocks until it has ended.
    ///
    /// # Errors
    /// If a setting is invalid, the folder cannot be used, or this thread has no runtime. A failed trial is not an error: see
    /// [`Status::Failed`].
    pub fn run(&self, trainable: impl Trainable) -> Result<Results> {
        run::run(self, trainable)
    }
}
