//! The tree-structured Parzen estimator, in the unit cube.
//!
//! The observations are divided into the best tenth and the others. Each part is a mixture of kernels over all dimensions, with one
//! uniform component. Of some samples of the first mixture, the one with the largest ratio of the two densities is proposed. The
//! bandwidths and weights follow Watanabe, *Tree-Structured Parzen Estimator* (arXiv:2304.11127), section 3.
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

#[derive(Default)]
pub(super) struct Tpe {
    /// The losses and points of the best observations, in this order.
    best: Vec<(f64, Vec<f64>)>,
    others: VecDeque<Vec<f64>>,
    observed: usize,
}

impl Tpe {
    pub(super) fn observe(&mut self, point: Vec<f64>, loss: f64) {
        self.observed += 1;
        self.best.insert(self.best.partition_point(|(other, _)| *other <= loss), (loss, point));
        if self.best.len() > BEST_MAX {
            self.others.extend(self.best.pop().map(|(_, point)| point));
        }
        if self.others.len() > OTHERS_MAX {
            self.others.pop_front();
        }
    }

    pub(super) fn is_ready(&self) -> bool {
        self.observed >= STARTUP_TRIALS && self.best[0].0.is_finite()
    }

    pub(super) fn propose(&self, space: &Space, candidates: usize, rng: &mut Rng) -> Vec<f64> {
        let scored = self.best.partition_point(|(loss, _)| loss.is_finite());
        let (good, rest) = self.best.split_at(self.observed.div_ceil(10).min(scored));
        let others: Vec<&[f64]> =
            rest.iter().map(|(_, point)| point).chain(&self.others).map(|point| &point[..]).collect();
        let bad = Mixture::new(space, &others, |_| 1.0, self.observed);
        let points: Vec<&[f64]> = good.iter().map(|(_, point)| &point[..]).collect();
        let good = Mixture::new(
            space,
            &points,
            |rank| 2.0 * (points.len() - rank) as f64 / points.len() as f64,
            self.observed,
        );
        let rated = (0..candidates).map(|_| {
            let point = good.sample(rng);
            (good.log_density(&point) - bad.log_density(&point), point)
        });
        rated.max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, point)| point).unwrap_or_default()
    }
}

/// The kernels of a mixture in one dimension.
struct Axis {
    centers: Vec<f64>,
    kind: Kernel,
    /// The number of values, if they are discrete.
    count: Option<f64>,
}

enum Kernel {
    /// Normal, with the inverse of each deviation.
    Normal(Vec<f64>),
    /// Keeps its value, except for this probability of a uniformly random one.
    Choice(f64),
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
    for pair in order.windows(2) {
        let gap = centers[pair[1]] - centers[pair[0]];
        for at in pair {
            deviations[*at] = deviations[*at].max(gap);
        }
    }
    deviations
}

impl Mixture {
    fn new(space: &Space, points: &[&[f64]], weight: impl Fn(usize) -> f64, observed: usize) -> Self {
        let weights: Vec<f64> = (0..points.len()).map(weight).collect();
        let mut log_factors: Vec<f64> = weights.iter().map(|weight| weight.ln()).collect();
        let axis = |(at, dimension): (usize, &Dimension)| {
            let centers: Vec<f64> = points.iter().map(|point| point[at]).collect();
            let count = dimension.count().map(|count| count as f64);
            if let (Dimension::Choice(_), Some(count)) = (dimension, count) {
                return Axis {
                    kind: Kernel::Choice(count / (points.len() as f64 + count)),
                    centers,
                    count: Some(count),
                };
            }
            let least = (DEVIATION_SCALE / observed as f64).max(0.01).max(count.map_or(0.0, |count| 0.4 / count));
            let inverses: Vec<f64> = deviations(&centers, least).into_iter().map(f64::recip).collect();
            let scale = std::f64::consts::TAU.sqrt().recip();
            for (factor, inverse) in log_factors.iter_mut().zip(&inverses) {
                *factor += (scale * inverse).ln();
            }
            Axis { centers, kind: Kernel::Normal(inverses), count }
        };
        Self { axes: space.dimensions().enumerate().map(axis).collect(), weights, log_factors }
    }

    fn sample(&self, rng: &mut Rng) -> Vec<f64> {
        let mut left = rng.f64() * (1.0 + self.weights.iter().sum::<f64>());
        let kernel = self.weights.iter().position(|weight| {
            left -= weight;
            left < 0.0
        });
        let coordinate = |axis: &Axis| {
            let unit = match (kernel, &axis.kind) {
                (Some(kernel), Kernel::Normal(inverses)) => {
                    truncated_normal(axis.centers[kernel], inverses[kernel].recip(), rng)
                }
                (Some(kernel), Kernel::Choice(change)) if rng.f64() >= *change => axis.centers[kernel],
                _ => rng.f64(),
            };
            axis.count.map_or(unit, |count| ((unit * count).floor().min(count - 1.0) + 0.5) / count)
        };
        self.axes.iter().map(coordinate).collect()
    }

    /// Up to a constant.
    fn log_density(&self, point: &[f64]) -> f64 {
        let mut logs = self.log_factors.clone();
        for (axis, unit) in self.axes.iter().zip(point) {
            let kernels = logs.iter_mut().zip(&axis.centers);
            match &axis.kind {
                Kernel::Normal(inverses) => {
                    for ((log, center), inverse) in kernels.zip(inverses) {
                        *log -= 0.5 * ((unit - center) * inverse).powi(2);
                    }
                }
                Kernel::Choice(change) => {
                    let same = ((1.0 - change) * axis.count.unwrap_or(1.0) + change).ln();
                    let other = change.ln();
                    for (log, center) in kernels {
                        *log += if center == unit { same } else { other };
                    }
                }
            }
        }
        // The logarithm of the uniform component is 0.
        let largest = logs.iter().copied().fold(0.0, f64::max);
        let near = logs.into_iter().chain([0.0]).filter(|log| *log > largest - 12.0);
        largest + near.map(|log| (log - largest).exp()).sum::<f64>().ln()
    }
}

/// A normal sample (Box and Muller, 1958) from 0 to 1.
fn truncated_normal(center: f64, deviation: f64, rng: &mut Rng) -> f64 {
    let mut draw =
        |_| center + deviation * (-2.0 * (1.0 - rng.f64()).ln()).sqrt() * (std::f64::consts::TAU * rng.f64()).cos();
    (0..32).map(&mut draw).find(|unit| (0.0..=1.0).contains(unit)).unwrap_or(center)
}
