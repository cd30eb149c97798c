//! Proposes the configuration of each trial.
//!
//! TPE has one model for each part of a conditional space, with only the trials that used that part. So TPE improves the settings of
//! a model family even while all trials of that family are worse than the trials of another family.

mod tpe;

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use self::tpe::Tpe;
use crate::{space::PartPath, Config, Space, Study};

/// The number of samples among which TPE chooses. The number halves each time TPE proposes a configuration that was already tried.
const CANDIDATES: usize = 24;
/// After this many proposals of configurations that were already tried, the search takes any untried configuration.
const PROPOSALS_MAX: usize = 16;
/// The share of proposals in which TPE decides a condition at random, since a part that needs tuning looks bad in its first trials.
const EXPLORED_SHARE: f64 = 0.5;

/// How a search chooses the configuration of each trial. No configuration is proposed twice while the space has untried configurations.
///
/// Pass it to [`Tuner::search`](crate::Tuner::search). [`Tuner`](crate::Tuner) has an example with a grid, and the [crate's page](crate)
/// has an example with TPE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Search {
    /// Each combination of values in turn; the first hyperparameter changes fastest. Further trials repeat the grid.
    Grid,
    /// Uniform samples. The configuration depends only on the seed and the number of the trial.
    Random,
    /// The tree-structured Parzen estimator (Bergstra et al., 2011): after ten random trials, it proposes configurations that
    /// resemble the best configurations so far. It uses the last score of each ended trial.
    Tpe,
}

/// The random generator for a trial. Each `stream` gives different numbers.
pub(crate) fn rng_of(study: &Study, trial: usize, stream: u64) -> Rng {
    let scramble = |seed: u64| Rng::with_seed(seed).u64(..);
    let with_trial = scramble(study.seed) ^ trial as u64;
    let with_stream = scramble(with_trial) ^ stream;
    Rng::with_seed(scramble(with_stream))
}

pub(crate) struct Searcher<'a> {
    study: &'a Study,
    cells: usize,
    /// The keys of the configurations that trials have used. A configuration with a continuous value has no key.
    tried: BTreeSet<Vec<usize>>,
    models: BTreeMap<PartPath, Tpe>,
}

impl<'a> Searcher<'a> {
    pub(crate) fn new(study: &'a Study) -> Self {
        Self { study, cells: study.space.cells(), tried: BTreeSet::new(), models: BTreeMap::new() }
    }

    /// Records that a trial of this or of an earlier run has this configuration.
    pub(crate) fn on_tried(&mut self, config: &Config) {
        if let Some(key) = self.study.space.key(config) {
            self.tried.insert(key);
        }
    }

    /// Records that a trial has ended. A failed trial has an infinite loss.
    pub(crate) fn on_ended(&mut self, config: &Config, loss: f64) {
        if self.study.search == Search::Tpe {
            for (path, part) in self.study.space.parts(config) {
                self.models.entry(path).or_default().observe(part.point(config), loss);
            }
        }
    }

    pub(crate) fn propose(&mut self, trial: usize) -> Config {
        let config = self.choose(trial, &mut rng_of(self.study, trial, 0));
        self.on_tried(&config);
        config
    }

    fn choose(&self, trial: usize, rng: &mut Rng) -> Config {
        let try_first = &self.study.first;
        let given = try_first.get(trial);
        if self.study.search == Search::Grid && given.is_none() {
            let cell = (trial - try_first.len()) % self.cells;
            // Only a configuration from `try_first` can already have taken this trial's cell.
            if !try_first.is_empty()
                && let Some(untried) = self.untried_from(cell, rng)
            {
                return untried;
            }
            return self.study.space.cell(cell, rng);
        }
        if !self.is_exhausted() {
            for earlier_proposals in 0..PROPOSALS_MAX {
                let candidates = (CANDIDATES >> earlier_proposals).max(1);
                let config = self.sample(given, candidates, rng);
                if self.is_untried(&config) {
                    return config;
                }
            }
        }
        if given.is_none() {
            let cell = rng.usize(..self.cells);
            if let Some(untried) = self.untried_from(cell, rng) {
                return untried;
            }
        }
        self.sample(given, CANDIDATES, rng)
    }

    fn sample(&self, given: Option<&Config>, candidates: usize, rng: &mut Rng) -> Config {
        let given = given.cloned().unwrap_or_default();
        self.study.space.complete(given, |path, part| self.sample_part(path, part, candidates, rng))
    }

    /// A point in one part of the space. It comes from the part's model if that model is ready, and is random otherwise.
    fn sample_part(&self, path: &[usize], part: &Space, candidates: usize, rng: &mut Rng) -> Vec<f64> {
        let Some(model) = self.models.get(path).filter(|model| model.is_ready()) else {
            return part.dimensions().map(|_| rng.f64()).collect();
        };
        let mut point = model.propose(part, candidates, rng);
        for (unit, (name, _)) in point.iter_mut().zip(part.parameters()) {
            if part.has_condition_on(name) && rng.f64() < EXPLORED_SHARE {
                *unit = rng.f64();
            }
        }
        point
    }

    fn is_exhausted(&self) -> bool {
        self.tried.len() >= self.cells
    }

    fn is_untried(&self, config: &Config) -> bool {
        self.study.space.key(config).is_none_or(|key| !self.tried.contains(&key))
    }

    /// The first untried cell of the grid, starting at the cell `start` and wrapping around.
    fn untried_from(&self, start: usize, rng: &mut Rng) -> Option<Config> {
        if self.is_exhausted() {
            return None;
        }
        let cells = (start..self.cells).chain(0..start);
        cells.map(|cell| self.study.space.cell(cell, rng)).find(|config| self.is_untried(config))
    }
}
