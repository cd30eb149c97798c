//! Proposes the configuration of each trial.

mod tpe;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use self::tpe::Tpe;
use crate::{Config, Study};

/// How configurations are proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Search {
    /// Each combination of values in turn; the first hyperparameter changes fastest. Further trials repeat the grid.
    Grid,
    /// Independent samples. The configuration depends only on the seed and the number of the trial.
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

#[derive(Default)]
pub(crate) struct Searcher {
    tpe: Tpe,
}

impl Searcher {
    /// A trial has ended. A failed one has an infinite loss.
    pub(crate) fn on_ended(&mut self, study: &Study, config: &Config, loss: f64) {
        if study.search == Search::Tpe {
            self.tpe.observe(study.space.point(config), loss);
        }
    }

    pub(crate) fn propose(&self, study: &Study, trial: usize) -> Config {
        let (space, mut rng) = (&study.space, rng_of(study, trial, 0));
        match study.search {
            Search::Grid => space.config(space.dimensions().scan(trial, |rest, dimension| {
                let count = dimension.count()?;
                let index = *rest % count;
                *rest /= count;
                Some((index as f64 + 0.5) / count as f64)
            })),
            Search::Tpe if self.tpe.is_ready() => space.config(self.tpe.propose(space, &mut rng)),
            Search::Random | Search::Tpe => space.config(std::iter::repeat_with(|| rng.f64())),
        }
    }
}
