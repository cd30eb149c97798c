//! The tree-structured Parzen estimator, in the unit cube.
//!
//! The observations are divided into the best tenth and the others. Each group forms a mixture of kernels over all dimensions, with one
//! uniform component. TPE draws candidates from the mixture of the best observations, and proposes the candidate with the largest ratio
//! of the two densities. The bandwidths and weights follow Watanabe, *Tree-Structured Parzen Estimator* (arXiv:2304.11127), section 3.
//!
//! Only the latest of the other observations are kept. So a proposal takes constant time.

use std::collections::VecDeque;

use fastrand::Rng;

use crate::space::{Dimension, Space};

const STARTUP_TRIALS: usize = 10;
const BEST_MAX: usize = 25;
const OTHERS_MAX: usize = 100;
/// The smallest deviation of a kernel is this, divided by the number of observations.
const DEVIATION_SCALE: f64 = 3.0;
/// A sum of densities leaves out each term whose logarithm is at least this far below the largest logarithm.
const NEGLIGIBLE_LOG_GAP: f64 = 12.0;

#[derive(Default)]
pub(super) struct Tpe {
    /// The losses and points of the best observations, with the lowest loss first.
    best: Vec<(f64, Vec<f64>)>,
    others: VecDeque<Vec<f64>>,
    observed: usize,
}

impl Tpe {
    pub(super) fn observe(&mut self, point: Vec<f64>, loss: f64) {
        self.observed += 1;
        let place = self.best.partition_point(|(other, _)| *other <= loss);
        self.best.insert(place, (loss, point));
        if self.best.len() > BEST_MAX
            && let Some((_, displaced)) = self.best.pop()
        {
            self.others.push_back(displaced);
        }
        if self.others.len() > OTHERS_MAX {
            self.others.pop_front();
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.observed >= STARTUP_TRIALS && self.best.first().is_some_and(|(loss, _)| loss.is_finite())
    }

    pub(super) fn propose(&self, space: &Space, candidates: usize, rng: &mut Rng) -> Vec<f64> {
        let scored = self.best.partition_point(|(loss, _)| loss.is_finite());
        let good_len = self.observed.div_ceil(10).min(scored);
        let (good, rest) = self.best.split_at(good_len);
        let rest_points = rest.iter().map(|(_, point)| point);
        let bad_points: Vec<&[f64]> = rest_points.chain(&self.others).map(Vec::as_slice).collect();
        let bad_mixture = Mixture::new(space, &bad_points, |_rank| 1.0, self.observed);
        let good_points: Vec<&[f64]> = good.iter().map(|(_, point)| point.as_slice()).collect();
        let weight_by_rank = |rank: usize| 2.0 * (good_len - rank) as f64 / good_len as f64;
        let good_mixture = Mixture::new(space, &good_points, weight_by_rank, self.observed);
        let rated = (0..candidates).map(|_| {
            let point = good_mixture.sample(rng);
            let log_ratio = good_mixture.log_density(&point) - bad_mixture.log_density(&point);
            (log_ratio, point)
        });
        let best = rated.max_by(|(a, _), (b, _)| a.total_cmp(b));
        best.map(|(_, point)| point).unwrap_or_default()
    }
}

/// The kernels of a mixture in one dimension.
struct Axis {
    centers: Vec<f64>,
    kind: Kernel,
    /// The number of values, if they are discrete.
    count: Option<f64>,
}

impl Axis {
    /// A coordinate from one kernel, or from the uniform component. A discrete coordinate is in the middle of its value's interval.
    fn sample(&self, kernel: Option<usize>, rng: &mut Rng) -> f64 {
        let unit = match kernel {
            Some(kernel) => self.sample_kernel(kernel, rng),
            None => rng.f64(),
        };
        let Some(count) = self.count else { return unit };
        let index = (unit * count).floor().min(count - 1.0);
        (index + 0.5) / count
    }

