//! Standardises features with magnitudes at which gradient descent fails, such as ages beside incomes.
//!
//! The first layer absorbs the scaling after the training, so the trained network takes unscaled features.

use serde::{Deserialize, Serialize};

use crate::Dataset;

/// All features are scaled if the root mean square of any feature is above this limit.
const MAGNITUDE_MAX: f64 = 4.0;
/// All features are scaled if the standard deviation of every feature is below this limit.
const DEVIATION_MIN: f64 = 0.02;
/// The largest span of a scaled feature. It limits the amplification of a rare feature, such as a pixel at the border.
const SPAN_MAX: f64 = 10.0;

/// A scaled feature is `(x - mean) / scale`.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Scaling {
    means: Vec<f32>,
    scales: Vec<f32>,
}

#[derive(Clone)]
struct Column {
    mean: f64,
    variance: f64,
    min: f32,
    max: f32,
}

impl Column {
    fn deviation(&self) -> f64 {
        self.variance.sqrt()
    }

    fn root_mean_square(&self) -> f64 {
        self.mean.hypot(self.deviation())
    }

    fn scale(&self) -> f32 {
        let span = f64::from(self.max) - f64::from(self.min);
        if span > 0.0 {
            self.deviation().max(span / SPAN_MAX) as f32
        } else {
            // The weights of a constant feature are not trained, so its rounding error must not be amplified.
            self.max.abs().max(1.0)
        }
    }
}

impl Scaling {
    /// `None` if the features need no scaling.
    pub(super) fn of(data: &Dataset) -> Option<Self> {
        let features = data.features();
        let empty = Column { mean: 0.0, variance: 0.0, min: f32::INFINITY, max: f32::NEG_INFINITY };
        let mut columns = vec![empty; features.ncols()];
        let share = 1.0 / data.len() as f64;
        for row in features.rows() {
            for (column, value) in columns.iter_mut().zip(row) {
                column.mean += f64::from(*value) * share;
                column.min = column.min.min(*value);
                column.max = column.max.max(*value);
            }
        }
        for row in features.rows() {
            for (column, value) in columns.iter_mut().zip(row) {
                let distance = f64::from(*value) - column.mean;
                column.variance += distance * distance * share;
            }
        }
        let is_large = columns.iter().any(|column| column.root_mean_square() > MAGNITUDE_MAX);
        let is_small = columns.iter().all(|column| column.deviation() < DEVIATION_MIN);
        if !is_large && !is_small {
            return None;
        }
        let means = columns.iter().map(|column| column.mean as f32).collect();
        let scales = columns.iter().map(Column::scale).collect();
        Some(Self { means, scales })
    }

    pub(super) fn apply(&self, batch: &mut Dataset) {
        let columns = self.means.iter().zip(&self.scales).cycle();
        for (value, (mean, scale)) in batch.features_mut().iter_mut().zip(columns) {
            *value = (*value - mean) / scale;
        }
    }

    /// Turns parameters for scaled features into parameters for unscaled features. `outputs` is the width of the first layer.
    pub(super) fn absorb(&self, parameters: &mut [f32], outputs: usize) {
        let (weights, biases) = parameters.split_at_mut(self.means.len() * outputs);
        for ((row, mean), scale) in weights.chunks_mut(outputs).zip(&self.means).zip(&self.scales) {
            for (weight, bias) in row.iter_mut().zip(&mut *biases) {
                *weight /= scale;
                *bias -= *weight * mean;
            }
        }
    }

    /// The inverse of [`Self::absorb`].
    pub(super) fn extract(&self, parameters: &mut [f32], outputs: usize) {
        let (weights, biases) = parameters.split_at_mut(self.means.len() * outputs);
        for ((row, mean), scale) in weights.chunks_mut(outputs).zip(&self.means).zip(&self.scales) {
            for (weight, bias) in row.iter_mut().zip(&mut *biases) {
                *bias += *weight * mean;
                *weight *= scale;
            }
        }
    }
}
