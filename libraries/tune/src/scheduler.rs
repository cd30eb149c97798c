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

/// How trials are stopped or changed between their steps. Pass it to [`Tuner::scheduler`](crate::Tuner::scheduler).
///
/// A scheduler needs trials with several steps: see [`reporting`](crate::reporting), [`stepwise`](crate::stepwise) and
/// [`actors`](crate::actors).
///
/// # Examples
///
/// ```
/// use actinic::prelude::*;
/// use actinic_tune::{reporting, Config, Reporter, Scheduler, Search, Space, Status, Tuner};
///
/// #[remote]
/// fn nine_epochs(config: Config, mut reporter: Reporter) -> Result<(), TaskError> {
///     for epoch in 1..=9 {
///         let loss = config.float("noise") / f64::from(epoch);
///         reporter.report([("loss", loss)], Bytes::new())?;
///     }
///     Ok(())
/// }
///
/// let _rt = Runtime::init()?;
/// let tuner = Tuner::minimize(Space::new().choice("noise", [1.0, 2.0]))
///     .search(Search::Grid)
///     .scheduler(Scheduler::Asha { grace: 2, reduction: 3 })
///     .concurrency(1);
/// let results = tuner.run(reporting("loss", |config, reporter| nine_epochs.remote(config, reporter)))?;
///
/// assert_eq!(results.trials[0].status, Status::Finished);
/// // The second trial is worse than the first, so it gets only its two steps of grace.
/// assert_eq!(results.trials[1].status, Status::Stopped);
/// assert_eq!(results.trials[1].scores, [2.0, 1.0]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scheduler {
    /// Each trial takes all steps.
    Fifo,
    /// Asynchronous successive halving (Li et al., 2020), in Ray's stopping form. After `grace`, `grace × reduction`, … steps, a trial
    /// stops unless it is among the best `1 / reduction` of the trials that have reached that step.
    Asha {
        /// The steps before the first decision, at least 1.
        grace: usize,
        /// At least 2; usually 3 or 4.
        reduction: usize,
    },
    /// The median stopping rule (Golovin et al., 2017). A trial stops if its best score is worse than the median of the other trials' mean
    /// scores up to the same step. The rule applies once three other trials have reached that step.
    Median {
        /// The steps before the first decision, at least 1.
        grace: usize,
    },
    /// Population-based training (Jaderberg et al., 2017), in synchronous rounds. After each interval, a trial of the worst quarter
    /// continues from the checkpoint and configuration of a trial in the best quarter. Each hyperparameter is then sampled again with a
    /// probability of 1/4. Otherwise a number moves by a tenth of its range, or at least to the next integer.
    Pbt {
        /// The steps of a round, at least 1.
        interval: usize,
    },
}

impl Scheduler {
    pub(crate) fn check(self) -> Result<()> {
        let is_valid = match self {
            Self::Fifo => true,
            Self::Asha { grace, reduction } => grace >= 1 && reduction >= 2,
            Self::Median { grace } => grace >= 1,
            Self::Pbt { interval } => interval >= 1,
        };
        if !is_valid {
            return Err(Error::Invalid(format!("{self:?}: steps must be at least 1, and a reduction at least 2")));
        }
        Ok(())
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
        // Adding zero turns −0 into +0.
        let bits = (loss + 0.0).to_bits() as i64;
        // Among negative numbers, a larger magnitude must come first.
        Self(if bits < 0 { bits ^ i64::MAX } else { bits })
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

    /// Adds a loss. The best part then has `1 / parts` of all losses, rounded up.
    fn insert(&mut self, loss: f64, parts: usize) {
        // The worst loss of the best part, which may be the new loss, moves to the others.
        self.best.push(Key::of(loss));
        if let Some(worst) = self.best.pop() {
            self.others.push(Reverse(worst));
        }
        let best_len = self.len().div_ceil(parts);
        if self.best.len() < best_len
            && let Some(Reverse(next_best)) = self.others.pop()
        {
            self.best.push(next_best);
        }
    }

    fn admits(&self, loss: f64) -> bool {
        self.best.peek().is_none_or(|worst| Key::of(loss) <= *worst)
    }
}

/// The losses that the stopping rules have seen, by the number of steps. A rung is a step at which a rule compares the trials.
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
    /// Records the next step of a trial, also in its `history`. Returns whether the trial may go on.
    pub(crate) fn on_step(&mut self, scheduler: Scheduler, history: &mut History, loss: f64) -> bool {
        history.steps += 1;
        history.sum += loss;
        history.best = history.best.min(loss);
        let steps = history.steps;
        match scheduler {
            Scheduler::Asha { grace, reduction } => {
                if !is_rung(steps, grace, reduction) {
                    return true;
                }
                let rung = self.0.entry(steps).or_default();
                rung.insert(loss, reduction);
                rung.admits(loss)
            }
            Scheduler::Median { grace } if steps >= grace => {
                let rung = self.0.entry(steps).or_default();
                let goes_on = rung.len() < MEDIAN_TRIALS_MIN || rung.admits(history.best);
                let mean_loss = history.sum / steps as f64;
                // With two parts, the best part ends at the median.
                rung.insert(mean_loss, 2);
                goes_on
            }
            Scheduler::Fifo | Scheduler::Median { .. } | Scheduler::Pbt { .. } => true,
        }
    }
}

/// Whether `steps` is `grace` times a power of `reduction`.
fn is_rung(steps: usize, grace: usize, reduction: usize) -> bool {
    if !steps.is_multiple_of(grace) {
        return false;
    }
    let multiple = steps / grace;
    let exponent = multiple.ilog(reduction);
    reduction.pow(exponent) == multiple
}

/// Pairs each trial of the worst quarter with a better trial of the best quarter. `population` has the loss of each trial.
pub(crate) fn exploits(mut population: Vec<(usize, f64)>, rng: &mut Rng) -> Vec<(usize, usize)> {
    population.sort_by(|(_, a), (_, b)| a.total_cmp(b));
    // The `min` matters only for a population of one trial, which has no pair.
    let quarter = population.len().div_ceil(4).min(population.len() / 2);
    let mut pairs = Vec::new();
    for &(worse, worse_loss) in population.iter().rev().take(quarter) {
        let (better, better_loss) = population[rng.usize(..quarter)];
        if better_loss < worse_loss {
            pairs.push((worse, better));
        }
    }
    pairs
}

/// Perturbs a configuration. If the result uses a part of the space that `config` did not use, that part is sampled at random.
pub(crate) fn explore(space: &Space, config: &Config, rng: &mut Rng) -> Config {
    let used_parts = space.parts(config);
    space.complete(Config::default(), |path, part| {
        let is_new = !used_parts.iter().any(|(used_path, _)| used_path == path);
        let mut point = part.point(config);
        for (unit, dimension) in point.iter_mut().zip(part.dimensions()) {
            *unit = if is_new { rng.f64() } else { perturb(dimension, *unit, rng) };
        }
        point
    })
}

/// Samples a coordinate again with a probability of 1/4. Otherwise a number moves up or down, and a choice stays.
fn perturb(dimension: &Dimension, unit: f64, rng: &mut Rng) -> f64 {
    if rng.usize(..4) == 0 {
        return rng.f64();
    }
    if matches!(dimension, Dimension::Choice(_)) {
        return unit;
    }
    let integer_width = dimension.count().map_or(0.0, |count| 1.0 / count as f64);
    let distance = integer_width.max(0.1);
    let moved = if rng.bool() { unit + distance } else { unit - distance };
    moved.clamp(0.0, 1.0)
}