    fn sample_kernel(&self, kernel: usize, rng: &mut Rng) -> f64 {
        let center = self.centers[kernel];
        match &self.kind {
            Kernel::Normal { inverse_deviations } => truncated_normal(center, inverse_deviations[kernel].recip(), rng),
            Kernel::Choice { change_probability, .. } => {
                let keeps_value = rng.f64() >= *change_probability;
                if keeps_value {
                    center
                } else {
                    rng.f64()
                }
            }
        }
    }
}

enum Kernel {
    /// A normal distribution around each center.
    Normal { inverse_deviations: Vec<f64> },
    /// A uniformly random one of the `choices` values with `change_probability`, and the value of the center otherwise.
    Choice { choices: f64, change_probability: f64 },
}

struct Mixture {
    axes: Vec<Axis>,
    /// The weight of each kernel. The uniform component has the weight 1.
    weights: Vec<f64>,
    /// The logarithm of each kernel's weight and normalisation.
    log_factors: Vec<f64>,
}

/// The deviation of each center: the larger distance to its two neighbours, but at least `least`.
fn deviations(centers: &[f64], least: f64) -> Vec<f64> {
    let mut order: Vec<usize> = (0..centers.len()).collect();
    order.sort_unstable_by(|a, b| centers[*a].total_cmp(&centers[*b]));
    let mut deviations = vec![least; centers.len()];
    for &[lower, upper] in order.array_windows() {
        let gap = centers[upper] - centers[lower];
        deviations[lower] = deviations[lower].max(gap);
        deviations[upper] = deviations[upper].max(gap);
    }
    deviations
}

impl Mixture {
    fn new(space: &Space, points: &[&[f64]], weight: impl Fn(usize) -> f64, observed: usize) -> Self {
        let weights: Vec<f64> = (0..points.len()).map(weight).collect();
        let mut log_factors: Vec<f64> = weights.iter().map(|weight| weight.ln()).collect();
        let mut axes = Vec::new();
        for (at, dimension) in space.dimensions().enumerate() {
            let centers: Vec<f64> = points.iter().map(|point| point[at]).collect();
            let count = dimension.count().map(|count| count as f64);
            if matches!(dimension, Dimension::Choice(_))
                && let Some(choices) = count
            {
                let change_probability = choices / (points.len() as f64 + choices);
                axes.push(Axis { centers, kind: Kernel::Choice { choices, change_probability }, count });
                continue;
            }
            let least_for_integers = count.map_or(0.0, |count| 0.4 / count);
            let least = (DEVIATION_SCALE / observed as f64).max(0.01).max(least_for_integers);
            let inverse_deviations: Vec<f64> = deviations(&centers, least).into_iter().map(f64::recip).collect();
            let scale = std::f64::consts::TAU.sqrt().recip();
            for (factor, inverse) in log_factors.iter_mut().zip(&inverse_deviations) {
                *factor += (scale * inverse).ln();
            }
            axes.push(Axis { centers, kind: Kernel::Normal { inverse_deviations }, count });
        }
        Self { axes, weights, log_factors }
    }

    fn sample(&self, rng: &mut Rng) -> Vec<f64> {
        let kernel = self.choose_kernel(rng);
        self.axes.iter().map(|axis| axis.sample(kernel, rng)).collect()
    }

    /// Draws a kernel by the weights. `None` is the uniform component.
    fn choose_kernel(&self, rng: &mut Rng) -> Option<usize> {
        let total_weight = 1.0 + self.weights.iter().sum::<f64>();
        let mut left = rng.f64() * total_weight;
        for (kernel, weight) in self.weights.iter().enumerate() {
            left -= weight;
            if left < 0.0 {
                return Some(kernel);
            }
        }
        None
    }

    /// The logarithm of the density at a point, up to a constant.
    fn log_density(&self, point: &[f64]) -> f64 {
        let mut logs = self.log_factors.clone();
        for (axis, unit) in self.axes.iter().zip(point) {
            let kernels = logs.iter_mut().zip(&axis.centers);
            match &axis.kind {
                Kernel::Normal { inverse_deviations } => {
                    for ((log, center), inverse) in kernels.zip(inverse_deviations) {
                        *log -= 0.5 * ((unit - center) * inverse).powi(2);
                    }
                }
                Kernel::Choice { choices, change_probability } => {
                    let log_if_same = ((1.0 - change_probability) * choices + change_probability).ln();
                    let log_if_different = change_probability.ln();
                    for (log, center) in kernels {
                        *log += if center == unit { log_if_same } else { log_if_different };
                    }
                }
            }
        }
        let uniform_log = 0.0;
        let largest = logs.iter().copied().fold(uniform_log, f64::max);
        let significant = logs.into_iter().chain([uniform_log]).filter(|log| *log > largest - NEGLIGIBLE_LOG_GAP);
        let relative_sum: f64 = significant.map(|log| (log - largest).exp()).sum();
        largest + relative_sum.ln()
    }
}

/// A normal sample (Box and Muller, 1958), truncated to the range from 0 to 1.
fn truncated_normal(center: f64, deviation: f64, rng: &mut Rng) -> f64 {
    for _ in 0..32 {
        let radius = (-2.0 * (1.0 - rng.f64()).ln()).sqrt();
        let angle = std::f64::consts::TAU * rng.f64();
        let unit = center + deviation * radius * angle.cos();
        if (0.0..=1.0).contains(&unit) {
            return unit;
        }
    }
    center
}
