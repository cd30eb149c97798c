//! Decides between the steps of a trial whether it goes on. No clock and no runtime is involved.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use crate::{space::Dimension, Config, Error, Result, Space};

/// The median rule needs this many other trials at a step.
const MEDIAN_TRIALS_MIN: usize = 3;

/// How trials are stopped or changed between their steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scheduler {
    /// Each trial takes all steps.
    Fifo,
    /// Asynchronous successive halving (Li et al., 2020), in Ray's stopping form. After `grace`, `grace × reduction`, … steps, a trial
    /// stops unless it is among the best `1 / reduction` of the trials that have come so far.
    Asha {
        /// The steps before the first decision, at least 1.
        grace: usize,
        /// At least 2; usually 3 or 4.
        reduction: usize,
    },
    /// The median stopping rule (Golovin et al., 2017). A trial stops if its best score is worse than the median of the mean scores
    /// that at least three other trials had up to the same step.
    Median {
        /// The steps before the first decision, at least 1.
        grace: usize,
    },
    /// Population-based training (Jaderberg et al., 2017), in synchronous rounds. After each interval, a trial of the worst quarter
    /// continues from the checkpoint and configuration of one of the best quarter. Each hyperparameter is then sampled again with a
    /// probability of 1/4. Otherwise a number moves by a tenth of its range, or at least to the next integer.
    Pbt {
        /// The steps of a round, at least 1.
        interval: usize,
    },
}

impl Scheduler {
    pub(crate) fn check(self) -> Result<()> {
        match self {
            Self::Asha { grace: 0, .. }
            | Self::Asha { reduction: 0 | 1, .. }
            | Self::Median { grace: 0 }
            | Self::Pbt { interval: 0 } => {
                Err(Error::Invalid(format!("{self:?}: steps must be at least 1, and a reduction at least 2")))
            }
            _ => Ok(()),
        }
    }

    /// Whether a trial waits for the population after this number of steps.
    pub(crate) fn is_barrier(self, steps: usize) -> bool {
        matches!(self, Self::Pbt { interval } if steps > 0 && steps.is_multiple_of(interval))
    }
}

/// A loss with a total order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key(i64);

impl Key {
    /// As `f64::total_cmp`, but both zeros are equal.
    pub(crate) fn of(loss: f64) -> Self {
        let bits = (loss + 0.0).to_bits() as i64;
        Self(bits ^ (((bits >> 63) as u64) >> 1) as i64)
    }
}

/// Losses, divided into the best part and the others. An insertion takes logarithmic time.
#[derive(Default)]
struct Quantile {
    best: BinaryHeap<Key>,
    others: BinaryHeap<Reverse<Key>>,
}

impl Quantile {
    fn len(&self) -> usize {
        self.best.len() + self.others.len()
    }

    /// Adds a loss. The best part then has `1 / parts` of all, rounded up.
    fn insert(&mut self, loss: f64, parts: usize) {
        self.best.push(Key::of(loss));
        self.others.extend(self.best.pop().map(Reverse));
        if self.best.len() < self.len().div_ceil(parts) {
            self.best.extend(self.others.pop().map(|Reverse(key)| key));
        }
    }

    fn admits(&self, loss: f64) -> bool {
        self.best.peek().is_none_or(|worst| Key::of(loss) <= *worst)
    }
}

/// What the stopping rules have seen at each step.
#[derive(Default)]
pub(crate) struct Rungs(BTreeMap<usize, Quantile>);

/// The losses of a trial so far.
#[derive(Clone, Copy)]
pub(crate) struct History {
    pub(crate) steps: usize,
    sum: f64,
    best: f64,
}

impl History {
    pub(crate) const EMPTY: Self = Self { steps: 0, sum: 0.0, best: f64::INFINITY };
}

impl Rungs {
    /// A trial has taken its next step. Returns whether it may go on.
    pub(crate) fn on_step(&mut self, scheduler: Scheduler, history: &mut History, loss: f64) -> bool {
        *history = History { steps: history.steps + 1, sum: history.sum + loss, best: history.best.min(loss) };
        let steps = history.steps;
        match scheduler {
            Scheduler::Asha { grace, reduction } => {
                if !steps.is_multiple_of(grace) || reduction.pow((steps / grace).ilog(reduction)) != steps / grace {
                    return true;
                }
                let rung = self.0.entry(steps).or_default();
                rung.insert(loss, reduction);
                rung.admits(loss)
            }
            Scheduler::Median { grace } if steps >= grace => {
                let rung = self.0.entry(steps).or_default();
                let goes_on = rung.len() < MEDIAN_TRIALS_MIN || rung.admits(history.best);
                rung.insert(history.sum / steps as f64, 2);
                goes_on
            }
            Scheduler::Fifo | Scheduler::Median { .. } | Scheduler::Pbt { .. } => true,
        }
    }
}

/// Pairs each trial of the worst quarter with a better one of the best quarter. The argument has the loss of each trial.
pub(crate) fn exploits(mut population: Vec<(usize, f64)>, rng: &mut Rng) -> Vec<(usize, usize)> {
    population.sort_by(|a, b| a.1.total_cmp(&b.1));
    let quarter = population.len().div_ceil(4).min(population.len() / 2);
    let pairs = population.iter().rev().take(quarter).map(|worse| (worse, &population[rng.usize(..quarter)]));
    pairs.filter(|(worse, better)| better.1 < worse.1).map(|(worse, better)| (worse.0, better.0)).collect()
}

/// Perturbs a configuration. A part of the space that it did not use is sampled.
pub(crate) fn explore(space: &Space, config: &Config, rng: &mut Rng) -> Config {
    let used = space.parts(config);
    space.complete(Config::default(), |path, part| {
        let is_new = used.iter().all(|(other, _)| other != path);
        let perturb = |(dimension, unit): (&Dimension, f64)| match dimension {
            _ if is_new || rng.usize(..4) == 0 => rng.f64(),
            Dimension::Choice(_) => unit,
            _ => {
                let distance = dimension.count().map_or(0.0, |count| 1.0 / count as f64).max(0.1);
                (if rng.bool() { unit + distance } else { unit - distance }).clamp(0.0, 1.0)
            }
        };
        part.dimensions().zip(part.point(config)).map(perturb).collect()
    })
}
