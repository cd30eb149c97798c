//! Proposes the configuration of each trial.
//!
//! TPE has one model for each part of a conditional space, with only the trials that used that part. So it improves the settings of
//! a model family even while all trials of that family are worse than those of another one.

mod tpe;

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use self::tpe::Tpe;
use crate::{space::PartPath, Config, Study};

/// The samples among which TPE chooses. Their number halves with each proposal that was tried before.
const CANDIDATES: usize = 24;
/// After this many proposals that were tried before, the search takes any untried configuration.
const PROPOSALS_MAX: usize = 16;
/// The share of proposals in which TPE decides a condition at random. A part that needs tuning looks bad in its first trials.
const EXPLORED_SHARE: f64 = 0.5;

/// How a search chooses the configuration of each trial. None is proposed twice while the space has untried ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Search {
    /// Each combination of values in turn; the first hyperparameter changes fastest. Further trials repeat the grid.
    Grid,
    /// Uniform samples. The configuration depends only on the seed and the number of the trial.
    Random,
    /// The tree-structured Parzen estimator (Bergstra et al., 2011): after ten random trials, it proposes configurations that
    /// resemble the best ones so far. It uses the last score of each ended trial.
    Tpe,
}

/// The random generator for a trial. Each `stream` gives other numbers.
pub(crate) fn rng_of(study: &Study, trial: usize, stream: u64) -> Rng {
    let seed = [trial as u64, stream].into_iter().fold(study.seed, |seed, part| Rng::with_seed(seed).u64(..) ^ part);
    Rng::with_seed(Rng::with_seed(seed).u64(..))
}

pub(crate) struct Searcher<'a> {
    study: &'a Study,
    cells: usize,
    /// The keys of the discrete configurations of all trials.
    tried: BTreeSet<Vec<usize>>,
    models: BTreeMap<PartPath, Tpe>,
}

impl<'a> Searcher<'a> {
    pub(crate) fn new(study: &'a Study) -> Self {
        Self { study, cells: study.space.cells(), tried: BTreeSet::new(), models: BTreeMap::new() }
    }

    /// A trial has this configuration, also one of an earlier run.
    pub(crate) fn on_tried(&mut self, config: &Config) {
        self.tried.extend(self.study.space.key(config));
    }

    /// A trial has ended. A failed one has an infinite loss.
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
        let first = &self.study.first;
        let given = first.get(trial);
        if self.study.search == Search::Grid && given.is_none() {
            let cell = (trial - first.len()) % self.cells;
            // Only the first points can have taken the cell of a trial.
            let untried = (!first.is_empty()).then(|| self.untried_from(cell, rng)).flatten();
            return untried.unwrap_or_else(|| self.study.space.cell(cell, rng));
        }
        let proposals = if self.is_exhausted() { 0 } else { PROPOSALS_MAX };
        let mut samples = (0..proposals).map(|before| self.sample(given, (CANDIDATES >> before).max(1), rng));
        let untried = samples.find(|config| self.is_untried(config));
        let untried = untried.or_else(|| given.is_none().then(|| self.untried_from(rng.usize(..self.cells), rng))?);
        untried.unwrap_or_else(|| self.sample(given, CANDIDATES, rng))
    }

    fn sample(&self, given: Option<&Config>, candidates: usize, rng: &mut Rng) -> Config {
        self.study.space.complete(given.cloned().unwrap_or_default(), |path, part| {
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
        })
    }

    fn is_exhausted(&self) -> bool {
        self.tried.len() >= self.cells
    }

    fn is_untried(&self, config: &Config) -> bool {
        self.study.space.key(config).is_none_or(|key| !self.tried.contains(&key))
    }

    /// The first untried cell of the grid from this one on.
    fn untried_from(&self, cell: usize, rng: &mut Rng) -> Option<Config> {
        let cells = (cell..self.cells).chain(0..cell).take_while(|_| !self.is_exhausted());
        cells.map(|cell| self.study.space.cell(cell, rng)).find(|config| self.is_untried(config))
    }
}
